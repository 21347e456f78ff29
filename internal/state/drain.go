// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// Only consumers can make room in a queue that has used up a hard quota, and
// they must write to do so. So where a quota refuses an operation of theirs, the
// transaction is judged again by what it adds as a whole (DM-137).

const (
	// maxTicketBytes bounds the data of a claim or a waiter that needs no room. It
	// is enough for a host's name and a session's id.
	maxTicketBytes = 512

	// dueBytes is by how much a job's record grows when the job is first delayed,
	// because the record has the name of the entry.
	dueBytes = int64(len("@0000000000000-"))
)

// queueDir returns the name of dir if it is a child of a queue that has entries
// or claims, and otherwise "".
func (t *tree) queueDir(dir string) string {
	queue, name := zkpath.Split(dir)
	if t.queues[queue] == nil {
		return ""
	}
	return name
}

// consumes reports whether an operation claims a job or removes one.
func (t *tree) consumes(o Op) bool {
	dir, name := zkpath.Split(o.Path)
	_, job := layout.ParseEntry(name)
	switch o.Kind {
	case Create:
		return job && t.queueDir(dir) == layout.QueueClaims
	case Delete:
		return job && t.queueDir(dir) == layout.QueueEntries
	}
	return o.Kind == Claim
}

// isTicket reports whether n is a claim or a waiter, or the directory of either.
func (t *tree) isTicket(path string, n draftNode) bool {
	most := int64(0)
	if n.kind == nodeEphemeral {
		path, most = zkpath.Parent(path), maxTicketBytes
	}
	dir := t.queueDir(path)
	return n.data <= most && (dir == layout.QueueClaims || dir == layout.QueueWaiters)
}

// charged returns what a znode of the draft counts in a consumer's transaction.
// A ticket counts as nothing: it needs no room, so deleting it must make none.
func (d *draft) charged(path string) usage {
	n, ok := d.get(path)
	if !ok || d.tree.isTicket(path, n) {
		return usage{}
	}
	return usage{1, n.data}
}

// fitsAsAWhole reports whether each hard quota has room for what the checked
// steps of a consumer add to it, less what they remove from it.
func (d *draft) fitsAsAWhole(steps []step) bool {
	var roots []string
	before, added, seen := draft{tree: d.tree}, map[string]usage{}, map[string]bool{}
	spare := map[string]int64{}
	for i := range steps {
		p := &steps[i]
		for _, path := range append(slices.Clip(p.parents), p.path) {
			root, ok := d.tree.quotaOf(path)
			if !ok || seen[path] {
				continue
			}
			seen[path] = true
			sum, ok := added[root]
			if !ok {
				roots = append(roots, root)
			}
			was, is := before.charged(path), d.charged(path)
			added[root] = usage{sum.count + is.count - was.count, sum.bytes + is.bytes - was.bytes}
			if e, _ := layout.ParseEntry(zkpath.Base(path)); e.Due != 0 && is.count > was.count {
				spare[root] = dueBytes
			}
		}
	}
	return !slices.ContainsFunc(roots, func(root string) bool {
		return d.tree.exceeds(root, max(added[root].count, 0), max(added[root].bytes-spare[root], 0))
	})
}
