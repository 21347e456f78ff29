// SPDX-License-Identifier: Apache-2.0

package state

import (
	"math"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// HasClaim reports whether one of ops is a Claim, which needs FormatClaims.
func HasClaim(ops []Op) bool {
	for i := range ops {
		if ops[i].Kind == Claim {
			return true
		}
	}
	return false
}

// claimLimit returns how many claims a queue may have (DM-133).
func (t *tree) claimLimit(queue string) int64 {
	n := t.nodes.get(zkpath.Join(queue, layout.QueueLimit))
	if n == nil {
		return math.MaxInt64
	}
	first, _, _ := strings.Cut(n.Data(), " ")
	limit, err := strconv.ParseUint(first, 10, 31)
	if err != nil {
		return 0
	}
	return int64(limit)
}

// newWaiterPath returns the path of a queue's next waiter, without its number.
func newWaiterPath(queue string) string {
	return zkpath.Join(queue, layout.QueueWaiters+"/"+layout.WaiterPrefix)
}

// checkClaim chooses the entry to claim, and checks the ordinary operations
// that the claim stands for (DM-131). They need a draft with an overlay.
func (s *State) checkClaim(d *draft, o *Op, sess *Session, st Stamp, zxid Zxid, owned *int64) (step, Code) {
	if d.bounds.BadPath(o.Path) != "" {
		return step{}, ErrBadArguments
	}
	if dir, ok := d.get(zkpath.Join(o.Path, layout.QueueEntries)); ok && !dir.acl.Allows(PermRead, sess.IDs) {
		return step{}, ErrNoAuth
	}
	create := &Op{Kind: Create, Mode: Ephemeral | Parents, Data: o.Data, Null: o.Null, ACL: o.ACL}
	entry, claim := s.chooseEntry(d, o.Path)
	if entry == "" {
		create.Path, create.Mode = newWaiterPath(o.Path), create.Mode|Sequential
		return s.checkCreate(d, create, sess, st, zxid, owned)
	}
	// A child that comes and goes raises the entry's cversion, which counts its deliveries.
	mark := entry + "/claimed"
	ops := []Op{{Kind: Create, Path: mark, Null: true}, {Kind: Delete, Path: mark, Version: AnyVersion}}
	before := make([]step, len(ops))
	for i := range ops {
		var code Code
		if before[i], code = s.check(d, &ops[i], sess, st, zxid, owned); code != 0 {
			return step{}, code
		}
	}
	create.Path = claim
	out, code := s.checkCreate(d, create, sess, st, zxid, owned)
	out.before = before
	return out, code
}

// chooseEntry returns the paths of the next entry and of its claim, or "". The
// entry was free before the transaction, whose earlier operations have neither
// deleted nor claimed it.
func (s *State) chooseEntry(d *draft, queue string) (entry, claim string) {
	claims := zkpath.Join(queue, layout.QueueClaims)
	if dir, _ := d.get(claims); dir.children >= s.claimLimit(queue) {
		return "", ""
	}
	last, ok := d.lastSeen[claims]
	if !ok {
		last = beforePriority(0)
	}
	s.queues[queue].eachDue(last, s.Now, func(e freeEntry) bool {
		last = e
		n := e.node
		path := claims + "/" + zkpath.Base(n.Path())
		now, there := d.get(n.Path())
		if _, claimed := d.get(path); there && now.czxid == n.Czxid && !claimed {
			entry, claim = n.Path(), path
		}
		return entry == ""
	})
	d.lastSeen[claims] = last
	return entry, claim
}

// Claimable returns how many claims of a queue would get an entry at the time
// now, counting up to most. Unless it is 0, next is when another entry is due.
func (t *tree) Claimable(queue string, now int64, most int) (n int, next int64) {
	room := t.claimLimit(queue)
	if dir := t.nodes.get(zkpath.Join(queue, layout.QueueClaims)); dir != nil {
		room -= int64(dir.NumChildren())
	}
	if room = min(room, int64(most)); room <= 0 {
		return 0, 0
	}
	next = t.queues[queue].eachDue(beforePriority(0), now, func(freeEntry) bool {
		n++
		return int64(n) < room
	})
	return n, next
}

// EachWaiter calls fn for the waiters of a queue in order, until it returns
// false.
func (t *tree) EachWaiter(queue string, fn func(path string, owner SessionID) bool) {
	if dir := t.nodes.get(zkpath.Join(queue, layout.QueueWaiters)); dir != nil {
		dir.Numbered(nil, func(n *Znode) bool { return n.kind != nodeEphemeral || fn(n.Path(), n.extra().owner) })
	}
}

// WaitsFor returns the queue of a waiter's path, or "" if no waiter has such a
// path.
func WaitsFor(waiter string) string {
	dir := zkpath.Parent(waiter)
	if _, ok := zkpath.Sequence(waiter); !ok || zkpath.Base(dir) != layout.QueueWaiters {
		return ""
	}
	return zkpath.Parent(dir)
}
