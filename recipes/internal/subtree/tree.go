// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"hash/maphash"
	"slices"
	"sort"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

// Tree is an immutable map from paths to znodes, sorted by zkpath.Compare. A
// nil *Tree is the empty map.
//
// A Tree is implemented as a treap whose ranks (priorities) are hashes of the
// paths, so the same set of paths always produces the same shape. Two versions
// of a Tree share the nodes that they have in common, which lets [Diff] skip
// the unchanged parts.
type Tree struct {
	z           zk.Znode
	rank        uint64
	left, right *Tree
}

var rankSeed = maphash.MakeSeed()

// Beyond returns a search bound that sorts after path and all its descendants,
// but before every later path. The bound never equals a real path, because
// paths cannot contain the character that it appends (DM-2).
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
	var spine []*Tree // the nodes on the right edge of the treap, from the root down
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

// Get returns the znode at path, and reports whether there is one.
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

// Ceiling returns the first znode whose path sorts at or after bound.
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

// with returns a copy of the treap node t that has the given left and right
// subtrees.
func (t *Tree) with(left, right *Tree) *Tree {
	return &Tree{z: t.z, rank: t.rank, left: left, right: right}
}

// split divides t into the tree of the paths that sort before path, the node
// for path itself, and the tree of the paths that sort after it. at is nil if t
// does not contain path.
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

// put returns a version of t that contains the znodes, which must be sorted and
// distinct. They replace any znodes with the same paths. It copies each node of t
// at most once, so one call is much cheaper than a call for each znode.
func (t *Tree) put(sorted ...zk.Znode) *Tree {
	if len(sorted) == 0 {
		return t
	}
	if t == nil {
		return grow(sorted)
	}
	i, found := search(sorted, t.z.Path)
	n, after := t.with(t.left.put(sorted[:i]...), nil), sorted[i:]
	if found {
		n.z, after = after[0], after[1:]
	}
	n.right = t.right.put(after...)
	return n.sink()
}

// search finds path among sorted znodes, like slices.BinarySearch.
func search(sorted []zk.Znode, path string) (i int, found bool) {
	return sort.Find(len(sorted), func(i int) int { return zkpath.Compare(path, sorted[i].Path) })
}

// sink moves t below the descendants that belong above it, and returns the new
// root. It modifies t and those descendants, which put has just created, so no
// other version of the tree shares them.
func (t *Tree) sink() *Tree {
	left, right := t.left, t.right
	switch {
	case left != nil && left.above(t) && (right == nil || left.above(right)):
		t.left = left.right
		left.right = t.sink()
		return left
	case right != nil && right.above(t):
		t.right = right.left
		right.left = t.sink()
		return right
	}
	return t
}

// remove returns a version of t without the znode at path.
func (t *Tree) remove(path string) *Tree {
	if _, ok := t.Get(path); !ok {
		return t
	}
	before, _, after := t.split(path)
	return merge(before, after)
}

// prune returns a version of t without the znode at path and its descendants.
// path must not be "/".
func (t *Tree) prune(path string) *Tree {
	before, _, rest := t.split(path)
	_, _, after := rest.split(Beyond(path))
	return merge(before, after)
}

// Ascend calls fn for each znode in path order, and stops if fn returns false.
// It reports whether fn returned true for every znode.
func (t *Tree) Ascend(fn func(zk.Znode) bool) bool {
	return t == nil || t.left.Ascend(fn) && fn(t.z) && t.right.Ascend(fn)
}

// differ calls fn, in path order, for each path for which the trees a and b do
// not share the same treap node. fn gets the node from a as old and the node
// from b as now, and either is nil if its tree lacks the path.
func differ(a, b *Tree, fn func(old, now *Tree)) {
	switch {
	case a == b:
	case a != nil && b != nil && a.z.Path == b.z.Path: // the usual case, which needs no split
		differ(a.left, b.left, fn)
		fn(a, b)
		differ(a.right, b.right, fn)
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

// Diff lists the changes that turn tree a into tree b. Removed znodes come
// first, with children before their parents. Added and updated znodes follow in
// path order.
//
// To build each element of the list, Diff calls the change callback with the
// znode's old and new state. The old state of an added znode is the zero Znode,
// and so is the new state of a removed znode.
//
// A znode that was deleted and created again is reported as both removed and
// added. Diff detects this by comparing zxids, because version numbers start
// over when a znode is recreated.
func Diff[C any](a, b *Tree, change func(old, now zk.Znode) C) []C {
	var removed []*Tree
	var rest [][2]*Tree // the old node, which may be nil, and the new one
	differ(a, b, func(old, now *Tree) {
		if old != nil && (now == nil || old.z.Stat.Czxid != now.z.Stat.Czxid) {
			removed = append(removed, old)
			old = nil
		}
		if now != nil && (old == nil || old.z.Stat.Mzxid != now.z.Stat.Mzxid ||
			old.z.Stat.Version != now.z.Stat.Version || old.z.Data != now.z.Data) {
			rest = append(rest, [2]*Tree{old, now})
		}
	})
	list := slices.Grow([]C(nil), len(removed)+len(rest))
	for _, old := range slices.Backward(removed) {
		list = append(list, change(old.z, zk.Znode{}))
	}
	for _, pair := range rest {
		var old zk.Znode
		if pair[0] != nil {
			old = pair[0].z
		}
		list = append(list, change(old, pair[1].z))
	}
	return list
}
