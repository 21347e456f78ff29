// SPDX-License-Identifier: Apache-2.0

package queue

import "github.com/zk/zk/recipes/internal/payload"

// jobJSON is the codec that a Queue uses in place of JSON. It also rejects jobs
// that are meant for another type.
type jobJSON[T any] struct{}

func (jobJSON[T]) Encode(v T) ([]byte, error) { return payload.Marshal(v) }

func (jobJSON[T]) Decode(b []byte) (T, error) { return payload.UnmarshalJob[T](payload.WithoutBOM(b)) }
