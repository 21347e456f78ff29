// SPDX-License-Identifier: Apache-2.0

// Package codec encodes and decodes the primitive values that zk's binary
// formats are made of: variable-length integers, fixed-size big-endian
// integers, single bytes and length-prefixed strings. The Append functions
// encode values, and a [Reader] decodes them.
//
// The encoding is canonical: each value has exactly one encoding, and a Reader
// accepts no other. Two values are therefore equal if and only if their
// encodings are equal.
//
// A Reader remembers the first error that occurs, so a decoder can read all its
// fields in a row and check for an error once, at the end:
//
//	r := codec.NewReader(b)
//	name, size := r.String(), r.Uint64()
//	if err := r.Done(); err != nil {
//		return err
//	}
package codec
