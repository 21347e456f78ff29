// SPDX-License-Identifier: Apache-2.0

package state

import (
	"unsafe"

	"github.com/google/btree"
)

const (
	btreeDegree   = 16
	smallFreeList = btree.DefaultFreeListSize
)

// sorted stands for a b-tree in fields and in the signatures of methods, and
// [btreeOf] returns the b-tree itself. It is only used through a pointer.
//
// The compiler compiles the methods of a generic type again in every package that
// can reach the type. With b-trees in plain sight, each package that mentions a
// Member would compile 350 of their functions. An interface would hide them too,
// but makes znodes larger and moves every callback to the heap.
type sorted[T any] struct{ _ [0]T }

// freeList stands for the unused nodes that b-trees share, as sorted does for a
// b-tree.
type freeList[T any] struct{ _ [0]T }

func newFreeList[T any](size int) *freeList[T] {
	return (*freeList[T])(unsafe.Pointer(btree.NewFreeListG[T](size)))
}

// newSorted returns an empty set that takes its nodes from free.
func newSorted[T any](less func(a, b T) bool, free *freeList[T]) *sorted[T] {
	b := btree.NewWithFreeListG(btreeDegree, less, (*btree.FreeListG[T])(unsafe.Pointer(free)))
	return (*sorted[T])(unsafe.Pointer(b))
}

// cloneSorted returns a copy of s, which shares its nodes until one of them changes.
func cloneSorted[T any](s *sorted[T]) *sorted[T] {
	return (*sorted[T])(unsafe.Pointer(btreeOf(s).Clone()))
}

func btreeOf[T any](s *sorted[T]) *btree.BTreeG[T] { return (*btree.BTreeG[T])(unsafe.Pointer(s)) }
