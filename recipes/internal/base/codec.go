// SPDX-License-Identifier: Apache-2.0

package base

import "github.com/zk/zk/recipes/internal/fault"

// Codec implements recipes.Codec.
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

// DecodeSafely calls c.Decode, and returns a panic in the codec as a
// *PanicError.
func DecodeSafely[T any](c Codec[T], data []byte) (v T, err error) {
	err = fault.CatchPanic(func() (err error) {
		v, err = c.Decode(data)
		return err
	})
	return v, err
}
