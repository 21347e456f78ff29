// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/payload"
)

// jobJSON is the codec that a Queue uses in place of recipes.JSON. It also
// rejects jobs that are meant for another type.
type jobJSON[T any] struct{}

func (jobJSON[T]) Encode(v T) ([]byte, error) { return payload.Marshal(v) }

func (jobJSON[T]) Decode(b []byte) (T, error) { return payload.UnmarshalJob[T](payload.WithoutBOM(b)) }

// Codec has the methods of recipes.Codec.
type Codec[T any] interface {
	Encode(T) ([]byte, error)
	Decode([]byte) (T, error)
}

// decodeSafely calls c.Decode, and returns a panic in the codec as a
// *fault.PanicError.
func decodeSafely[T any](c Codec[T], data []byte) (v T, err error) {
	err = fault.CatchPanic(func() (err error) {
		v, err = c.Decode(data)
		return err
	})
	return v, err
}
