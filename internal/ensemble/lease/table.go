// SPDX-License-Identifier: Apache-2.0

package lease

import (
	"maps"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
)

const (
	// Tick is how often the leader looks for expired sessions. A session
	// therefore expires up to one Tick after its timeout has passed (SS-7).
	Tick = 250 * time.Millisecond

	// MaxExpiries limits how many requests one call of Expired returns, so that
	// a mass expiry is spread over many log entries.
	MaxExpiries = 2048

	// retryAfter is how long the leader waits for a proposed expiry to be
	// applied before it proposes the expiry again.
	retryAfter = 4 * Tick
)

// Table holds the sessions' deadlines for the duration of one leadership. It is
// safe for concurrent use. A caller that passes a State to a method must hold
// the state's read lock.
type Table struct {
	mu        sync.Mutex
	deadlines map[state.SessionID]deadline
	expiring  map[state.SessionID]bool // the sessions whose expiry the leader has proposed
}

// deadline is the time at which a session expires. It is valid for only one
// owner of the session: the field attached holds the zxid at which that owner
// opened or attached the session. If a new owner has attached the session since
// then, the new owner's lease began later, and needs a new deadline.
type deadline struct {
	at       time.Time
	attached state.Zxid
}

// NewTable returns a table in which every session will get a full timeout.
func NewTable() *Table {
	return &Table{deadlines: map[state.SessionID]deadline{}, expiring: map[state.SessionID]bool{}}
}

// Restart returns a new table for a leadership that starts again in the same
// term. The new table has no deadlines, but it remembers which expiries have
// been proposed, because those requests may still be applied.
func (t *Table) Restart() *Table {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := NewTable()
	maps.Copy(next.expiring, t.expiring)
	return next
}

// Grant gives a full timeout to each session that has no deadline yet, and
// removes the sessions whose leases have ended from the table.
func (t *Table) Grant(st *state.State, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	st.EachLease(func(s *state.Session) bool {
		t.deadlineLocked(s, now)
		return true
	})
	if len(t.deadlines) > st.Size().Sessions+st.Lapsing() {
		for id := range t.deadlines {
			if !st.HasLease(id) {
				delete(t.deadlines, id)
				delete(t.expiring, id)
			}
		}
	}
}

// deadlineLocked returns the deadline of s. If s has been opened or attached
// since the table last saw it, s gets a full timeout from now. The leader may
// already have proposed to expire s before it was attached again. The state
// will ignore that proposal, so the table forgets it.
func (t *Table) deadlineLocked(s *state.Session, now time.Time) deadline {
	d, ok := t.deadlines[s.ID]
	if !ok || d.attached != s.AttachZxid {
		if ok {
			delete(t.expiring, s.ID)
		}
		d = deadline{now.Add(timeoutOf(s)), s.AttachZxid}
		t.deadlines[s.ID] = d
	}
	return d
}

func timeoutOf(s *state.Session) time.Duration { return time.Duration(s.Timeout) * time.Millisecond }

// Renew extends the deadlines of the given sessions after a heartbeat that
// arrived at the time received. It returns the sessions that cannot be renewed,
// because they are unknown, have been killed, or are already being expired.
func (t *Table) Renew(st *state.State, ids []state.SessionID, received time.Time) (rejected []state.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		s := st.Session(id)
		if s == nil {
			rejected = append(rejected, id)
			continue
		}
		d := t.deadlineLocked(s, received)
		if s.Killed || t.expiring[id] {
			rejected = append(rejected, id)
		} else if at := received.Add(timeoutOf(s)); at.After(d.at) {
			t.deadlines[id] = deadline{at, s.AttachZxid}
		}
	}
	return rejected
}

// ExtendAfterStall extends the deadlines if the leader's process has stalled,
// which shows as a late tick. last and now are the times of the previous and
// the current tick. During the stall, the leader has received no heartbeats,
// and the members that sent them have given up on those calls. Without the
// extension, live sessions could therefore expire.
//
// A session's deadline is extended only if the stall was longer than the margin
// of its lease. These rules then apply:
//
//   - The deadline is postponed by the duration of the stall.
//   - The deadline is postponed further if the session would otherwise expire
//     before its next heartbeat can arrive. That takes a third of the session's
//     timeout, plus the lease's margin for network delays.
//   - Despite the first two rules, the new deadline is at most one session
//     timeout from now, as it would be after a heartbeat.
func (t *Table) ExtendAfterStall(st *state.State, last, now time.Time, marginOf func(time.Duration) time.Duration) {
	gap := now.Sub(last)
	if gap <= Tick {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	st.EachLease(func(s *state.Session) bool {
		d, timeout := t.deadlineLocked(s, now), timeoutOf(s)
		margin := marginOf(timeout)
		if gap-Tick <= margin {
			return true
		}
		left := d.at.Sub(now)
		if extended := min(max(left+gap, timeout/3+margin), timeout); extended > left {
			t.deadlines[s.ID] = deadline{now.Add(extended), d.attached}
		}
		return true
	})
}

// Expired returns requests that expire the sessions whose deadlines have
// passed, at most MaxExpiries of them. From then on, Renew rejects those
// sessions.
func (t *Table) Expired(st *state.State, now time.Time, term uint64) (requests []state.Request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	st.EachLease(func(s *state.Session) bool {
		if now.After(t.deadlineLocked(s, now).at) {
			t.expiring[s.ID] = true
			t.deadlines[s.ID] = deadline{now.Add(retryAfter), s.AttachZxid}
			requests = append(requests, state.Request{
				Kind: state.ReqExpire, Session: s.ID, AttachZxid: s.AttachZxid, Term: term,
			})
		}
		return len(requests) < MaxExpiries
	})
	return requests
}
