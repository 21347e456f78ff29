// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"encoding/json"

	"github.com/zk/zk/recipes/internal/payload"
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
// JSON stores only the exported fields of a struct. It refuses to encode a
// non-zero struct that has no exported fields, such as a time.Location, because
// all of the struct's data would be lost. Structs that hold no data, such as a
// sync.Mutex, are accepted. So is an error inside the value, which is usually
// stored as {}, so store the error's text instead.
//
// JSON also refuses a protobuf message of the Opaque API, unless the message is
// empty, because its data is in unexported fields. It refuses any message whose
// oneof is set, because encoding/json cannot read a oneof. Encode such messages
// with protojson, in a [Codec] or in the JSON methods of a type that wraps them.
//
// A [Queue] that uses JSON also protects jobs from a consumer of the wrong
// type. If T is a struct, these jobs count as jobs that cannot be decoded:
//
//   - A job that has fields, none of which T knows. Such a job is accepted if
//     the zero T encodes as {}, because an empty job is then a valid one.
//   - A job of a pool from package jobs, if T has fields other than "kind",
//     and the job has none of them. Such a job is accepted if T has its own
//     UnmarshalJSON method.
type JSON[T any] struct{}

// Encode returns the result of json.Marshal. It fails with zk.ErrBadArguments
// if v is or contains a struct that [JSON] refuses.
func (JSON[T]) Encode(v T) ([]byte, error) { return payload.Marshal(v) }

// Decode decodes b with json.Unmarshal, after skipping any UTF-8 byte order
// mark. Empty input is an error.
func (JSON[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(payload.WithoutBOM(b), &v)
	return v, err
}

// Raw is a [Codec] that stores byte slices unchanged, for example in a
// Queue[[]byte]. The default codec, JSON, would encode them as base64. Raw is
// stateless and safe for concurrent use.
type Raw struct{}

// Encode returns b.
func (Raw) Encode(b []byte) ([]byte, error) { return b, nil }

// Decode returns b.
func (Raw) Decode(b []byte) ([]byte, error) { return b, nil }
