// SPDX-License-Identifier: Apache-2.0

package state

import "hash/maphash"

// index finds znodes by path. It is a hash table that takes its keys from the
// znodes: a Go map would store every path again, in three times the memory, and
// would never shrink.
//
// The seed is random, so that no client can choose paths that collide. It
// cannot affect the state, because an index is never iterated over.
type index struct {
	seed   maphash.Seed
	shards [256]shard // resizing one is quick, even in a large tree
	count  int
}

// shard is a table with linear probing. At most 4/5 of its slots are used.
type shard struct {
	hashes []uint32 // 0 for an empty slot
	nodes  []*Znode
	used   int
}

// locate returns the shard of a path, and its hash there.
func (x *index) locate(path string) (*shard, uint32) {
	h := maphash.String(x.seed, path)
	return &x.shards[uint8(h)], uint32(h>>32) | 1
}

func (x *index) get(path string) *Znode {
	s, h := x.locate(path)
	if s.used == 0 {
		return nil
	}
	for i := s.home(h); s.hashes[i] != 0; i = s.next(i) {
		if s.hashes[i] == h && s.nodes[i].Path() == path {
			return s.nodes[i]
		}
	}
	return nil
}

// put adds a znode whose path is not in the index.
func (x *index) put(n *Znode) {
	s, h := x.locate(n.Path())
	s.used++
	if 5*s.used > 4*len(s.nodes) {
		s.resize()
	}
	s.insert(h, n)
	x.count++
}

// remove takes out a znode that is in the index.
func (x *index) remove(n *Znode) {
	s, h := x.locate(n.Path())
	gap := s.home(h)
	for s.nodes[gap] != n {
		if s.nodes[gap] == nil {
			panic("zk: " + n.Path() + " is not in the index")
		}
		gap = s.next(gap)
	}
	// A search ends at an empty slot, so entries that had to pass the gap move up.
	for i := s.next(gap); s.hashes[i] != 0; i = s.next(i) {
		if s.distance(s.home(s.hashes[i]), i) >= s.distance(gap, i) {
			s.hashes[gap], s.nodes[gap], gap = s.hashes[i], s.nodes[i], i
		}
	}
	s.hashes[gap], s.nodes[gap] = 0, nil
	x.count--
	s.used--
	if 8*(s.used+minSlots) < len(s.nodes) {
		s.resize()
	}
}

// home returns the slot at which the search for a hash begins.
func (s *shard) home(h uint32) int { return int(uint64(h) * uint64(len(s.hashes)) >> 32) }

func (s *shard) next(i int) int {
	i++
	if i == len(s.hashes) {
		return 0
	}
	return i
}

// distance counts the steps from one slot to another.
func (s *shard) distance(from, to int) int {
	if to < from {
		to += len(s.hashes)
	}
	return to - from
}

func (s *shard) insert(h uint32, n *Znode) {
	i := s.home(h)
	for s.hashes[i] != 0 {
		i = s.next(i)
	}
	s.hashes[i], s.nodes[i] = h, n
}

const minSlots = 4

// resize leaves 3/5 of the slots used.
func (s *shard) resize() {
	old, size := *s, minSlots+s.used*5/3
	s.hashes, s.nodes = make([]uint32, size), make([]*Znode, size)
	for i, h := range old.hashes {
		if h != 0 {
			s.insert(h, old.nodes[i])
		}
	}
}
