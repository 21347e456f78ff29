// SPDX-License-Identifier: Apache-2.0

package state

// The owner of a session assumes that it holds the session's locks until its
// lease runs out, even if it is cut off from the ensemble. Therefore, what a
// session holds may pass to others only after the owner has confirmed that it
// has given up the lease, or after the leader has waited for the lease to run
// out (D28).
//
// This file tracks the leases that an owner may still rely on although the
// session is no longer its own. That happens in two cases:
//
//   - A restore ends all sessions at the same moment. Their leases are then
//     called lapsing, and no new session can be opened until the last of them
//     has ended.
//   - An attach takes a session away from an owner that may not have noticed
//     yet. Until that former owner has noticed, closing the session only marks
//     it as killed, and does not delete its ephemerals.

// Holder says what kind of program relies on the lease of a session.
type Holder uint8

const (
	holderUnknown Holder = iota // not recorded by an earlier format, or the owner has released the lease
	HolderMember                // the program that embeds the session's member
	HolderClient                // a listener's client, which itself moves the session between members
	holderClosed                // the owner is done; only a former owner's lease may still run
)

// severalFormer is the value of Session.Former if more than one former owner
// has yet to give up its lease. No request carries this zxid, so those owners
// cannot release their leases, and the leader waits for the leases to run out.
const severalFormer Zxid = -1

func newSessionSet() *sorted[*Session] {
	return newSorted(func(a, b *Session) bool { return a.ID < b.ID }, newFreeList[*Session](smallFreeList))
}

// WaitsOutLeases reports whether the state's format tracks leases, so that the
// state itself holds back new sessions after a restore until the old leases
// have ended.
func (s *State) WaitsOutLeases() bool { return s.Format >= formatLeases }

// Lapsing returns the number of sessions that a restore or a recovery has
// ended, but whose owners may still rely on their leases.
func (s *State) Lapsing() int { return btreeOf(s.lapsing).Len() }

// EachLease calls fn for each session whose timeout the leader must monitor,
// until fn returns false. These are the live sessions, followed by the ended
// sessions whose leases may still be running (see Lapsing).
func (s *State) EachLease(fn func(*Session) bool) {
	more := true
	btreeOf(s.sessions).Ascend(func(sess *Session) bool {
		more = fn(sess)
		return more
	})
	if more {
		btreeOf(s.lapsing).Ascend(fn)
	}
}

// LongestLease returns the longest session timeout, in milliseconds, among the
// leases that an owner may still rely on. stopped is the ID of a member whose
// program is known to have exited, or "". Leases that only that program relied
// on are ignored.
func (s *State) LongestLease(stopped string) (millis int64) {
	s.EachLease(func(sess *Session) bool {
		if stopped == "" || sess.Member != stopped || sess.Holder != HolderMember || sess.Former != 0 {
			millis = max(millis, sess.Timeout)
		}
		return true
	})
	return millis
}

// HasLease reports whether the session is live, or has ended but has a lease
// that may still be running (see Lapsing).
func (s *State) HasLease(id SessionID) bool {
	sess, _ := s.leaseOf(id)
	return sess != nil
}

func (s *State) leaseOf(id SessionID) (sess *Session, lapsing bool) {
	if sess := s.Session(id); sess != nil {
		return sess, false
	}
	return btreeOf(s.lapsing).Get(&Session{ID: id})
}

// AwaitsRelease reports whether it is worth sending a ReqRelease, with which an
// owner gives up its lease on a session. The request is worth sending if
// someone might otherwise have to wait for the lease to run out. attachZxid
// identifies the owner that would send the request, by the zxid at which it
// opened or attached the session.
func (s *State) AwaitsRelease(id SessionID, attachZxid Zxid) bool {
	sess, lapsing := s.leaseOf(id)
	return sess != nil &&
		(sess.wasOwnedBy(attachZxid) || attachZxid == sess.AttachZxid && (lapsing || sess.Holder == HolderMember))
}

func (sess *Session) wasOwnedBy(attachZxid Zxid) bool {
	return sess.Former > 0 && attachZxid == sess.Former
}

// inheritLease updates the record of a session that is being attached, so that
// the session does not end while its former owner may still rely on the lease.
// former is the record before the attach.
//
// No such wait is needed for a former owner on the same member, because that
// member ends the old ownership as it applies the attach.
func (sess *Session) inheritLease(former *Session, holder Holder) {
	sess.Holder, sess.Timeout = holder, max(sess.Timeout, former.Timeout)
	switch {
	case former.Holder != HolderMember || former.Member == sess.Member:
	case former.Former == 0:
		sess.Former = former.AttachZxid
	default:
		sess.Former = severalFormer
	}
}

// release records that an owner of a session no longer relies on its lease, and
// ends the session if it was closed and no other owner remains. It handles a
// ReqRelease, and also a ReqClose that cannot end the session immediately.
func (s *State) release(q *Request, from string) Code {
	sess, lapsing := s.leaseOf(q.Session)
	if sess == nil {
		return ErrSessionExpired
	}
	changed := *sess
	switch {
	case sess.wasOwnedBy(q.AttachZxid):
		changed.Former = 0
	case !sess.acceptsRequest(q, from):
		return ErrSessionMoved
	case lapsing || q.Kind == ReqClose:
		changed.Holder, changed.Killed = holderClosed, true
	case sess.Holder == HolderMember:
		changed.Holder = holderUnknown
	}
	switch over := changed.Holder == holderClosed && changed.Former == 0; {
	case over && lapsing:
		btreeOf(s.lapsing).Delete(sess)
	case over:
		s.close(sess)
	case lapsing:
		btreeOf(s.lapsing).ReplaceOrInsert(&changed)
	default:
		btreeOf(s.sessions).ReplaceOrInsert(&changed)
	}
	return 0
}

// applyToEnded handles a request for a session that no longer exists, and
// always returns ErrSessionExpired. If the session's lease may still be running
// after a restore or a recovery, a ReqExpire or a ReqClose also ends that
// lease.
func (s *State) applyToEnded(q *Request, from string) Code {
	switch sess, lapsing := s.leaseOf(q.Session); {
	case !lapsing:
	case q.Kind == ReqClose:
		s.release(q, from)
	case q.Kind == ReqExpire && q.Term == s.Term && sess.acceptsRequest(q, from):
		btreeOf(s.lapsing).Delete(sess)
	}
	return ErrSessionExpired
}

// lapseAll returns the new value of State.lapsing for a restore or a recovery
// that ends all sessions: a minimal record for each lease that an owner may
// still rely on.
func (s *State) lapseAll() *sorted[*Session] {
	lapsing := newSessionSet()
	if s.WaitsOutLeases() {
		s.EachLease(func(sess *Session) bool {
			btreeOf(lapsing).ReplaceOrInsert(&Session{
				ID: sess.ID, Timeout: sess.Timeout, AttachZxid: sess.AttachZxid, Member: sess.Member,
				Holder: sess.Holder, Former: sess.Former,
			})
			return true
		})
	}
	return lapsing
}
