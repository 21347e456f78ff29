// SPDX-License-Identifier: Apache-2.0

package state

import (
	"hash/maphash"
	"math"
)

// deadlines is an index of the znodes that can expire. It finds the znodes that
// are due for deletion without visiting all the others. The index is derived
// from the tree, and is not part of snapshots.
//
// Znodes do not always become due in the order of their deadlines, so a list
// sorted by deadline would not work. A deadline is compared with the current
// time minus the clock jumps since the znode's mtime, because those jumps must
// not age the znode (DM-82). The index is therefore sorted by mtime. It is a
// treap (a randomized binary search tree) in which each subtree records its
// earliest deadline.
//
// The random seed affects only the shape of the treap and never the order in
// which znodes are visited, so the state stays deterministic.
type deadlines struct {
	root  *deadline
	seed  maphash.Seed
	added int64 // see DeadlinesSet
}

// deadline is the treap node for one znode. The treap is sorted by mtime, so
// the znode must be removed from it before its mtime changes.
type deadline struct {
	node         *Znode
	left, right  *deadline
	at, earliest int64  // the deadline of this znode, and the earliest deadline in its subtree
	rank         uint64 // the treap priority; no child has a higher rank
}

func writtenBefore(a, b *Znode) bool {
	return a.mtime < b.mtime || a.mtime == b.mtime && lessNode(a, b)
}

func (x *deadlines) add(n *Znode) {
	x.root = x.root.with(&deadline{node: n, at: n.deadline(), rank: maphash.String(x.seed, n.Path())})
}

// remove deletes n from the index. It does nothing if n is not in the index.
func (x *deadlines) remove(n *Znode) { x.root = x.root.without(n) }

// eachDue calls fn for each znode that is due for deletion, in order of mtime,
// until fn returns false.
//
// A znode is due if its deadline is earlier than the current time, not counting
// the clock jumps since the znode was last written. The callback named now gets
// the znode's mtime, and returns this adjusted time. For a later mtime, the
// callback must not return an earlier time.
func (x *deadlines) eachDue(now func(mtime int64) int64, fn func(n *Znode, now int64) bool) {
	x.root.eachDue(now(math.MaxInt64), now, fn)
}

// eachDue implements deadlines.eachDue for the subtree d, and reports false if
// fn has stopped the iteration.
//
// The first argument lets eachDue skip whole subtrees. It is an upper bound on
// the times that the callback named now returns for the znodes in d. If no
// deadline in d is earlier than that bound, no znode in d is due.
func (d *deadline) eachDue(latest int64, now func(int64) int64, fn func(*Znode, int64) bool) bool {
	if d == nil || d.earliest >= latest {
		return true
	}
	own := now(d.node.mtime)
	return d.left.eachDue(own, now, fn) && (d.at >= own || fn(d.node, own)) && d.right.eachDue(latest, now, fn)
}

// refresh recomputes d.earliest after the children of d have changed, and
// returns d.
func (d *deadline) refresh() *deadline {
	d.earliest = d.at
	if d.left != nil {
		d.earliest = min(d.earliest, d.left.earliest)
	}
	if d.right != nil {
		d.earliest = min(d.earliest, d.right.earliest)
	}
	return d
}

func (d *deadline) with(added *deadline) *deadline {
	switch {
	case d == nil || added.rank > d.rank:
		added.left, added.right = d.split(added.node)
		return added.refresh()
	case writtenBefore(added.node, d.node):
		d.left = d.left.with(added)
	default:
		d.right = d.right.with(added)
	}
	d.earliest = min(d.earliest, added.at)
	return d
}

func (d *deadline) without(n *Znode) *deadline {
	switch {
	case d == nil:
		return nil
	case d.node == n:
		return d.left.join(d.right)
	case writtenBefore(n, d.node):
		d.left = d.left.without(n)
	default:
		d.right = d.right.without(n)
	}
	return d.refresh()
}

// split divides the subtree d into two treaps: the znodes that sort before n,
// and those that sort after n.
func (d *deadline) split(n *Znode) (before, after *deadline) {
	if d == nil {
		return nil, nil
	}
	if writtenBefore(n, d.node) {
		before, d.left = d.left.split(n)
		return before, d.refresh()
	}
	d.right, after = d.right.split(n)
	return d.refresh(), after
}

// join merges the treaps d and after into one. Every znode in d must sort
// before every znode in after.
func (d *deadline) join(after *deadline) *deadline {
	switch {
	case d == nil:
		return after
	case after == nil:
		return d
	case d.rank > after.rank:
		d.right = d.right.join(after)
		return d.refresh()
	}
	after.left = d.join(after.left)
	return after.refresh()
}
