// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"math"
	"strings"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// QueueOf returns the queue whose claims may depend on a change, or "".
func QueueOf(c *Change) string {
	switch zkpath.Base(c.Path) {
	case layout.QueueLimit:
		return zkpath.Parent(c.Path)
	case layout.QueueEntries, layout.QueueClaims, layout.QueueWaiters:
		if c.Kind == Children {
			return zkpath.Parent(c.Path)
		}
	}
	return ""
}

// queueIndex finds the next job of a queue without a scan. It is derived from
// the tree, and is in no snapshot. Every create and delete updates it, in all
// formats, so there is never a moment at which a member has to build it.
//
// An entry is free if it has no claim. One with a key must also be the first of
// that key, and no claim may have that key.
type queueIndex struct {
	size    int // entries and claims
	free    *sorted[freeEntry]
	keyed   *sorted[keyedEntry]
	claimed map[string]int // the claims that have a key, by key
}

// freeEntry sorts in the order of delivery (Q-S4).
type freeEntry struct {
	priority   int16
	since, seq int64 // since is when it was created or is due, whichever is later
	node       *Znode
}

func lessFree(a, b freeEntry) bool {
	switch {
	case a.priority != b.priority:
		return a.priority < b.priority
	case a.since != b.since:
		return a.since < b.since
	case a.seq != b.seq:
		return a.seq < b.seq
	}
	return a.node != b.node && lessNode(a.node, b.node)
}

func freeEntryOf(n *Znode, e layout.Entry) freeEntry {
	return freeEntry{int16(e.Priority), max(e.Due, n.ctime), e.Seq, n}
}

type keyedEntry struct {
	key  string
	seq  int64
	node *Znode
}

func lessKeyed(a, b keyedEntry) bool {
	if c := cmp.Or(strings.Compare(a.key, b.key), cmp.Compare(a.seq, b.seq)); c != 0 {
		return c < 0
	}
	return a.node != b.node && lessNode(a.node, b.node)
}

// indexJob updates the index after n was linked (delta 1) or unlinked (-1).
func (t *tree) indexJob(n *Znode, delta int) {
	dir, name := zkpath.Split(n.Path())
	e, ok := layout.ParseEntry(name)
	if !ok {
		return
	}
	queue, kind := zkpath.Split(dir)
	if kind != layout.QueueEntries && kind != layout.QueueClaims {
		return
	}
	x := t.queues[queue]
	if x == nil {
		x = &queueIndex{free: newSorted(lessFree, t.freeEntries)}
		t.queues[strings.Clone(queue)] = x
	}
	t.memory -= x.memory()
	switch key, _ := layout.SplitID(e.ID); {
	case key != "":
		x.changeKeyed(keyedEntry{key, e.Seq, n}, kind == layout.QueueClaims, delta)
	case kind == layout.QueueEntries:
		if t.counterpart(queue, layout.QueueClaims, name) == nil {
			x.setFree(freeEntryOf(n, e), delta > 0)
		}
	default:
		if entry := t.counterpart(queue, layout.QueueEntries, name); entry != nil {
			x.setFree(freeEntryOf(entry, e), delta < 0)
		}
	}
	t.memory += x.memory()
	x.size += delta
	if x.size == 0 {
		delete(t.queues, queue)
	}
}

// counterpart returns the claim of an entry, or the entry of a claim, which is in dir. It may be nil.
func (t *tree) counterpart(queue, dir, name string) *Znode {
	path := append(make([]byte, 0, maxText), strings.TrimSuffix(queue, "/")...) // on the stack
	path = append(append(path, '/'), dir...)
	path = append(append(path, '/'), name...)
	return t.nodes.get(borrow(path))
}

func (x *queueIndex) setFree(e freeEntry, free bool) {
	if free {
		btreeOf(x.free).ReplaceOrInsert(e)
	} else {
		btreeOf(x.free).Delete(e)
	}
}

func (x *queueIndex) countClaim(key string, delta int) {
	if x.claimed == nil {
		x.claimed = map[string]int{}
	}
	x.claimed[key] += delta
	if x.claimed[key] == 0 {
		delete(x.claimed, key)
	}
}

// changeKeyed adds or removes an entry or a claim that has a key.
func (x *queueIndex) changeKeyed(e keyedEntry, claim bool, delta int) {
	if x.keyed == nil {
		x.keyed = newSorted(lessKeyed, newFreeList[keyedEntry](smallFreeList))
	}
	x.setFirstFree(e.key, false)
	switch {
	case claim:
		x.countClaim(e.key, delta)
	case delta > 0:
		btreeOf(x.keyed).ReplaceOrInsert(e)
	default:
		btreeOf(x.keyed).Delete(e)
	}
	if x.claimed[e.key] == 0 {
		x.setFirstFree(e.key, true)
	}
}

// setFirstFree is setFree for the first entry of a key, if there is one.
func (x *queueIndex) setFirstFree(key string, free bool) {
	btreeOf(x.keyed).AscendGreaterOrEqual(keyedEntry{key: key, seq: -1}, func(first keyedEntry) bool {
		if first.key == key {
			e, _ := layout.ParseEntry(zkpath.Base(first.node.Path()))
			x.setFree(freeEntryOf(first.node, e), free)
		}
		return false
	})
}

// beforePriority sorts before the free entries of a priority.
func beforePriority(priority int16) freeEntry {
	return freeEntry{priority: priority, since: math.MinInt64, seq: -1}
}

// eachDue calls fn for the free entries that are due at now, in order and
// beginning at from, until it returns false. It returns the earliest time at
// which one that it has skipped is due, or 0. It seeks once for each priority. x
// may be nil.
func (x *queueIndex) eachDue(from freeEntry, now int64, fn func(freeEntry) bool) (next int64) {
	for more := x != nil; more; {
		more = false
		btreeOf(x.free).AscendGreaterOrEqual(from, func(e freeEntry) bool {
			if e.since <= now {
				return fn(e)
			}
			if next == 0 || e.since < next {
				next = e.since
			}
			from, more = beforePriority(e.priority+1), true
			return false
		})
	}
	return next
}
