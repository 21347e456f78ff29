// SPDX-License-Identifier: Apache-2.0

// Package samples lets tests check that the encoding of a message has not
// changed, by comparing it with sample bytes that are stored in a file. A test
// that only encodes and decodes a message cannot detect a change that was made
// to both the encoder and the decoder, although such a change would break
// communication with an earlier release.
//
// To append a field to a message:
//
//  1. Change the message's existing calls to [Message.Pin] into calls to
//     [Message.Earlier], and leave their values as they are.
//  2. Add a call to Pin with a new sample name, and with a value in which the
//     new field is set.
//  3. Run the test with -update. That flag stores new samples, and never
//     changes an existing sample.
//
// You cannot append a field to a message if a released decoder rejects trailing
// bytes in that message.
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

	"github.com/zk/zk/internal/util/codec"
)

var update = flag.Bool("update", false, "store the samples that are new")

// File is a file of samples. Each line of the file holds the name of a sample,
// followed by the sample's bytes in hexadecimal.
type File struct {
	t      *testing.T
	path   string
	text   []byte
	stored map[string][]byte
	used   map[string]bool
}

// Open reads the file of samples at path. When the test ends, it fails if the
// file has a sample that the test has not used.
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

// Get returns a copy of the sample with the given name. It fails the test if
// there is no such sample.
func (f *File) Get(name string) []byte {
	f.t.Helper()
	b, ok := f.stored[name]
	if !ok {
		f.t.Fatalf("%s has no sample %s: add it with -update", f.path, name)
	}
	f.used[name] = true
	return bytes.Clone(b)
}

// Pin checks that encoded equals the sample with the given name, and returns
// the sample. If the sample does not exist and the test runs with -update, Pin
// first stores encoded as the new sample.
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

// Message checks the encoder and the decoder of the message type T against the
// samples in a [File].
type Message[T any] struct {
	file   *File
	encode func([]byte, T) []byte
	decode func(*codec.Reader) T
}

// Of returns a Message that checks the given encoder and decoder against the
// samples in f.
func Of[T any](f *File, encode func([]byte, T) []byte, decode func(*codec.Reader) T) Message[T] {
	return Message[T]{f, encode, decode}
}

// Pin checks that encoding v produces the sample with the given name, and that
// decoding the sample produces v.
func (m Message[T]) Pin(name string, v T) {
	m.file.t.Helper()
	m.file.Pin(name, m.encode(nil, v))
	m.checkDecoded(name, v)
}

// Earlier is like Pin, but for a sample that was stored before further fields
// were appended to the message. It checks that the encoding of v begins with
// the sample, and that decoding the sample produces v.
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
