// SPDX-License-Identifier: Apache-2.0

package state

import "math"

const (
	// neverUsedMillis is how long a container that has never had a child is
	// kept before it expires.
	neverUsedMillis = 300_000

	// sweepSize is the maximum number of znodes that one ReqSweep deletes.
	sweepSize = 256

	// sweptWeight is the highest weight (see Content.weight) of a znode that
	// the leader deletes with a ReqSweep. A larger znode gets a ReqReap of its
	// own.
	//
	// This limit keeps a sweep small enough for the change feed, which stores
	// the data of deleted znodes. The feed holds 16 MiB. If the changes of one
	// request would take half of that space, the feed drops them. With this
	// limit, the znodes that one ReqSweep deletes take at most 4 MiB.
	sweptWeight = 16
)

// Expiring identifies a class of znodes that the leader deletes when they
// expire: TTL znodes or containers.
type Expiring uint8

// These are the classes of expiring znodes.
const (
	ExpiringTTL Expiring = iota
	ExpiringContainers
	ExpiringClasses // the number of classes
)

// Sweep selects the expired znodes that a ReqSweep deletes. A selected znode
// meets all of these conditions:
//
//   - It belongs to the class in the Class field.
//   - Its mtime is at least the Since field.
//   - Its deadline is earlier than the Before field.
//
// Because a sweep does not list paths, deleting znodes this way takes far less
// space in the log than creating them did.
type Sweep struct {
	Class         Expiring
	Since, Before int64
}

// Sweeps reports whether an encoded request is a ReqSweep.
func Sweeps(raw []byte) bool { return kindOf(raw) == ReqSweep }

// deadline returns the time after which the znode is due for deletion, provided
// that it has no children (DM-81, DM-82). The result is math.MaxInt64 for a
// znode that never expires, and math.MinInt64 for a container that has had
// children, which is due immediately.
func (c *Content) deadline() int64 {
	switch {
	case c.kind == nodeTTL:
		return c.mtime + c.extra().ttl
	case c.kind != nodeContainer && c.kind != nodeParent:
		return math.MaxInt64
	case c.extra().creates > 0:
		return math.MinInt64
	}
	return c.mtime + neverUsedMillis
}

// weight estimates the cost of deleting the znode. It is 1, plus 1 for each KiB
// of path and data.
func (c *Content) weight() int { return 1 + int(c.bytes()>>10) }

// deadlinesOf returns the index of deadlines for the class to which n belongs,
// or nil if n cannot expire.
func (t *tree) deadlinesOf(n *Znode) *deadlines {
	switch n.kind {
	case nodePersistent, nodeEphemeral:
		return nil
	case nodeTTL:
		return &t.expiring[ExpiringTTL]
	}
	return &t.expiring[ExpiringContainers]
}

func (t *tree) addDeadline(n *Znode) {
	if x := t.deadlinesOf(n); x != nil {
		x.added += int64(n.weight())
		if n.children() == nil {
			x.add(n)
		}
	}
}

func (t *tree) removeDeadline(n *Znode) {
	if x := t.deadlinesOf(n); x != nil {
		x.added -= int64(n.weight())
		t.suspendDeadline(n)
	}
}

// suspendDeadline removes n from the index of deadlines without changing
// DeadlinesSet. It is called before n gets its first child, because the index
// holds only childless znodes.
func (t *tree) suspendDeadline(n *Znode) {
	if x := t.deadlinesOf(n); x != nil && n.children() == nil {
		x.remove(n)
	}
}

// HasTTLs reports whether the tree contains any TTL znode, whether or not that
// znode has children.
func (t *tree) HasTTLs() bool { return t.timed > 0 }

// DeadlinesSet returns a running total of the weight (see Content.weight) of
// the znodes of the given class. The leader watches the total grow to learn how
// fast writers create znodes that it will have to delete. A znode stays in the
// total after it has expired and been deleted. Renewing a znode, or deleting
// one of its children, does not by itself add to the total.
//
// The counter is not replicated, and starts over when the state is replaced.
func (t *tree) DeadlinesSet(class Expiring) int64 { return t.expiring[class].added }

