// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/util/zkpath"

// This file estimates how much a request would enlarge the state. A member uses
// the estimate to enforce its size limit before it proposes a request. Applying
// a request never depends on the estimate.

// znodeOverhead is the number of bytes that a znode takes in a snapshot besides
// its path, data and ACL, and sessionOverhead is the number of bytes that a
// session takes. Both values are slightly higher than typical.
const (
	znodeOverhead   = 64
	sessionOverhead = 256
)

// Footprint returns the approximate size in bytes of a snapshot of the state.
func (s *State) Footprint() int64 {
	return s.bytes + s.aclBytes + znodeOverhead*int64(s.nodes.count) + sessionOverhead*int64(btreeOf(s.sessions).Len())
}

// Growth is what a request would add to the state.
type Growth struct {
	Bytes   int64 // the increase of Footprint; never negative
	Stores  bool  // whether the request writes data or an ACL, even if the size stays the same
	Lasting bool  // whether the state grows by more than ephemeral znodes and their parents
}

// GrowthOf estimates what a request would add to the state if it were applied
// now. Requests that manage sessions or members count as no growth, because
// rejecting them for lack of space would cause the loss of leases or of the
// ensemble itself.
func (s *State) GrowthOf(q *Request) Growth {
	switch q.Kind {
	case ReqPart: // the backup will replace the tree, so only the excess counts
		backup := int64(len(q.Data))
		if s.staged != nil && s.staged.id == q.Restore {
			backup += s.staged.size
		}
		return Growth{Bytes: max(backup-s.Footprint(), 0), Stores: true, Lasting: true}
	case ReqTxn, ReqNumbered:
		if sess := s.Session(q.Session); sess != nil {
			return s.growthOfOps(q.Ops, sess.IDs)
		}
		return s.growthOfOps(q.Ops, nil) // the request that opens the session may still be in flight
	case ReqLocal:
		return s.growthOfOps(q.Ops, q.IDs)
	}
	return Growth{}
}

// extent is the size of a znode's data and ACL.
type extent struct {
	exists    bool
	data, acl int64
}

func (x extent) footprint(path string) int64 {
	if !x.exists {
		return 0
	}
	return int64(len(path)) + x.data + x.acl + znodeOverhead
}

func (s *State) growthOfOps(ops []Op, ids []Identity) (g Growth) {
	changed := map[string]extent{} // the znodes that earlier operations have changed
	find := func(path string) extent {
		x, ok := changed[path]
		if n := s.Find(path); !ok && n != nil {
			return extent{true, int64(len(n.Data())), n.ACL().size()}
		}
		return x
	}
	var lasting, ephemeral, exempt int64
	for i := range ops {
		o := &ops[i]
		copies := int64(1)
		if o.Kind.Claims() { // a claim znode takes about as much space as a waiter znode
			jobs, _ := o.RunLimits()
			copies = int64(min(max(jobs, 1), MaxRunJobs))
			o = &Op{Kind: Create, Path: newWaiterPath(o.Path), Data: o.Data, ACL: o.ACL,
				Mode: Ephemeral | Sequential | Parents}
		}
		path, sum := o.Path, &lasting
		if o.Kind == Create && o.Mode&Sequential != 0 {
			path = sequenceName(path, -int64(i)-1) // a negative number gives a name that is not in use
		}
		if o.Kind == Create && o.Mode&Ephemeral != 0 {
			sum = &ephemeral
		}
		if s.writesControl(o) { // neither the znode nor its missing parent counts as growth
			sum = &exempt
		}
		before := find(path)
		after := before
		switch o.Kind {
		case Create:
			g.Stores = true
			if before.exists {
				continue // count no growth, so that the caller gets ErrNodeExists
			}
			after = extent{true, int64(len(o.Data)), aclSize(o.ACL, ids)}
			if o.Mode&Parents == 0 || BadPath(path) != "" {
				break
			}
			// Count the missing parents. A transaction that creates more than
			// MaxMade of them fails, so there is no need to count further.
			for dir := zkpath.Parent(path); !find(dir).exists && dir != "/" && len(changed) < len(ops)+MaxMade; {
				changed[dir] = extent{exists: true, acl: after.acl}
				*sum += changed[dir].footprint(dir)
				dir = zkpath.Parent(dir)
			}
		case Set:
			// Assume that the znode exists, because a request that is still in
			// flight may create it.
			g.Stores, after.exists, after.data = true, true, int64(len(o.Data))
		case SetACL:
			g.Stores, after.exists, after.acl = true, true, aclSize(o.ACL, ids)
		case Delete:
			after = extent{}
		}
		changed[path] = after
		*sum += copies * (after.footprint(path) - before.footprint(path))
	}
	g.Bytes, g.Lasting = max(lasting+ephemeral, 0), lasting > 0
	return g
}

// aclSize estimates what AccessList.size would return for list after a session
// with the identities ids has stored it.
func aclSize(list []ACL, ids []Identity) int64 {
	if list == nil || isOpenACL(list) {
		return 0
	}
	const each = 3 // bytes per entry for the permissions and the two string lengths
	count, size := MeasureACL(list, ids)
	return int64(1 + each*count + size)
}

// size returns how many bytes the ACL adds to a snapshot for each znode that
// has it.
func (l *AccessList) size() int64 {
	if l == nil {
		return 0
	}
	return int64(len(l.key))
}
