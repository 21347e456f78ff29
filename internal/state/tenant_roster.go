// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"strings"

	"github.com/zk/zk/internal/bridge/layout"
)

// This file maintains the indexes from which tenants are listed. They are
// derived from the tree, and applying a request never depends on them.

// roster holds the escaped names of a queue's tenants, in the order of the
// unescaped names. It is separate from the queue's tenantIndex, because a tenant
// can have settings while it has no jobs, and even while the queue has none.
type roster struct {
	all     *sorted[string] // the tenants that have an entry, a limit or a hold
	stopped *sorted[string] // those that have their own pause, or a hold, which may have ended
}

func lessTenantName(a, b string) bool {
	c := layout.CompareUnescaped(a, b)
	return c < 0 || c == 0 && a < b
}

// enroll updates a queue's roster after a tenant's settings have changed, or
// after the tenant has got its first entry or lost its last.
func (t *tree) enroll(queue, name string) {
	limit, hold := t.controlsOf(queue, name)
	r := t.rosters[queue]
	if r == nil {
		r = &roster{newSorted(lessTenantName, t.freeNames), newSorted(lessTenantName, t.freeNames)}
		t.rosters[strings.Clone(queue)] = r
	}
	t.memory -= r.memory()
	name = strings.Clone(name)
	setMember(r.all, name, limit != nil || hold != nil || t.tenantNamed(queue, name).backlog() > 0)
	setMember(r.stopped, name, limitOf(limit) == 0 || hold != nil)
	t.memory += r.memory()
	if btreeOf(r.all).Len() == 0 {
		delete(t.rosters, queue)
	}
}

func setMember(set *sorted[string], name string, member bool) {
	if member {
		btreeOf(set).ReplaceOrInsert(name)
	} else {
		btreeOf(set).Delete(name)
	}
}

// backlog returns the number of the tenant's entries. It is 0 for a nil tenant,
// and for the jobs without a tenant, which are never listed.
func (u *tenant) backlog() int {
	if u == nil || u.jobs == nil {
		return 0
	}
	return btreeOf(u.jobs).Len()
}

// compareBacklogs orders tenants by falling backlog, and then by name.
func compareBacklogs(a, b *tenant) int {
	if c := cmp.Compare(b.backlog(), a.backlog()); c != 0 {
		return c
	}
	return layout.CompareUnescaped(a.name, b.name)
}

// backlogHeap is a heap.Interface whose root is the tenant with the largest
// backlog. A heap costs writes less than a b-tree would, because a backlog that
// changes by one job seldom moves its tenant far.
type backlogHeap []*tenant

func (h *backlogHeap) Len() int           { return len(*h) }
func (h *backlogHeap) Less(i, j int) bool { return compareBacklogs((*h)[i], (*h)[j]) < 0 }

func (h *backlogHeap) Swap(i, j int) {
	all := *h
	all[i], all[j] = all[j], all[i]
	all[i].at, all[j].at = i, j
}

func (h *backlogHeap) Push(x any) {
	u := x.(*tenant)
	u.at, *h = len(*h), append(*h, u)
}

func (h *backlogHeap) Pop() any {
	last := len(*h) - 1
	u := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return u
}

// ascend calls fn for the tenants in the order of compareBacklogs, until fn
// returns false. It does not change the heap, so readers may share it.
func (h *backlogHeap) ascend(fn func(*tenant) bool) {
	// The next tenant is always a child of one that has been visited.
	next := btreeOf(newSorted(func(a, b *tenant) bool {
		return cmp.Or(compareBacklogs(a, b), cmp.Compare(a.at, b.at)) < 0
	}, newFreeList[*tenant](smallFreeList)))
	for u, ok := (*h)[0], true; ok && fn(u); u, ok = next.DeleteMin() {
		for child := 2*u.at + 1; child < min(2*u.at+3, len(*h)); child++ {
			next.ReplaceOrInsert((*h)[child])
		}
	}
}
