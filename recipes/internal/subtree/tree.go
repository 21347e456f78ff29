// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"hash/maphash"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// Tree is an immutable map of znodes by path, in the order of zkpath.Compare. nil
// is the empty one.
//
// It is a treap whose ranks are hashes of the paths, so the same paths always make
// the same shape. Two versions share the nodes that they have in common, and a
// comparison skips those.
type Tree struct {
	z           zk.Znode
	rank        uint64
	left, right *Tree
}

var rankSeed = maphash.MakeSeed()

// Beyond returns a bound that sorts after path and its descendants, and
// before every later path. No path has this character (DM-2).
func Beyond(path string) string { return path + "\x01" }

// above reports whether t belongs nearer to the root of the treap than o.
func (t *Tree) above(o *Tree) bool {
	return t.rank > o.rank || t.rank == o.rank && zkpath.Compare(t.z.Path, o.z.Path) < 0
}

func newNode(z zk.Znode) *Tree {
	return &Tree{z: z, rank: maphash.String(rankSeed, z.Path)}
}

// grow builds a treap from sorted znodes, in linear time.
func grow(sorted []zk.Znode) *Tree {
	var spine []*Tree // the right edge
	for _, z := range sorted {
		t := newNode(z)
		for len(spine) > 0 && t.above(spine[len(spine)-1]) {
			t.left = spine[len(spine)-1]
			spine = spine[:len(spine)-1]
		}
		if len(spine) > 0 {
			spine[len(spine)-1].right = t
		}
		spine = append(spine, t)
	}
	if len(spine) == 0 {
		return nil
	}
	return spine[0]
}

// Get finds a znode.
func (t *Tree) Get(path string) (zk.Znode, bool) {
	for t != nil {
		switch c := zkpath.Compare(path, t.z.Path); {
		case c == 0:
			return t.z, true
		case c < 0:
			t = t.left
		default:
			t = t.right
		}
	}
	return zk.Znode{}, false
}

// Ceiling finds the first znode at or after a bound.
func (t *Tree) Ceiling(bound string) (z zk.Znode, ok bool) {
	for t != nil {
		if zkpath.Compare(t.z.Path, bound) < 0 {
			t = t.right
		} else {
			z, ok, t = t.z, true, t.left
		}
	}
	return z, ok
}

// with returns a copy of t with other children.
func (t *Tree) with(left, right *Tree) *Tree {
	return &Tree{z: t.z, rank: t.rank, left: left, right: right}
}

// split returns what is before path, at it (nil if nothing is), and after it.
func (t *Tree) split(path string) (before, at, after *Tree) {
	if t == nil {
		return nil, nil, nil
	}
	switch c := zkpath.Compare(path, t.z.Path); {
	case c == 0:
		return t.left, t, t.right
	case c < 0:
		before, at, after = t.left.split(path)
		return before, at, t.with(after, t.right)
	default:
		before, at, after = t.right.split(path)
		return t.with(t.left, before), at, after
	}
}

// merge joins two trees. Every path of a must sort before every path of b.
func merge(a, b *Tree) *Tree {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.above(b):
		return a.with(a.left, merge(a.right, b))
	}
	return b.with(merge(a, b.left), b.right)
}

// put returns t with z added, or in place of the znode at its path.
func (t *Tree) put(z zk.Znode) *Tree {
	n := newNode(z)
	return t.insert(n)
}

func (t *Tree) insert(n *Tree) *Tree {
	if t == nil || n.above(t) {
		n.left, _, n.right = t.split(n.z.Path)
		return n
	}
	switch c := zkpath.Compare(n.z.Path, t.z.Path); {
	case c == 0:
		n.left, n.right = t.left, t.right
		return n
	case c < 0:
		return t.with(t.left.insert(n), t.right)
	}
	return t.with(t.left, t.right.insert(n))
}

// remove returns t without path.
func (t *Tree) remove(path string) *Tree {
	if _, ok := t.Get(path); !ok {
		return t
	}
	before, _, after := t.split(path)
	return merge(before, after)
}

// Ascend calls fn with all znodes in order until it returns false.
func (t *Tree) Ascend(fn func(zk.Znode) bool) bool {
	return t == nil || t.left.Ascend(fn) && fn(t.z) && t.right.Ascend(fn)
}

// differ calls fn, in order, for each path whose node a and b do not share. old
// or now is nil if that tree lacks the path.
func differ(a, b *Tree, fn func(old, now *Tree)) {
	switch {
	case a == b:
	case a == nil || b != nil && b.above(a):
		before, at, after := a.split(b.z.Path)
		differ(before, b.left, fn)
		if at != b {
			fn(at, b)
		}
		differ(after, b.right, fn)
	default:
		before, at, after := b.split(a.z.Path)
		differ(a.left, before, fn)
		if at != a {
			fn(a, at)
		}
		differ(a.right, after, fn)
	}
}

// Diff lists the changes that lead from a to b. The removed znodes come first,
// children before their parents. The added and updated ones follow in order.
// change makes each element: old is zero for an added znode, and now for a
// removed one.
//
// It compares zxids, because the versions start again when a znode is created
// again. Such a znode is both removed and added.
func Diff[C any](a, b *Tree, change func(old, now zk.Znode) C) []C {
	var removed, rest []C
	differ(a, b, func(old, now *Tree) {
		if old != nil && (now == nil || old.z.Stat.Czxid != now.z.Stat.Czxid) {
			removed = append(removed, change(old.z, zk.Znode{}))
			old = nil
		}
		switch {
		case now == nil:
		case old == nil:
			rest = append(rest, change(zk.Znode{}, now.z))
		case old.z.Stat.Mzxid != now.z.Stat.Mzxid || old.z.Stat.Version != now.z.Stat.Version ||
			old.z.Data != now.z.Data:
			rest = append(rest, change(old.z, now.z))
		}
	})
	slices.Reverse(removed)
	return append(removed, rest...)
}
