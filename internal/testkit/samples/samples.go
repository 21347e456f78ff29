// SPDX-License-Identifier: Apache-2.0

// Package samples compares messages with stored bytes. A round trip cannot
// notice a change that both ends make, but a peer of an earlier release would.
//
// To append a field, change the message's Pin calls to Earlier, and leave their
// values alone. Then Pin a value with the field under a new name, and run the test
// with -update. That flag adds samples, and never changes one. A message cannot
// grow if a released decoder rejects trailing bytes.
package samples

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/zk/zk/internal/codec"
)

var update = flag.Bool("update", false, "store the samples that are new")

// File has one sample in each line: a name, and bytes in hex.
type File struct {
	t      *testing.T
	path   string
	text   []byte
	stored map[string][]byte
	used   map[string]bool
}

// Open reads a file of samples. The test fails unless it uses all of them.
func Open(t *testing.T, path string) *File {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil && !*update {
		t.Fatal(err)
	}
	f := &File{t, path, text, map[string][]byte{}, map[string]bool{}}
	for line := range strings.Lines(string(text)) {
		name, digits, _ := strings.Cut(strings.TrimSpace(line), " ")
		if f.stored[name], err = hex.DecodeString(digits); err != nil {
			t.Fatalf("%s: %s: %v", path, name, err)
		}
	}
	t.Cleanup(func() {
		for name := range f.stored {
			if !f.used[name] && !t.Failed() {
				t.Errorf("nothing checks the sample %s in %s", name, path)
			}
		}
	})
	return f
}

// Get returns a sample.
func (f *File) Get(name string) []byte {
	f.t.Helper()
	b, ok := f.stored[name]
	if !ok {
		f.t.Fatalf("%s has no sample %s: add it with -update", f.path, name)
	}
	f.used[name] = true
	return bytes.Clone(b)
}

// Pin checks that the sample has these bytes, and returns the sample.
func (f *File) Pin(name string, encoded []byte) []byte {
	f.t.Helper()
	if _, ok := f.stored[name]; !ok && *update {
		f.stored[name] = bytes.Clone(encoded)
		f.text = fmt.Appendln(f.text, strings.TrimSpace(fmt.Sprintf("%s %x", name, encoded)))
		if err := os.WriteFile(f.path, f.text, 0o666); err != nil {
			f.t.Fatal(err)
		}
	}
	want := f.Get(name)
	if !bytes.Equal(encoded, want) {
		f.t.Errorf("%s is encoded as %x, want %x", name, encoded, want)
	}
	return want
}

// Message checks the samples of one type.
type Message[T any] struct {
	file   *File
	encode func([]byte, T) []byte
	decode func(*codec.Reader) T
}

// Of returns the Message with this encoder and decoder.
func Of[T any](f *File, encode func([]byte, T) []byte, decode func(*codec.Reader) T) Message[T] {
	return Message[T]{f, encode, decode}
}

// Pin checks that v is encoded as the sample, and that the sample is decoded as v.
func (m Message[T]) Pin(name string, v T) {
	m.file.t.Helper()
	m.file.Pin(name, m.encode(nil, v))
	m.checkDecoded(name, v)
}

// Earlier is Pin for a sample that lacks the fields which were appended later.
func (m Message[T]) Earlier(name string, v T) {
	m.file.t.Helper()
	if got, want := m.encode(nil, v), m.file.Get(name); !bytes.HasPrefix(got, want) {
		m.file.t.Errorf("%s is encoded as %x, want it to begin with %x", name, got, want)
	}
	m.checkDecoded(name, v)
}

func (m Message[T]) checkDecoded(name string, want T) {
	m.file.t.Helper()
	r := codec.NewReader(m.file.Get(name))
	if got := m.decode(&r); r.Done() != nil || !reflect.DeepEqual(got, want) {
		m.file.t.Errorf("%s is decoded as %+v, %v; want %+v", name, got, r.Err(), want)
	}
}
