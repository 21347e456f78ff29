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
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// heartbeater renews the leases of this member's sessions, with one heartbeat
// for all of them, three times in the shortest timeout. A new session gets a
// heartbeat at once, which leaves out the others.
type heartbeater struct {
	ensemble *ensemble.Ensemble
	replica  *Replica
	clock    *hostclock.Clock
	log      *slog.Logger
	interval time.Duration // between heartbeats, unless a session needs them more often

	clockSet, behind logging.Limit // of the warnings

	wake        chan struct{} // capacity 1: due has changed
	clockJumped atomic.Bool   // a session has seen the wall clock jump since the last heartbeat

	mu  sync.Mutex // guards due
	due dueSessions
}

// dueSessions says which sessions need a heartbeat before the regular one.
type dueSessions struct {
	opened []*Session // since the last heartbeat
	all    bool       // the leader or a clock has changed, or this member has caught up

	// caughtUp is set when this member has applied what a response named. Under load, the
	// next response may have named more by then.
	caughtUp bool
}

// mark changes which sessions are due, and wakes run.
func (hb *heartbeater) mark(change func(*dueSessions)) {
	hb.mu.Lock()
	change(&hb.due)
	hb.mu.Unlock()
	wait.Signal(hb.wake)
}

// add makes a new session due.
func (hb *heartbeater) add(s *Session) {
	hb.mark(func(d *dueSessions) { d.opened = append(d.opened, s) })
}

// renewAll makes all sessions due.
func (hb *heartbeater) renewAll() {
	hb.mark(func(d *dueSessions) { d.all = true })
}

// renewWhenCaughtUp makes all sessions due if this member catches up in time.
func (hb *heartbeater) renewWhenCaughtUp() {
	hb.ensemble.Life.Spawn(func() {
		if hb.ensemble.Leases.AwaitCaughtUp() {
			hb.mark(func(d *dueSessions) { d.all, d.caughtUp = true, true })
		}
	})
}

// renewAfterJump makes all sessions due, because one of them has seen a clock
// jump.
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
	renewed := map[state.SessionID]time.Time{} // external sessions: the touch that the last heartbeat carried
	clockJumped := false                       // until the leader has confirmed all sessions after a jump
	failures := 0
	var next time.Time // when all sessions are due
	for {
		marked := hb.takeDue()
		sessions, all := marked.opened, marked.all || time.Until(next) <= 0
		if all {
			sessions = hb.replica.liveSessions()
			clockJumped = hb.checkClocks(sessions) || clockJumped
			if clockJumped {
				clear(renewed)
			}
		}
		if hb.ensemble.Leases.Withheld() != nil {
			for _, s := range sessions {
				s.withdrawLease()
			}
		}
		lag := hb.ensemble.Leases.Lag(hb.ensemble.Life.Context())
		if lag >= ensemble.MaxLag {
			hb.sendClientsAway(sessions)
		}
		nextExpiry := expireLocal(sessions)
		// A heartbeat whose response is lost still keeps its sessions alive, with the locks
		// that they cannot use. So a suspended one waits until the leader has responded,
		// and this member has caught up. Otherwise it would get new time to lag in.
		deferred, term := false, hb.ensemble.Roles.Role().Term
		revives := failures == 0 && (marked.caughtUp || hb.ensemble.Leases.CaughtUp())
		interval, ids, due := hb.selectDue(sessions, renewed, func(s *Session) bool {
			suspended := s.State() == session.Suspended
			waits := suspended && !revives
			deferred = deferred || waits
			return waits || s.lagsTooFar(lag) || suspended && !s.external && !s.revival.allows(term, s.Timeout)
		})
		if all {
			forgetEnded(renewed, sessions)
		}
		again := time.Now().Add(interval)
		switch {
		case len(due) == 0 && !deferred:
		case hb.send(ids, due, interval):
			failures, clockJumped = 0, clockJumped && (!all || deferred)
			if deferred {
				hb.renewWhenCaughtUp()
			}
		default:
			for _, s := range due {
				delete(renewed, s.ID)
			}
			again = time.Now().Add(min(wait.Backoff(failures), interval))
			failures++
		}
		if all || again.Before(next) {
			next = again
		}
		if !nextExpiry.IsZero() && nextExpiry.Before(next) {
			next = nextExpiry
		}
		if !hb.sleepUntil(next) {
			return
		}
	}
}

// revival limits for how long heartbeats name a suspended session to one leader. They could all
// arrive and get no response, and so keep it alive for ever. The zero value has not begun.
type revival struct {
	term uint64
	ends time.Time
}

// allows has time for three tries that get no response. Others then still get the session's
// locks within three timeouts.
func (r *revival) allows(term uint64, timeout time.Duration) bool {
	if r.ends.IsZero() || r.term != term {
		*r = revival{term, time.Now().Add(timeout * 3 / 4)}
	}
	return time.Now().Before(r.ends)
}

// sendClientsAway lets the clients of a member that is behind move on with their sessions.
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

// checkClocks lets each session look at the clocks, and reports whether the wall
// clock has jumped since the last call.
func (hb *heartbeater) checkClocks(sessions []*Session) (jumped bool) {
	now := hb.clock.Now() // read first, so that each session notices a jump now or in the next round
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

// selectDue sorts the sessions by id and returns those that need a heartbeat
// now, with the shortest interval that any session needs. ids leaves out local
// sessions: this member expires them, so the leader only has to confirm the
// member.
func (hb *heartbeater) selectDue(
	all []*Session, renewed map[state.SessionID]time.Time, skip func(*Session) bool,
) (interval time.Duration, ids []state.SessionID, due []*Session) {
	interval = hb.interval
	slices.SortFunc(all, func(a, b *Session) int { return cmp.Compare(a.ID, b.ID) })
	for _, s := range all {
		if s.ReadOnly {
			continue
		}
		interval = min(interval, s.renewInterval())
		if s.Closing() || skip(s) {
			continue
		}
		if s.external {
			touched := s.lastTouch()
			if touched.Equal(renewed[s.ID]) {
				continue
			}
			renewed[s.ID] = touched
		}
		if !s.isLocal() {
			ids = append(ids, s.ID)
		}
		due = append(due, s)
	}
	return interval, ids, due
}

// forgetEnded removes from renewed what is not in live, which is sorted by id.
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

// send sends one heartbeat that names ids, and renews those of due that the
// leader confirms. It reports false if no leader has answered within timeout.
func (hb *heartbeater) send(ids []state.SessionID, due []*Session, timeout time.Duration) bool {
	sent := time.Now()
	refused, err := hb.ensemble.Leases.Heartbeat(ids, timeout)
	if err != nil {
		return false
	}
	for _, s := range due {
		_, named := slices.BinarySearch(ids, s.ID)
		_, rejected := slices.BinarySearch(refused, s.ID)
		// A session that was upgraded meanwhile is the leader's to renew.
		if named && !rejected || !named && s.isLocal() {
			s.Renew(sent)
			s.revival = revival{}
		}
	}
	return true
}

// sleepUntil returns early if a session becomes due. It reports false once the
// member stops.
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
