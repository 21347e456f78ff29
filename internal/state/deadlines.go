// SPDX-License-Identifier: Apache-2.0

package state

import (
	"hash/maphash"
	"math"
)

// deadlines holds znodes that expire, and finds those that are due without
// visiting the others. It is derived from the tree, and is in no snapshot.
//
// A list in the order of the deadlines would not do. A jump of the clocks ages no
// znode, so the present time depends on when a znode was written (DM-82). This is
// a treap in the order of writing, in which each subtree knows its earliest
// deadline. The seed changes only its shape, and never the order of a visit.
type deadlines struct {
	root  *deadline
	seed  maphash.Seed
	added int64 // see DeadlinesSet
}

// deadline is one znode, whose mtime must not change while it is here.
type deadline struct {
	node         *Znode
	left, right  *deadline
	at, earliest int64  // of this znode, and of the subtree
	rank         uint64 // no child has a higher one
}

func writtenBefore(a, b *Znode) bool {
	return a.mtime < b.mtime || a.mtime == b.mtime && lessNode(a, b)
}

func (x *deadlines) add(n *Znode) {
	x.root = x.root.with(&deadline{node: n, at: n.deadline(), rank: maphash.String(x.seed, n.Path())})
}

// remove does nothing if n is not there.
func (x *deadlines) remove(n *Znode) { x.root = x.root.without(n) }

// eachDue calls fn for the znodes whose deadline is before now(mtime), the first
// written first, until fn returns false. now must not fall as mtime rises.
func (x *deadlines) eachDue(now func(mtime int64) int64, fn func(n *Znode, now int64) bool) {
	x.root.eachDue(now(math.MaxInt64), now, fn)
}

// eachDue visits a subtree for whose znodes now returns at most latest.
func (d *deadline) eachDue(latest int64, now func(int64) int64, fn func(*Znode, int64) bool) bool {
	if d == nil || d.earliest >= latest {
		return true
	}
	own := now(d.node.mtime)
	return d.left.eachDue(own, now, fn) && (d.at >= own || fn(d.node, own)) && d.right.eachDue(latest, now, fn)
}

// refresh sets earliest after the children have changed, and returns d.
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

// split divides a subtree at the place of n.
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

// join is the reverse of split.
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
