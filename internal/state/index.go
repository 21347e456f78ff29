// SPDX-License-Identifier: Apache-2.0

package state

import "hash/maphash"

// index is a hash table that finds znodes by path. It reads the keys from the
// znodes themselves. A Go map would store a key for every path, use three times
// as much memory, and never shrink.
//
// The hash seed is random, so that clients cannot choose paths that collide.
// The randomness cannot affect the replicated state, because nothing ever
// iterates over an index.
type index struct {
	seed   maphash.Seed
	shards [256]shard // sharded so that each resize is quick, even in a large tree
	count  int
}

// shard is one part of an index: an open-addressing hash table with linear
// probing. At most 4/5 of its slots are in use.
type shard struct {
	hashes []uint32 // 0 for an empty slot
	nodes  []*Znode
	used   int
}

// locate returns the shard to which a path belongs, and the path's hash within
// that shard. The hash is never 0.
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

// remove deletes a znode from the index. It panics if the znode is not in the
// index.
func (x *index) remove(n *Znode) {
	s, h := x.locate(n.Path())
	gap := s.home(h)
	for s.nodes[gap] != n {
		if s.nodes[gap] == nil {
			panic("zk: " + n.Path() + " is not in the index")
		}
		gap = s.next(gap)
	}
	// A lookup stops at the first empty slot. To keep later entries reachable,
	// move each entry whose probe sequence passes through the gap into the gap.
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

// home returns the first slot to probe for the hash h.
func (s *shard) home(h uint32) int { return int(uint64(h) * uint64(len(s.hashes)) >> 32) }

func (s *shard) next(i int) int {
	i++
	if i == len(s.hashes) {
		return 0
	}
	return i
}

// distance returns the number of probing steps from one slot to another,
// wrapping around at the end of the table.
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

// resize rebuilds the shard with a size at which about 3/5 of the slots are in
// use.
func (s *shard) resize() {
	old, size := *s, minSlots+s.used*5/3
	s.hashes, s.nodes = make([]uint32, size), make([]*Znode, size)
	for i, h := range old.hashes {
		if h != 0 {
			s.insert(h, old.nodes[i])
		}
	}
}
