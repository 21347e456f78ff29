// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/util/zkpath"
)

// A trail finds what a walk up from the path finds, whatever it followed
// before.
func TestTrailMatchesAWalkUp(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	long := "/" + strings.Repeat("x", 70)
	path := func() (p string) {
		for range r.IntN(5) {
			p += [...]string{"/a", "/ab", "/a-", long, long + "y"}[r.IntN(5)]
		}
		return cmp.Or(p, "/")
	}
	for range 200 {
		set := map[string]bool{}
		for range r.IntN(8) {
			set[path()] = true
		}
		var all Trail
		for range 50 {
			p := path()
			var want []int
			for up := p; ; up = zkpath.Parent(up) {
				if set[up] {
					want = append(want, len(up))
				}
				if up == "/" {
					break
				}
			}
			slices.Reverse(want)
			if got := all.Follow(p, func(p string) bool { return set[p] }); !slices.Equal(got, want) {
				t.Fatalf("%s in %v: %v, want %v", p, set, got, want)
			}
		}
	}
}

// The ancestor lookups of a large deletion do not grow with the depth of each
// znode.
func TestTrailCostDoesNotGrowWithDepth(t *testing.T) {
	w := newWorld()
	id := w.open()
	for i := range 10 {
		w.must(t, id, OpCreate(fmt.Sprint("/t/", i, strings.Repeat("/x", 400)), nil, Parents))
	}
	asked, znodes := 0, 0
	var all Trail
	Descendants(w.nodes.get("/t"), func(n *Znode) bool {
		znodes++
		all.Follow(n.Path(), func(string) bool { asked++; return false })
		return true
	})
	if znodes < 4000 || asked > 2*znodes {
		t.Errorf("%d znodes took %d questions; want at least 4000, with at most 2 questions each", znodes, asked)
	}
}
