// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// live are the znodes by their paths.
func (x *index) live() map[string]*Znode {
	all := map[string]*Znode{}
	for i := range x.shards {
		for _, n := range x.shards[i].nodes {
			if n != nil {
				all[n.Path()] = n
			}
		}
	}
	return all
}

// The index finds what a map finds while it grows and shrinks, and gives its
// memory back.
func TestIndexMatchesAMap(t *testing.T) {
	const paths = 40_000
	x, want := &emptyTree().nodes, map[string]*Znode{}
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, percent := range []int{90, 50, 0} { // of the paths that exist after a round
		for _, i := range rnd.Perm(paths) {
			path := fmt.Sprint("/", i)
			switch n, stays := want[path], rnd.IntN(100) < percent; {
			case x.get(path) != n:
				t.Fatalf("%s is %p, want %p", path, x.get(path), n)
			case n == nil && stays:
				want[path] = Named(path)
				x.put(want[path])
			case n != nil && !stays:
				delete(want, path)
				x.remove(n)
			}
		}
		if x.count != len(want) || len(x.live()) != len(want) {
			t.Fatalf("%d counted and %d stored, want %d", x.count, len(x.live()), len(want))
		}
		steps := 0
		for i := range x.shards {
			for s, slot := &x.shards[i], 0; slot < len(s.hashes); slot++ {
				if s.hashes[slot] != 0 {
					steps += s.distance(s.home(s.hashes[slot]), slot)
				}
			}
		}
		if steps > 5*len(want) {
			t.Fatalf("finding %d znodes takes %d further steps, want at most %d", len(want), steps, 5*len(want))
		}
	}
	for i := range x.shards {
		if slots := len(x.shards[i].nodes); slots > 8*minSlots {
			t.Fatalf("an empty shard has %d slots, want at most %d", slots, 8*minSlots)
		}
	}
}
