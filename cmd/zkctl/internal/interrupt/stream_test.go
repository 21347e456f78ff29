// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeSIGTERM returns a function that has the effect of that signal.
func fakeSIGTERM(t *testing.T) (send func()) {
	life, send = context.WithCancel(context.Background())
	command = life
	t.Cleanup(func() { life, command, accepted = context.Background(), context.Background(), false })
	return send
}

func TestMessagesOutlastSignalUnlessTheyBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fakeSIGTERM(t)()
		var out strings.Builder
		io.WriteString(Writer(&out), "data")
		io.WriteString(MessageWriter(&out), "message")
		if out.String() != "message" {
			t.Errorf("it wrote %q, want only the message", out.String())
		}
		r, full := io.Pipe()
		defer r.Close()
		w, began := MessageWriter(full), time.Now()
		for range 3 {
			if _, err := io.WriteString(w, "message"); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
		}
		if took := time.Since(began); took != grace {
			t.Errorf("three messages took %v, want %v in all", took, grace)
		}
	})
}

func TestAcceptedSIGTERMLeavesTimeToFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fakeSIGTERM(t)()
		Accept()
		if Err() != nil || Context().Err() == nil {
			t.Errorf("got %v and %v, want no failure, and no further command", Err(), Context().Err())
		}
		var out strings.Builder
		if _, err := io.Copy(Writer(&out), Reader(strings.NewReader("result"))); err != nil || out.String() != "result" {
			t.Errorf("it copied %q, %v, want the result", out.String(), err)
		}
		silent, w := io.Pipe()
		defer w.Close()
		if _, err := io.ReadAll(Reader(silent)); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v from a silent pipe, want context.Canceled", err)
		}
	})
}

// The pipe ends a moment before the signal that has killed its writer arrives.
func TestTextThatASignalHasCutOffIsNotWhole(t *testing.T) {
	for text, want := range map[string]error{"delete /a": context.Canceled, "delete /a/b\n": nil} {
		synctest.Test(t, func(t *testing.T) {
			defer time.AfterFunc(time.Millisecond, fakeSIGTERM(t)).Stop()
			if _, err := io.ReadAll(TextReader(strings.NewReader(text))); !errors.Is(err, want) {
				t.Errorf("%q: got %v, want %v", text, err, want)
			}
		})
	}
}

// A child handles a signal and exits, a moment before zkctl notices that signal.
func TestLateSignalOfAChildIsNoFailure(t *testing.T) {
	for _, last := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			time.AfterFunc(time.Millisecond, fakeSIGTERM(t))
			began := time.Now()
			AcceptForChild(last)
			took := time.Since(began)
			<-Context().Done()
			if err := Err(); err != nil || last && took != 0 {
				t.Errorf("last %t: got %v after %v, want no failure, and no wait for the last", last, err, took)
			}
		})
	}
}

// countedFile is a regular file that counts its writes.
type countedFile struct {
	*os.File
	writes int
}

func (f *countedFile) Write(p []byte) (int, error) {
	f.writes++
	return f.File.Write(p)
}

func newFile(t *testing.T) *countedFile {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return &countedFile{File: f}
}

// Another process that appends to the file could write between two parts of a line.
func TestLongLineReachesAFileInOneWrite(t *testing.T) {
	f := newFile(t)
	if _, err := Writer(f).Write(make([]byte, 1<<20)); err != nil || f.writes != 1 {
		t.Errorf("%d writes, %v, want one", f.writes, err)
	}
}

// No signal can have cut off a file.
func TestFileWithoutLineEndIsReadAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newFile(t), time.Now()
		f.WriteAt([]byte("on"), 0)
		if text, err := io.ReadAll(TextReader(f)); string(text) != "on" || err != nil || time.Since(began) != 0 {
			t.Errorf("got %q, %v after %v, want the text at once", text, err, time.Since(began))
		}
	})
}
