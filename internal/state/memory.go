// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"unsafe"
)

// What this file computes is an estimate for the member's limit of memory. It may
// differ between members, so applying a request never depends on it.

// What an item takes in each of the tree's indexes. A b-tree that grows at one end
// stays half empty, and the items of a queue arrive in order.
const (
	pathIndexMemory     = 32 // in the hash table, and among the parent's children
	sequenceIndexMemory = 72
	ownerIndexMemory    = 16
	queueIndexMemory    = 75
	directoryMemory     = 176 // the extras and the empty b-tree of a znode with children
)

// Memory returns about how many bytes of the heap the state takes, without what
// is kept for views. Small znodes take up to three times their Footprint.
func (s *State) Memory() int64 {
	return s.memory + sessionOverhead*int64(btreeOf(s.sessions).Len())
}

// Cost is what the znodes of a backup take, in bytes.
type Cost struct {
	Size   int64 // as in Footprint
	Memory int64
}

// Cost leaves out the sessions, which a restore does not bring back.
func (s *State) Cost() Cost {
	return Cost{s.Footprint() - sessionOverhead*int64(btreeOf(s.sessions).Len()), s.memory}
}

// AnyCost accepts every backup.
func AnyCost(Cost) error { return nil }

// memory returns what the content takes, without its children and its shared ACL.
func (c *Content) memory() int64 {
	bytes := int64(unsafe.Sizeof(*c)) + allocated(len(c.text)) + allocated(len(c.extra().data))
	switch c.kind {
	case nodeEphemeral:
		bytes += ownerIndexMemory
	case nodeTTL:
		bytes += int64(unsafe.Sizeof(deadline{}))
	}
	if c.extra().data != "" || c.kind == nodeEphemeral || c.kind == nodeTTL {
		bytes += int64(unsafe.Sizeof(extras{}))
	}
	return bytes
}

// linkedMemory returns what n adds to a tree, without its place in a queue's index.
func (n *Znode) linkedMemory() int64 {
	bytes := n.memory() + pathIndexMemory
	if _, numbered := sequentialOf(n); numbered {
		bytes += sequenceIndexMemory
	}
	if n.children() != nil {
		bytes += directoryMemory
	}
	return bytes
}

func (x *queueIndex) memory() int64 {
	items := btreeOf(x.free).Len()
	if x.keyed != nil {
		items += btreeOf(x.keyed).Len()
	}
	return queueIndexMemory * int64(items)
}

// Go rounds an allocation up to a size class, and a larger one to whole pages.
// That adds up to a quarter: a value of 4,100 bytes takes 4,864.
const (
	maxSizeClass = 32 << 10
	pageSize     = 8 << 10
)

// sizeClasses has the class for each number of 8-byte words. The capacity of a slice that has grown reveals it.
var sizeClasses = func() (classes [maxSizeClass/8 + 1]uint16) {
	class := 0
	for words := range classes {
		if 8*words > class {
			class = cap(slices.Grow([]byte(nil), 8*words))
		}
		classes[words] = uint16(class)
	}
	return classes
}()

// allocated returns what a string of so many bytes takes.
func allocated(bytes int) int64 {
	if bytes > maxSizeClass {
		return (int64(bytes) + pageSize - 1) / pageSize * pageSize
	}
	return int64(sizeClasses[(bytes+7)/8])
}
