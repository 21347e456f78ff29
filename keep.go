// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/ensemble"
)

// keeper keeps this member's sessions alive: one heartbeat for all of them, thrice in the shortest timeout. New sessions have one at
// once, which costs nothing for the others.
type keeper struct {
	wake chan struct{} // capacity 1: the fields below have changed

	mu     sync.Mutex // guards the fields below
	opened []*handle  // since the last heartbeat
	all    bool       // the leader or a clock has changed: all sessions are due now
}

// add makes a new session due.
func (k *keeper) add(l *handle) {
	k.mu.Lock()
	k.opened = append(k.opened, l)
	k.mu.Unlock()
	ensemble.Signal(k.wake)
}

// hurry makes all sessions due.
func (k *keeper) hurry() {
	k.mu.Lock()
	k.all = true
	k.mu.Unlock()
	ensemble.Signal(k.wake)
}

func (k *keeper) take() (opened []*handle, all bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	opened, all = k.opened, k.all
	k.opened, k.all = nil, false
	return opened, all
}

// keep is the keeper's goroutine.
func (m *Member) keep() {
	vouched := map[SessionID]time.Time{} // external sessions: the touch that the last heartbeat carried
	doubt := false                       // the clock was set, or the host was paused: the leader is asked about all sessions
	failures := 0
	var next time.Time // when all sessions are due
	for {
		sessions, all := m.keeper.take()
		if all = all || time.Until(next) <= 0; all {
			sessions = m.fsm.sessions()
			now := m.clock.instant() // read first: a jump of the clock is noticed by all of them now, or the next time
			for _, l := range sessions {
				l.current()
			}
			m.clock.look(now)
			if m.clock.doubt.Swap(false) {
				doubt = true
				if quiet, ok := m.set.Tell(); ok {
					m.log.Warn("the wall clock was set ahead, or this machine was paused: asking the leader whether sessions are alive", "more", quiet)
				}
			}
			if doubt {
				clear(vouched)
			}
		}
		silent := m.expireLocal(sessions)
		interval, ids, lives := m.due(sessions, vouched)
		if all && len(vouched) > len(sessions) {
			maps.DeleteFunc(vouched, func(id SessionID, _ time.Time) bool {
				_, found := slices.BinarySearchFunc(sessions, id, func(l *handle, id SessionID) int { return cmp.Compare(l.id, id) })
				return !found
			})
		}
		sent := time.Now()
		again := sent.Add(interval)
		if len(lives) > 0 {
			refused, err := m.ensemble.Heartbeat(ids, interval)
			if err == nil {
				failures, doubt = 0, doubt && !all
				for _, l := range lives {
					_, asked := slices.BinarySearch(ids, l.id)
					_, no := slices.BinarySearch(refused, l.id)
					if asked && !no || !asked && l.scope.Load() == scopeMember { // not if the leader may count its time by now
						l.renew(sent)
					}
				}
			} else {
				for _, l := range lives {
					delete(vouched, l.id)
				}
				again = time.Now().Add(min(ensemble.Backoff(failures), interval))
				failures++
			}
		}
		if all || again.Before(next) {
			next = again
		}
		if !silent.IsZero() && silent.Before(next) {
			next = silent
		}
		t := time.NewTimer(max(time.Until(next), 0))
		select {
		case <-t.C:
		case <-m.keeper.wake:
			t.Stop()
		case <-m.ensemble.Life().Done():
			t.Stop()
			return
		}
	}
}

// due sorts the sessions by id, picks those that need a heartbeat now, and tells how soon they need the next: as the one asks that needs it
// most. Of local ones the leader is told nothing: that it confirms this member is enough, since they are this member's to expire.
func (m *Member) due(all []*handle, vouched map[SessionID]time.Time) (interval time.Duration, ids []SessionID, lives []*handle) {
	interval = m.cfg.SessionTimeout / 3
	slices.SortFunc(all, func(a, b *handle) int { return cmp.Compare(a.id, b.id) })
	for _, l := range all {
		if l.readOnly {
			continue
		}
		interval = min(interval, l.every())
		if l.closing.Load() {
			continue
		}
		if l.external {
			l.mu.Lock()
			touched := l.touched
			l.mu.Unlock()
			if touched.Equal(vouched[l.id]) {
				continue
			}
			vouched[l.id] = touched
		}
		if l.scope.Load() != scopeMember {
			ids = append(ids, l.id)
		}
		lives = append(lives, l)
	}
	return interval, ids, lives
}

// every is how often to vouch for the session: thrice in its timeout. A client that has nothing to ask says so as often, and
// its word waits for the next heartbeat; where the margin is a large part of a short timeout both together would outlast
// the lease.
func (l *handle) every() time.Duration {
	third := l.timeout / 3
	if l.external {
		return max(min(third, (2*third-l.margin)*3/4), third/4)
	}
	return third
}
