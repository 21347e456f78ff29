// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"time"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

// reapRound limits how much the leader deletes in one round of deleting expired
// TTL znodes or empty containers. Each znode counts as 1, plus 1 for each KiB
// of its path and data. reap raises the limit while new expiring znodes are
// being written.
//
// Rounds are limited because other writes may have to wait for one round, and
// because a change feed must be able to buffer a whole round.
const reapRound = 4096

// reapWhileLeading deletes expired TTL znodes and empty containers until the
// leadership ends (DM-80).
func (s *Leases) reapWhileLeading(l *leadership) {
	s.node.life.run(func() { s.reapContainers(l) })
	for s.awaitTTLs(l) && wait.Tick(l.ctx, lease.Tick) {
		s.reap(l, state.ExpiringTTL)
	}
}

// awaitTTLs blocks until there may be a TTL znode. It returns false if the
// leadership has ended.
//
// Even if there is no TTL znode, awaitTTLs returns after the next write. This
// saves work on a busy ensemble, because the caller then sleeps for a tick. If
// awaitTTLs kept waiting instead, every single write would wake this goroutine
// to check for TTL znodes.
func (s *Leases) awaitTTLs(l *leadership) bool {
	seen := s.node.zxid()
	return l.await(l.ctx, func(st *state.State) bool { return st.HasTTLs() || st.Zxid != seen }) == nil
}

// reapContainers deletes empty containers once every ReapInterval.
//
// A new leader shortens its first wait by the age of the oldest container that
// is due for deletion. If each leader waited a full interval, and leaders
// changed more often than that, containers would never be deleted.
func (s *Leases) reapContainers(l *leadership) {
	class, interval := state.ExpiringContainers, s.node.cfg.ReapInterval
	pause := interval
	s.node.machine.ReadAny(func(st *state.State) {
		pause -= time.Duration(st.OldestDue(class, l.clock.effectiveNow(st.ClockSteps))) * time.Millisecond
	})
	for wait.Sleep(l.ctx, max(pause, lease.Tick)) {
		s.reap(l, class)
		pause = interval
	}
}

// reap deletes the expired znodes of one class. It works in rounds, and waits
// for each round to be committed before it starts the next.
//
// The limit for each round of deletions is reapRound, plus twice the amount
// that writers have added during the previous round. Because the limit grows
// with the writes, writers cannot create expiring znodes faster than the leader
// can delete them, no matter how many members they use (DM-83).
func (s *Leases) reap(l *leadership, class state.Expiring) {
	began := time.Now()
	defer s.stats.reapingSince[class].CompareAndSwap(&began, nil)
	var set int64
	s.node.machine.ReadAny(func(st *state.State) { set = st.DeadlinesSet(class) })
	for more := true; more && l.ctx.Err() == nil; {
		var round []state.Request
		s.node.machine.ReadAny(func(st *state.State) {
			arrived := max(st.DeadlinesSet(class)-set, 0)
			set = st.DeadlinesSet(class)
			round, more = st.Reaps(class, reapRound+2*int(arrived), l.clock.effectiveNow(st.ClockSteps))
		})
		if len(round) == 0 {
			return
		}
		s.stats.reapingSince[class].Store(&began)
		if !s.commitReaps(l, class, round) {
			more = wait.Sleep(l.ctx, lease.Tick)
		}
	}
}

// commitReaps proposes the requests of one round, waits for them, and reports
// whether they were applied.
func (s *Leases) commitReaps(l *leadership, class state.Expiring, round []state.Request) bool {
	var last *Call
	for i := range round {
		round[i].Term = l.term
		last = s.reapCall(class, &round[i])
		if s.writes.Enqueue(l.ctx, last, true) != nil {
			return false
		}
	}
	select {
	case <-last.Done:
		return last.Err == nil
	case <-l.ctx.Done():
		return false
	}
}

// reapCall returns a Call for q. When the call succeeds, it updates the
// statistics and reports the deleted znodes to Hooks.Swept.
func (s *Leases) reapCall(class state.Expiring, q *state.Request) *Call {
	c := NewCall(state.AppendRequest(nil, q))
	c.After = func(out state.Outcome, err error) {
		if err != nil || out.Code != 0 {
			return
		}
		gone := c.Gone
		if q.Kind == state.ReqReap {
			gone = []string{q.Path}
		}
		if class == state.ExpiringTTL {
			s.stats.Reaped.Add(int64(len(gone)))
		}
		s.node.cfg.Hooks.Swept(q, gone, out)
	}
	return c
}

// ExpiryLag returns how long the leader has been deleting expired znodes
// without clearing the backlog. It is 0 on other members.
func (c *Counters) ExpiryLag() (lag time.Duration) {
	for class := range c.reapingSince {
		if since := c.reapingSince[class].Load(); since != nil {
			lag = max(lag, time.Since(*since))
		}
	}
	return lag
}
