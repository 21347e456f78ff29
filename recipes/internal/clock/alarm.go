// SPDX-License-Identifier: Apache-2.0

package clock

import (
	"sync"
	"time"

	"github.com/zk/zk"
)

// alarmRecheck is how often a pending alarm checks the ensemble's time. The
// check is local, and needs neither a read nor a message.
const alarmRecheck = 10 * time.Second

// Alarm is like time.AfterFunc, for deadlines that are measured in the
// ensemble's time. The ensemble's time can jump forward, which a local timer
// would not notice. An alarm therefore calls ring as soon as its duration has
// passed on either the local clock or the ensemble's clock.
type Alarm struct {
	s    *zk.Session
	ring func()

	mu              sync.Mutex  // guards the fields below
	timer           *time.Timer // nil after the alarm has fired or been stopped
	local, ensemble time.Time   // the deadline on each of the two clocks
}

// NewAlarm starts an alarm that calls ring after d.
func NewAlarm(s *zk.Session, d time.Duration, ring func()) *Alarm {
	a := &Alarm{s: s, ring: ring}
	a.Reset(d)
	return a
}

// Reset schedules the alarm to fire after d. It reports whether the alarm was
// still pending.
func (a *Alarm) Reset(d time.Duration) (wasSet bool) {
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

// Stop cancels the alarm. It reports whether the alarm was still pending.
func (a *Alarm) Stop() (wasSet bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	wasSet = a.timer != nil
	if wasSet {
		a.timer.Stop()
	}
	a.timer = nil
	return wasSet
}

func (a *Alarm) check() {
	if a.expire(a.s.Now()) {
		a.ring()
	}
}

// expire reports whether the alarm should fire, given the ensemble's time now.
// If neither deadline has been reached, it schedules the next check.
func (a *Alarm) expire(now time.Time) bool {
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

// AlarmAfter starts an alarm, and returns a channel that is closed when the
// alarm fires after d. It also returns the function that stops the alarm.
func AlarmAfter(s *zk.Session, d time.Duration) (due <-chan struct{}, stop func() bool) {
	rung := make(chan struct{})
	return rung, NewAlarm(s, d, func() { close(rung) }).Stop
}
