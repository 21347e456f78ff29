// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"bytes"
	"encoding/json"
	"strings"
)

// Codec turns values into bytes and back. Implementations must be safe for
// concurrent use.
type Codec[T any] interface {
	// Encode returns the bytes to store, at most zk.Config.MaxValueSize. They are
	// copied. If it returns an error, nothing is written, and the caller gets an
	// error that wraps it.
	Encode(T) ([]byte, error)

	// Decode gets bytes that it may keep and change. Any client may have stored
	// anything there, so it must not panic, but return an error for what it does
	// not understand. Callers get that wrapped in a *DecodeError. Work and
	// Value.Live treat a panic as such an error; other calls pass it on.
	Decode([]byte) (T, error)
}

// JSON is the default codec, for everything that encoding/json can store. It
// ignores fields that it does not know, so a program may be older than the
// stored data. It has no state, and is safe for concurrent use.
//
// It keeps only the exported fields of a struct, and stores one that has none as {}.
// If such a struct is not zero, the recipe warns, once in a process for the type. It
// does not check a struct that is a field of another. A call that opens no session,
// such as [Queue.PutOps], may warn through slog.Default.
type JSON[T any] struct{}

// Encode is json.Marshal, with its errors.
func (JSON[T]) Encode(v T) ([]byte, error) { return json.Marshal(v) }

// Decode is json.Unmarshal, with its errors. Empty input is an error. It skips a
// UTF-8 byte order mark.
func (JSON[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(withoutBOM(b), &v)
	return v, err
}

// withoutBOM removes the byte order mark that some editors on Windows put before
// JSON.
func withoutBOM(b []byte) []byte { return bytes.TrimPrefix(b, []byte("\uFEFF")) }

// Raw is the codec for bytes that are stored as they are, as in a
// Queue[[]byte]. JSON would turn them into base64. It has no state, and is safe
// for concurrent use.
type Raw struct{}

// Encode returns b.
func (Raw) Encode(b []byte) ([]byte, error) { return b, nil }

// Decode returns b.
func (Raw) Decode(b []byte) ([]byte, error) { return b, nil }

// field finds a field as package json does: by its name, or by one that differs
// in the case of letters alone.
func field(fields map[string]json.RawMessage, name string) (string, bool) {
	if _, ok := fields[name]; ok {
		return name, true
	}
	for k := range fields {
		if strings.EqualFold(k, name) {
			return k, true
		}
	}
	return "", false
}
