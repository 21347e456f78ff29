// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/zkpath"

// What this file computes is an estimate for the member that is about to
// propose a request. Applying a request never depends on it.

// What a snapshot takes for a znode besides its path, data and ACL, and for a
// session. Both are a little more than is usual.
const (
	znodeOverhead   = 64
	sessionOverhead = 256
)

// Footprint returns about how many bytes a snapshot takes.
func (s *State) Footprint() int64 {
	return s.bytes + s.aclBytes + znodeOverhead*int64(s.nodes.count) + sessionOverhead*int64(btreeOf(s.sessions).Len())
}

// Growth is what a request would add to the state.
type Growth struct {
	Bytes   int64 // added to Footprint; never below 0
	Stores  bool  // it writes data or an ACL, even if in place of as much
	Lasting bool  // it grows by more than ephemeral znodes and their parents
}

// GrowthOf estimates what a request would add if it were applied now. Requests
// about sessions and members count as nothing, since refusing them would cost
// leases or the ensemble.
func (s *State) GrowthOf(q *Request) Growth {
	switch q.Kind {
	case ReqPart: // the backup is to replace the tree
		backup := int64(len(q.Data))
		if s.staged != nil && s.staged.id == q.Restore {
			backup += s.staged.size
		}
		return Growth{Bytes: max(backup-s.Footprint(), 0), Stores: true, Lasting: true}
	case ReqTxn, ReqNumbered:
		if sess := s.Session(q.Session); sess != nil {
			return s.growthOfOps(q.Ops, sess.IDs)
		}
		return s.growthOfOps(q.Ops, nil) // the session's opening may be under way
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
	changed := map[string]extent{} // by earlier operations
	find := func(path string) extent {
		x, ok := changed[path]
		if n := s.Find(path); !ok && n != nil {
			return extent{true, int64(len(n.Data())), n.ACL().size()}
		}
		return x
	}
	var lasting, ephemeral int64
	for i := range ops {
		o := &ops[i]
		copies := int64(1)
		if o.Kind.Claims() { // a claim takes about as much as a waiter
			copies = int64(min(max(o.Jobs, 1), MaxRunJobs))
			o = &Op{Kind: Create, Path: newWaiterPath(o.Path), Data: o.Data, ACL: o.ACL,
				Mode: Ephemeral | Sequential | Parents}
		}
		path, sum := o.Path, &lasting
		if o.Kind == Create && o.Mode&Sequential != 0 {
			path = sequenceName(path, -int64(i)-1) // a negative number gives a name that is not in use
		}
		before := find(path)
		after := before
		switch o.Kind {
		case Create:
			g.Stores = true
			if before.exists {
				continue // the caller is to get ErrNodeExists
			}
			if o.Mode&Ephemeral != 0 {
				sum = &ephemeral
			}
			after = extent{true, int64(len(o.Data)), aclSize(o.ACL, ids)}
			if o.Mode&Parents == 0 || BadPath(path) != "" {
				break
			}
			// Past MaxMade the transaction fails, so counting can end there.
			for dir := zkpath.Parent(path); !find(dir).exists && dir != "/" && len(changed) < len(ops)+MaxMade; {
				changed[dir] = extent{exists: true, acl: after.acl}
				*sum += changed[dir].footprint(dir)
				dir = zkpath.Parent(dir)
			}
		case Set:
			// A request that is under way may still create the znode.
			g.Stores, after.exists, after.data = true, true, int64(len(o.Data))
		case SetACL:
			g.Stores, after.exists, after.acl = true, true, aclSize(o.ACL, ids)
		case Delete:
			after = extent{}
		}
		changed[path] = after
		if !s.writesControl(o) {
			*sum += copies * (after.footprint(path) - before.footprint(path))
		}
	}
	g.Bytes, g.Lasting = max(lasting+ephemeral, 0), lasting > 0
	return g
}

// aclSize returns what AccessList.size would be once list is stored.
func aclSize(list []ACL, ids []Identity) int64 {
	if list == nil || isOpenACL(list) {
		return 0
	}
	const each = 3 // the permissions and two lengths
	count, size := MeasureACL(list, ids)
	return int64(1 + each*count + size)
}

// size returns what the list adds to each of its znodes in a snapshot.
func (l *AccessList) size() int64 {
	if l == nil {
		return 0
	}
	return int64(len(l.key))
}
