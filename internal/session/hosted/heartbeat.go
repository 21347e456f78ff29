// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/hostclock"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
)

// heartbeater renews the leases of this member's sessions. It sends the leader
// a single heartbeat for all sessions, at an interval of a third of the
// shortest session timeout. A newly opened session also gets an immediate
// heartbeat, which does not include the other sessions.
type heartbeater struct {
	ensemble *ensemble.Ensemble
	replica  *Replica
	clock    *hostclock.Clock
	log      *slog.Logger
	interval time.Duration // time between heartbeats, unless a session needs them more often

	clockSet, behind logging.Limit // rate limits for warnings

	wake        chan struct{} // capacity 1; signals that due has changed
	clockJumped atomic.Bool   // a session has seen the wall clock jump since the last heartbeat

	// These fields are used only by the goroutine that calls run.
	renewed   map[state.SessionID]time.Time // per external session, the last Touch that a heartbeat covered
	unsettled bool                          // not all sessions have been confirmed since a clock jump
	failures  int                           // consecutive heartbeats that got no response

	mu  sync.Mutex // guards due
	due dueSessions
}

// dueSessions records which sessions need a heartbeat now, ahead of the regular
// schedule.
type dueSessions struct {
	opened []*Session // sessions opened since the last heartbeat
	all    bool       // all sessions: the leader or a clock has changed, or this member has caught up

	// caughtUp is set once this member has caught up with the leader, meaning
	// that it has applied the log up to the zxid in a heartbeat response. The
	// heartbeater cannot simply check this again when it plans the next
	// heartbeat. Under load, a later response may have reported a higher zxid
	// by then, and the member would appear to be behind again.
	caughtUp bool
}

// mark calls change to update the set of due sessions, and wakes the run loop.
func (hb *heartbeater) mark(change func(*dueSessions)) {
	hb.mu.Lock()
	change(&hb.due)
	hb.mu.Unlock()
	wait.Signal(hb.wake)
}

// add schedules an immediate heartbeat for a new session.
func (hb *heartbeater) add(s *Session) {
	hb.mark(func(d *dueSessions) { d.opened = append(d.opened, s) })
}

// renewAll schedules an immediate heartbeat for all sessions.
func (hb *heartbeater) renewAll() {
	hb.mark(func(d *dueSessions) { d.all = true })
}

// renewWhenCaughtUp schedules a heartbeat for all sessions as soon as this
// member has caught up with the leader, provided that it does so within
// ensemble.MaxLag. It waits in the background.
func (hb *heartbeater) renewWhenCaughtUp() {
	hb.ensemble.Life.Spawn(func() {
		if hb.ensemble.Leases.AwaitCaughtUp() {
			hb.mark(func(d *dueSessions) { d.all, d.caughtUp = true, true })
		}
	})
}

// renewAfterJump schedules an immediate heartbeat for all sessions, because one
// of them has detected a clock jump.
func (hb *heartbeater) renewAfterJump(jump hostclock.Jump) {
	if jump == hostclock.Set {
		hb.clockJumped.Store(true)
	}
	hb.renewAll()
}

func (hb *heartbeater) takeDue() (due dueSessions) {
	hb.mu.Lock()
	defer hb.mu.Unlock()
	due, hb.due = hb.due, dueSessions{}
	return due
}

// run sends heartbeats until the member stops.
func (hb *heartbeater) run() {
	hb.renewed = map[state.SessionID]time.Time{}
	var next time.Time // time of the next heartbeat for all sessions
	for running := true; running; running = hb.sleepUntil(next) {
		due := hb.takeDue()
		due.all = due.all || time.Until(next) <= 0
		sessions, facts := hb.observe(due)
		nextExpiry := expireLocal(sessions)
		beat := hb.plan(sessions, facts)
		if due.all {
			forgetEnded(hb.renewed, sessions)
		}
		if again := hb.carryOut(beat, due.all); due.all || again.Before(next) {
			next = again
		}
		if !nextExpiry.IsZero() && nextExpiry.Before(next) {
			next = nextExpiry
		}
	}
}

// observe returns the sessions that are due for a heartbeat, and the facts
// about this member that decide whether to renew them. It also withdraws the
// leases that this member must not keep, because it has detected a split brain
// or has fallen too far behind.
func (hb *heartbeater) observe(due dueSessions) ([]*Session, renewalFacts) {
	sessions, leases := due.opened, hb.ensemble.Leases
	if due.all {
		sessions = hb.replica.liveSessions()
		hb.unsettled = hb.checkClocks(sessions) || hb.unsettled
		if hb.unsettled {
			clear(hb.renewed)
		}
	}
	if leases.Withheld() != nil {
		for _, s := range sessions {
			s.withdrawLease()
		}
	}
	lag := leases.Lag(hb.ensemble.Life.Context())
	if lag >= ensemble.MaxLag {
		hb.sendClientsAway(sessions)
	}
	return sessions, renewalFacts{lag: lag, current: hb.failures == 0 && (due.caughtUp || leases.CaughtUp())}
}

// heartbeat is one request to the leader to renew sessions.
type heartbeat struct {
	sessions  []*Session
	ids       []state.SessionID // omits local sessions, for which the leader only confirms this member
	postponed bool              // a session's renewal is postponed until the leader has responded
	interval  time.Duration     // the shortest heartbeat interval that any session needs
}

