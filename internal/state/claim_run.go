// SPDX-License-Identifier: Apache-2.0

package state

import (
	"strings"

	"github.com/zk/zk/internal/zkpath"
)

// A run claims many jobs of a queue (DM-138). It is the last operation of its
// transaction, and ends early instead of failing. So it needs no draft: it chooses
// from the tree as the other operations have left it.

const (
	// MaxRunJobs bounds the claims of a run, because it holds the tree's lock.
	MaxRunJobs = 1000

	// MaxRunNames bounds the bytes of the names in a run's result, which a
	// session's record may have to keep.
	MaxRunNames = 64 << 10
)

// HasRun reports whether one of ops is a ClaimRun, which needs FormatRuns.
func HasRun(ops []Op) bool {
	for i := range ops {
		if ops[i].Kind == ClaimRun {
			return true
		}
	}
	return false
}

// checkRun checks what does not depend on the jobs.
func (s *State) checkRun(o *Op, sess *Session) (code Code) {
	switch {
	case o.Jobs < 1 || o.Jobs > MaxRunJobs || o.N < 0 || len(o.Data) > maxTicketBytes || Reserved(o.Path):
		return ErrBadArguments
	case sess.ID == 0:
		return ErrEphemeralOnLocalSession
	case o.ACL != nil:
		_, code = FixACL(o.ACL, sess.IDs, s.Format)
	}
	return code
}

// performRun claims the jobs of a run. It returns the directory of the claims,
// followed by a slash and a name for each.
func (s *State) performRun(run *step, sess *Session) string {
	entries := s.chooseRun(run.op, sess)
	names := append(make([]string, 0, 1+len(entries)), run.path)
	create, d := ticketOf(run.op), draft{tree: s.tree}
	for _, entry := range entries {
		name := zkpath.Base(entry.Path())
		create.Path = zkpath.Join(run.path, name)
		// The empty stamp enforces no quota, in which such claims need no room (DM-137).
		claim, code := s.checkCreate(&d, &create, sess, Stamp{}, s.Zxid, new(int64))
		if code != 0 {
			break
		}
		claim.op = &create
		s.perform(&claim, sess, new(Result))
		s.advance(entry, entry.extra().creates+1) // This counts the delivery, without the events of a mark.
		names = append(names, name)
	}
	return strings.Join(names, "/")
}

// chooseRun returns the entries that a run may claim, in order.
func (s *State) chooseRun(o *Op, sess *Session) (entries []*Znode) {
	room, bytes, names := min(s.roomForClaims(o.Path), int64(o.Jobs)), o.N, MaxRunNames
	if sess.limit > 0 { // The jobs may need ephemerals, as may the session's other users.
		room = min(room, sess.limit-sess.limit/4-s.OwnedBy(sess.ID))
	}
	s.queues[o.Path].eachDue(beforePriority(0), s.Now, func(e freeEntry) bool {
		room--
		bytes -= int64(len(e.node.Data()))
		names -= len("/") + len(zkpath.Base(e.node.Path()))
		full := room < 0 || names < 0 || bytes < 0 && len(entries) > 0
		if full || hadAttempt(e.node) || !mayCount(e.node, sess) {
			return false
		}
		entries = append(entries, e.node)
		return true
	})
	return entries
}

// mayCount reports whether a run may count a delivery of an entry. It leaves an
// unusual one to a single claim, which reports what is wrong.
func mayCount(entry *Znode, sess *Session) bool {
	return entry.kind != nodeEphemeral && entry.NumChildren() == 0 &&
		entry.ACL().Allows(PermCreate, sess.IDs) && entry.ACL().Allows(PermDelete, sess.IDs)
}

// hadAttempt reports whether an entry has more deliveries than refunds.
func hadAttempt(entry *Znode) bool {
	st := entry.Stat()
	return int32(uint32(st.Cversion)/2) > st.Version
}
