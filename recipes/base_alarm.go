// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"sync"
	"time"

	"github.com/zk/zk"
)

// alarmRecheck is how often an alarm looks at the ensemble's time. That takes
// no read and no message.
const alarmRecheck = 10 * time.Second

// alarm is a time.AfterFunc for a wait that goes by the ensemble's time. That
// time can step forward, which a local timer does not notice. So an alarm rings
// once its duration has passed by either clock.
type alarm struct {
	s    *zk.Session
	ring func()

	mu              sync.Mutex  // guards the fields below
	timer           *time.Timer // nil once it has rung or was stopped
	local, ensemble time.Time   // when it is due by each clock
}

func newAlarm(s *zk.Session, d time.Duration, ring func()) *alarm {
	a := &alarm{s: s, ring: ring}
	a.reset(d)
	return a
}

// reset makes the alarm ring after d, and reports whether it was still set.
func (a *alarm) reset(d time.Duration) (wasSet bool) {
	now := a.s.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	wasSet = a.timer != nil
	if wasSet {
		a.timer.Stop()
	}
	a.local, a.ensemble = time.Now().Add(d), now.Add(d)
	a.timer = time.AfterFunc(min(d, alarmRecheck), a.check)
	return wasSet
}

// stop keeps the alarm from ringing, and reports whether it was still set.
func (a *alarm) stop() (wasSet bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	wasSet = a.timer != nil
	if wasSet {
		a.timer.Stop()
	}
	a.timer = nil
	return wasSet
}

func (a *alarm) check() {
	if a.expire(a.s.Now()) {
		a.ring()
	}
}

// expire reports whether the alarm is to ring now. If it is too early, it sets
// the timer for the next check.
func (a *alarm) expire(now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer == nil {
		return false
	}
	if left := min(time.Until(a.local), a.ensemble.Sub(now)); left > 0 {
		a.timer.Reset(min(left, alarmRecheck))
		return false
	}
	a.timer = nil
	return true
}

// alarmAfter returns a channel that an alarm closes after d.
func alarmAfter(s *zk.Session, d time.Duration) (due <-chan struct{}, stop func() bool) {
	rung := make(chan struct{})
	return rung, newAlarm(s, d, func() { close(rung) }).stop
}