// plan builds the next heartbeat by choosing which of the sessions to renew. It
// sorts sessions by ID in place.
func (hb *heartbeater) plan(sessions []*Session, facts renewalFacts) heartbeat {
	beat, term := heartbeat{interval: hb.interval}, hb.ensemble.Roles.Role().Term
	slices.SortFunc(sessions, func(a, b *Session) int { return cmp.Compare(a.ID, b.ID) })
	for _, s := range sessions {
		if s.ReadOnly {
			continue
		}
		beat.interval = min(beat.interval, s.renewInterval())
		if s.Closing() {
			continue
		}
		facts.timeout, facts.external = s.Timeout, s.external
		facts.suspended, facts.tried = s.State() == session.Suspended, s.revival.tried(term)
		decision := facts.decide()
		beat.postponed = beat.postponed || decision == postpone
		if decision != renew || s.external && !hb.takeTouch(s) {
			continue
		}
		if facts.suspended && facts.tried == 0 {
			s.revival = revival{term, time.Now()}
		}
		if !s.isLocal() {
			beat.ids = append(beat.ids, s.ID)
		}
		beat.sessions = append(beat.sessions, s)
	}
	return beat
}

// takeTouch reports whether Touch has been called on an external session since
// the last heartbeat, which means that the session's client has been active. It
// remembers the time of the latest Touch, so that each Touch renews the session
// only once.
func (hb *heartbeater) takeTouch(s *Session) bool {
	last := hb.renewed[s.ID]
	hb.renewed[s.ID] = s.lastTouch()
	return !hb.renewed[s.ID].Equal(last)
}

// carryOut sends a heartbeat unless it is empty, and returns the time at which
// the next heartbeat is due.
func (hb *heartbeater) carryOut(beat heartbeat, forAll bool) time.Time {
	next := time.Now().Add(beat.interval)
	switch {
	case len(beat.sessions) == 0 && !beat.postponed:
	case hb.send(beat):
		hb.failures, hb.unsettled = 0, hb.unsettled && (!forAll || beat.postponed)
		if beat.postponed {
			hb.renewWhenCaughtUp()
		}
	default:
		for _, s := range beat.sessions {
			delete(hb.renewed, s.ID)
		}
		next = time.Now().Add(min(wait.Backoff(hb.failures), beat.interval))
		hb.failures++
	}
	return next
}

// sendClientsAway ends the leases of the sessions of this member's external
// clients, so that the clients can move their sessions to another member.
// Read-only sessions are exempt. It is called when this member lags behind the
// leader by ensemble.MaxLag or more.
func (hb *heartbeater) sendClientsAway(sessions []*Session) {
	if len(sessions) == 0 {
		return
	}
	if quiet, ok := hb.behind.Allow(); ok {
		hb.log.Warn("this member is behind: it renews no session and serves no client until it has caught up",
			"more", quiet)
	}
	for _, s := range sessions {
		if s.external && !s.ReadOnly {
			s.withdrawLease()
		}
	}
}

// checkClocks makes each session check for a clock jump, and reports whether
// the wall clock has jumped since the last call.
func (hb *heartbeater) checkClocks(sessions []*Session) (jumped bool) {
	// Read the clock before the sessions do, so that each session notices a
	// jump either in this call or in the next.
	now := hb.clock.Now()
	for _, s := range sessions {
		s.State()
	}
	hb.clock.Mark(now)
	if !hb.clockJumped.Swap(false) {
		return false
	}
	if quiet, ok := hb.clockSet.Allow(); ok {
		hb.log.Warn("the wall clock was set ahead, or this machine was paused: "+
			"asking the leader whether sessions are alive", "more", quiet)
	}
	return true
}

// forgetEnded deletes the entries of renewed whose sessions are not in live.
// live must be sorted by ID.
func forgetEnded(renewed map[state.SessionID]time.Time, live []*Session) {
	if len(renewed) <= len(live) {
		return
	}
	maps.DeleteFunc(renewed, func(id state.SessionID, _ time.Time) bool {
		_, found := slices.BinarySearchFunc(live, id, func(s *Session, id state.SessionID) int {
			return cmp.Compare(s.ID, id)
		})
		return !found
	})
}

// send sends a heartbeat, and extends the leases of the sessions that the
// leader confirms. It returns false if no leader has responded within the
// heartbeat's interval.
func (hb *heartbeater) send(beat heartbeat) bool {
	sent := time.Now()
	refused, err := hb.ensemble.Leases.Heartbeat(beat.ids, beat.interval)
	if err != nil {
		return false
	}
	for _, s := range beat.sessions {
		_, named := slices.BinarySearch(beat.ids, s.ID)
		_, rejected := slices.BinarySearch(refused, s.ID)
		// A heartbeat does not list the IDs of local sessions, but renews them
		// all the same. If such a session was upgraded to a replicated one
		// while the heartbeat was in flight, do not renew it. A replicated
		// session can only be renewed by a heartbeat that lists its ID.
		if named && !rejected || !named && s.isLocal() {
			s.Renew(sent)
			s.revival = revival{}
		}
	}
	return true
}

// sleepUntil sleeps until next, or until a session needs an immediate
// heartbeat. It returns false if the member stops.
func (hb *heartbeater) sleepUntil(next time.Time) bool {
	t := time.NewTimer(max(time.Until(next), 0))
	defer t.Stop()
	select {
	case <-t.C:
	case <-hb.wake:
	case <-hb.ensemble.Life.Context().Done():
		return false
	}
	return true
}