// OldestDue returns the age in milliseconds of the oldest znode of the given
// class that is due for deletion, or 0 if none is due. The age is measured from
// the znode's last write. As in Reaps, the callback gets a znode's mtime, and
// returns the current time minus the clock jumps since that mtime.
func (t *tree) OldestDue(class Expiring, now func(mtime int64) int64) (age int64) {
	t.expiring[class].eachDue(now, func(n *Znode, now int64) bool {
		age = max(now-n.mtime, 0)
		return false
	})
	return age
}

// Reaps returns the requests with which the leader deletes expired znodes of
// the given class. The limit argument is an approximate ceiling on the total
// weight of those znodes (see Content.weight). The second result is true if
// further znodes are due that the requests do not cover. The requests fit into
// one batch, and the caller must fill in their Term.
//
// The callback named now supplies the current time. A forward jump of the clock
// must not make a znode expire early, so the time differs from znode to znode.
// The callback gets a znode's mtime, and returns the current time minus the
// jumps that have happened since that mtime.
//
// Most expired znodes are deleted in bulk by ReqSweep requests, but each znode
// that is too large for a sweep gets its own ReqReap. A sweep cannot skip a
// znode, so the ReqReap requests come first, and delete the large znodes before
// any sweep reaches them.
//
// The limit is not exact. If one request deletes the last child of a parent, a
// later sweep in the same list may delete that parent too, although the parent
// was not counted.
func (s *State) Reaps(class Expiring, limit int, now func(mtime int64) int64) (list []Request, more bool) {
	var sweeps []Request
	room := 0 // how many more znodes the last sweep can delete
	s.expiring[class].eachDue(now, func(n *Znode, now int64) bool {
		named := s.Format < formatSweeps || n.weight() > sweptWeight
		switch {
		case s.Format < formatParents && n.kind == nodeContainer && n.written():
			return true
		case !named && room > 0 && sweeps[len(sweeps)-1].Sweep.Before == now:
			room--
		case limit <= 0 || len(list)+len(sweeps) == MaxBatchRequests:
			more = true
		case named:
			list = append(list, Request{Kind: ReqReap, Path: n.Path(), Token: Token(n.Czxid)})
		default:
			sweeps = append(sweeps, Request{Kind: ReqSweep, Sweep: Sweep{class, n.mtime, now}})
			room = sweepSize - 1
		}
		limit -= n.weight()
		return !more
	})
	list = append(list, sweeps...)
	if more && room > 0 && len(list) > 1 {
		// Drop the last sweep, which is not full. When applied, it would go on
		// to delete further due znodes, whose weight has not been checked.
		list = list[:len(list)-1]
	}
	return list, more
}

// sweep applies a ReqSweep. Of the znodes that the request selects, it deletes
// up to sweepSize, beginning with the least recently written (DM-83).
func (s *State) sweep(q *Request) Code {
	if q.Term != s.Term {
		return ErrUnavailable
	}
	now := func(mtime int64) int64 {
		if mtime < q.Sweep.Since {
			return math.MinInt64
		}
		return min(q.Sweep.Before, s.Now)
	}
	due := make([]*Znode, 0, sweepSize)
	s.expiring[q.Sweep.Class].eachDue(now, func(n *Znode, _ int64) bool {
		due = append(due, n)
		return len(due) < sweepSize
	})
	for _, n := range due {
		s.deleteExpired(n)
	}
	return 0
}

// reap applies a ReqReap. It deletes a container or TTL znode only if the znode
// is still due, and has not been deleted and recreated since the leader
// examined it (DM-81 to DM-84).
func (s *State) reap(q *Request) Code {
	n := s.nodes.get(q.Path)
	switch {
	case q.Term != s.Term:
		return ErrUnavailable
	case n == nil || Token(n.Czxid) != q.Token:
		return ErrNoNode
	case n.NumChildren() > 0:
		return ErrNotEmpty
	case n.deadline() >= s.Now:
		return ErrBadVersion
	}
	s.deleteExpired(n)
	return 0
}

// deleteExpired deletes an expired znode. Unlike an ordinary deletion, it does
// not lower the counter that DeadlinesSet returns.
func (s *State) deleteExpired(n *Znode) {
	s.deadlinesOf(n).added += int64(n.weight())
	s.delete(n)
}
