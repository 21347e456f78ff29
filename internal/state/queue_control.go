// SPDX-License-Identifier: Apache-2.0

package state

import (
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// This file recognizes the writes that limit, pause or hold a queue or a tenant.
// The result of a request depends on it, so changing it needs a new format.

// maxControlBytes is the most data that such a write may have. The recipes store
// fewer bytes.
const maxControlBytes = 128

// passesQuota reports whether o is exempt from hard quotas (DM-144). A handler
// may have to hold its tenant before it can finish a job and so make room, and an
// operator needs to pause or limit a tenant most of all when the queue is full.
func (s *State) passesQuota(o *Op) bool { return s.Format >= formatControls && s.controlsQueue(o) }

// controlsQueue reports whether o writes the limit of an existing queue, the
// default limit for its tenants, or the limit or hold of a tenant that has an
// entry or a claim.
func (t *tree) controlsQueue(o *Op) bool {
	if !writesAtMost(o, maxControlBytes) {
		return false
	}
	dir, name := zkpath.Split(o.Path)
	queue, kind := zkpath.Split(dir)
	switch {
	case kind != layout.QueueTenants:
		return name == layout.QueueLimit && t.isQueue(dir)
	case name == layout.TenantLimit:
		return t.isQueue(queue)
	}
	owner := controlledBy(name)
	return owner != "" && t.tenantNamed(queue, owner) != nil
}

// writesAtMost reports whether o creates or sets the znode at exactly its path,
// with at most the given number of bytes.
func writesAtMost(o *Op, bytes int) bool {
	return (o.Kind == Create || o.Kind == Set) && o.Mode&Sequential == 0 && len(o.Data) <= bytes
}

func (t *tree) isQueue(path string) bool {
	return t.Find(zkpath.Join(path, layout.QueueEntries)) != nil ||
		t.Find(zkpath.Join(path, layout.QueueWaiters)) != nil
}
