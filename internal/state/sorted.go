// SPDX-License-Identifier: Apache-2.0

package state

import (
	"unsafe"

	"github.com/google/btree"
)

const (
	// btreeDegree is chosen to suit the size classes of Go's allocator. A split
	// creates a b-tree node that is half full, and append grows the node's slice
	// as items are added. With this degree, the slice has to double only once to
	// hold a full node. With a degree of 16, the slices of the sequence index
	// would double twice, and be three quarters empty after the next split.
	btreeDegree = 18

	smallFreeList = btree.DefaultFreeListSize
)

// sorted is an opaque stand-in for btree.BTreeG, for use in struct fields and
// method signatures. It is only used through a pointer, which [btreeOf]
// converts back to the real b-tree.
//
// Hiding the b-tree types behind the type sorted reduces compile time. The
// compiler compiles the methods of a generic type again in every package that
// can reach the type. If the fields had the real b-tree types, every package
// that mentions a Member would compile 350 b-tree functions. An interface would
// also hide the types, but it would make znodes larger and make every callback
// escape to the heap.
type sorted[T any] struct{ _ [0]T }

// freeList is an opaque stand-in for btree.FreeListG, a pool of unused b-tree
// nodes that several b-trees can share. It exists for the same reason as
// sorted.
type freeList[T any] struct{ _ [0]T }

func newFreeList[T any](size int) *freeList[T] {
	return (*freeList[T])(unsafe.Pointer(btree.NewFreeListG[T](size)))
}

// newSorted returns an empty set that is ordered by less, and that allocates
// its b-tree nodes from free.
func newSorted[T any](less func(a, b T) bool, free *freeList[T]) *sorted[T] {
	b := btree.NewWithFreeListG(btreeDegree, less, (*btree.FreeListG[T])(unsafe.Pointer(free)))
	return (*sorted[T])(unsafe.Pointer(b))
}

// cloneSorted returns a copy-on-write clone of s. The two sets share their
// b-tree nodes until one of the sets is modified.
func cloneSorted[T any](s *sorted[T]) *sorted[T] {
	return (*sorted[T])(unsafe.Pointer(btreeOf(s).Clone()))
}

func btreeOf[T any](s *sorted[T]) *btree.BTreeG[T] { return (*btree.BTreeG[T])(unsafe.Pointer(s)) }
