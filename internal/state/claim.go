// SPDX-License-Identifier: Apache-2.0

package state

import (
	"math"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// HasClaim reports whether one of ops claims jobs, which needs FormatClaims.
func HasClaim(ops []Op) bool {
	for i := range ops {
		if ops[i].Kind.Claims() {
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

// roomForClaims returns how many more claims a queue may have. It may be negative.
func (t *tree) roomForClaims(queue string) int64 {
	room := t.claimLimit(queue)
	if dir := t.nodes.get(zkpath.Join(queue, layout.QueueClaims)); dir != nil {
		room -= int64(dir.NumChildren())
	}
	return room
}

// newWaiterPath returns the path of a queue's next waiter, without its number.
func newWaiterPath(queue string) string {
	return zkpath.Join(queue, layout.QueueWaiters+"/"+layout.WaiterPrefix)
}

// search is what the claims of one transaction share for a queue.
type search struct {
	entries, claims string // the directories
	limit           int64

	// last is the entry at which the last claim has stopped. Those before it are
	// deleted or claimed, so the next claim need not look at them.
	last freeEntry
}

// searchOf begins or resumes the search in a queue. It is nil for a bad path.
func (d *draft) searchOf(queue string) *search {
	q := d.searches[queue]
	if q == nil && d.bounds.BadPath(queue) == "" {
		q = &search{
			entries: zkpath.Join(queue, layout.QueueEntries), claims: zkpath.Join(queue, layout.QueueClaims),
			limit: d.tree.claimLimit(queue), last: beforePriority(0),
		}
		d.searches[queue] = q
	}
	return q
}

// rewindSearch precedes the deletion of a znode. If that is a claim which this
// transaction has made, its entry can be chosen again.
func (d *draft) rewindSearch(deleted string) {
	if len(d.searches) == 0 || !d.overlay[deleted].exists {
		return
	}
	dir := zkpath.Parent(deleted)
	if q := d.searches[zkpath.Parent(dir)]; q != nil && q.claims == dir {
		q.last = beforePriority(0)
	}
}

// checkClaim chooses the entry to claim, and checks the ordinary operations
// that the claim stands for (DM-131). They need a draft with an overlay.
func (s *State) checkClaim(d *draft, o *Op, sess *Session, st Stamp, zxid Zxid, owned *int64) (step, Code) {
	q := d.searchOf(o.Path)
	if q == nil {
		return step{}, ErrBadArguments
	}
	if dir, ok := d.get(q.entries); ok && !dir.acl.Allows(PermRead, sess.IDs) {
		return step{}, ErrNoAuth
	}
	if o.Kind == ClaimRun {
		return step{op: o, path: q.claims}, s.checkRun(o, sess)
	}
	create := ticketOf(o)
	entry, claim := s.chooseEntry(d, o.Path, q)
	mark := ""
	if entry == "" {
		create.Path, create.Mode = newWaiterPath(o.Path), create.Mode|Sequential
	} else {
		create.Path, mark = claim, entry+"/claimed"
		if code := s.checkMark(d, entry, mark, sess, st); code != 0 {
			return step{}, code
		}
	}
	out, code := s.checkCreate(d, &create, sess, st, zxid, owned)
	out.op, out.mark = o, mark
	return out, code
}

// ticketOf returns the create that a claim stands for, without its path.
func ticketOf(o *Op) Op {
	return Op{Kind: Create, Mode: Ephemeral | Parents, Data: o.Data, Null: o.Null, ACL: o.ACL}
}

// chooseEntry returns the paths of the next entry and of its claim, or "". The
// entry was free before the transaction, whose earlier operations have neither
// deleted nor claimed it.
func (s *State) chooseEntry(d *draft, queue string, q *search) (entry, claim string) {
	if dir, _ := d.get(q.claims); dir.children >= q.limit {
		return "", ""
	}
	s.queues[queue].eachDue(q.last, s.Now, func(e freeEntry) bool {
		q.last = e
		if now, changed := d.overlay[e.node.Path()]; changed && (!now.exists || now.czxid != e.node.Czxid) {
			return true
		}
		path := q.claims + e.node.Path()[len(q.entries):]
		if d.overlay[path].exists { // it had no claim before the transaction
			return true
		}
		entry, claim = e.node.Path(), path
		return false
	})
	return entry, claim
}

// checkMark checks the create and the delete of an entry's child mark. They
// raise the entry's cversion, which counts its deliveries. The errors are those
// of checkCreate and checkDelete, in their order.
func (s *State) checkMark(d *draft, entry, mark string, sess *Session, st Stamp) Code {
	n, _ := d.get(entry)
	exists := false
	if n.children > 0 {
		_, exists = d.get(mark)
	}
	switch {
	case !d.bounds.plausiblePath(mark):
		return ErrBadArguments
	case !n.acl.Allows(PermCreate, sess.IDs):
		return ErrNoAuth
	case d.bounds.BadPath(mark) != "":
		return ErrBadArguments
	case exists:
		return ErrNodeExists
	case n.kind == nodeEphemeral:
		return ErrNoChildrenForEphemerals
	case st.Quota && s.exceeds(mark, 1, 0):
		return ErrQuotaExceeded
	case !n.acl.Allows(PermDelete, sess.IDs):
		return ErrNoAuth
	}
	n.creates++
	d.put(entry, n)
	return 0
}

// countDelivery has all the effects of creating and deleting mark, without
// putting it into the tree. It has the entry's ACL, because its path names the job.
func (s *State) countDelivery(mark string) {
	entry := s.nodes.get(zkpath.Parent(mark))
	s.update(entry, func() {
		entry.ownExtra().creates++
		entry.childrenChanged(s.Zxid)
	})
	s.account(mark, 1, 0) // the mark counts for a moment, and may exceed a soft quota
	s.account(mark, -1, 0)
	acl := entry.ACL()
	children := Change{Kind: Children, Path: entry.Path(), ACL: acl}
	s.Changes = append(s.Changes, Change{Kind: Created, Path: mark, ACL: acl}, children,
		Change{Kind: Deleted, Path: mark, ACL: acl}, children)
	if s.Journal.On {
		n := &Znode{Content{text: mark, Czxid: s.Zxid, Mzxid: s.Zxid, ctime: s.Now, mtime: s.Now, Null: true}}
		if acl != nil {
			n.more = &acl.alone
		}
		s.record(Created, n, acl)
		s.record(Deleted, n, acl)
	}
}

// Claimable returns how many claims of a queue would get an entry at the time
// now, counting up to most. Unless it is 0, next is when another entry is due.
func (t *tree) Claimable(queue string, now int64, most int) (n int, next int64) {
	room := min(t.roomForClaims(queue), int64(most))
	if room <= 0 {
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
