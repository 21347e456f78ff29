// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"bytes"
	"encoding/json"
	"strings"
)

// Codec converts values of type T to and from the bytes that a recipe stores in
// a znode. Implementations must be safe for concurrent use.
type Codec[T any] interface {
	// Encode returns the bytes to store, which must not exceed
	// zk.Config.MaxValueSize. The recipe copies the bytes. If Encode returns an
	// error, nothing is written, and the recipe's method returns an error that
	// wraps it.
	Encode(T) ([]byte, error)

	// Decode converts stored bytes to a value. It may keep and modify the
	// slice.
	//
	// Any client can write arbitrary bytes to a znode, so Decode must return an
	// error for input that it does not understand, rather than panic. The
	// recipe's caller receives that error wrapped in a *DecodeError. If Decode
	// does panic, Queue.Work and Value.Live treat the panic as a decoding
	// error, and other calls let it propagate.
	Decode([]byte) (T, error)
}

// JSON is the default [Codec], and supports every type that encoding/json
// supports. It ignores unknown fields, so an older version of a program can
// read data that a newer version wrote. It is stateless and safe for concurrent
// use.
//
// JSON stores only the exported fields of a struct. A struct without exported
// fields is therefore stored as {}, and loses its data. If a recipe encodes a
// non-zero value of such a struct, it logs a warning, once per type and
// process. This check does not cover structs that are fields of other structs.
//
// The warning about a struct without exported fields normally goes to the
// session's logger. A call that works without a session, such as
// [Queue.PutOps], may send it to slog.Default instead.
type JSON[T any] struct{}

// Encode returns the result of json.Marshal.
func (JSON[T]) Encode(v T) ([]byte, error) { return json.Marshal(v) }

// Decode decodes b with json.Unmarshal, after skipping any UTF-8 byte order
// mark. Empty input is an error.
func (JSON[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(withoutBOM(b), &v)
	return v, err
}

// withoutBOM removes the byte order mark that some editors on Windows put before
// JSON.
func withoutBOM(b []byte) []byte { return bytes.TrimPrefix(b, []byte("\uFEFF")) }

// Raw is a [Codec] that stores byte slices unchanged, for example in a
// Queue[[]byte]. The default codec, JSON, would encode them as base64. Raw is
// stateless and safe for concurrent use.
type Raw struct{}

// Encode returns b.
func (Raw) Encode(b []byte) ([]byte, error) { return b, nil }

// Decode returns b.
func (Raw) Decode(b []byte) ([]byte, error) { return b, nil }

// field returns the key in fields that matches name. Like encoding/json, it
// prefers an exact match, and otherwise accepts a case-insensitive match.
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
