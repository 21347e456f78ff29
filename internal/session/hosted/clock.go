// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"sync"
	"time"
)

// clock estimates the ensemble's time from two sources: the timestamps of the
// entries that the member applies, and the time that the leader reports when it
// polls the member. The second source does not lag by the time that an entry
// takes to be applied.
//
// A timestamp that a member replays after a restart can be days old. The
// present time is therefore unknown until the leader has reported it, or the
// member has applied one of its own writes.
//
// The estimate never goes backwards, although both sources can. After an
// outage, the leader's next poll may report no time, and the next log entry may
// carry a timestamp from before the outage.
type clock struct {
	mu      sync.Mutex // guards the fields below; taken after the Replica's lock
	stamped reading    // of the last entry or snapshot
	heard   reading    // of the leader's last poll
	floor   int64      // the highest estimate so far
	known   bool
}

// reading pairs a reading of the ensemble's time, in milliseconds, with the
// local time at which this member learned it. now is 0 if there is no reading.
type reading struct {
	now int64
	at  time.Time
}

// continued extrapolates the ensemble's time from r to the present, using the
// local monotonic clock. It returns 0 if there is no reading.
func (r reading) continued() int64 {
	if r.now == 0 {
		return 0
	}
	return r.now + time.Since(r.at).Milliseconds()
}

// replace replaces the reading of one source. It first raises the floor, so
// that the time that has passed since the old reading is not lost. The caller
// holds c.mu.
func (c *clock) replace(source *reading, next reading) {
	c.floor = max(c.floor, source.continued())
	*source = next
}

// stamp records the timestamp that the state got at the local time at.
func (c *clock) stamp(now int64, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replace(&c.stamped, reading{now, at})
}

// confirm records that the last timestamp was issued after the member started.
func (c *clock) confirm() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known = true
}

// HeardTime implements ensemble.Machine.
func (r *Replica) HeardTime(now int64) {
	c := &r.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replace(&c.heard, reading{now, time.Now()})
	c.known = c.known || now != 0
}

// ContinuedStamp implements ensemble.Machine.
func (r *Replica) ContinuedStamp() (now int64, ok bool) {
	c := &r.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stamped.continued(), c.stamped.now != 0
}

// Time returns the ensemble's present time, if the member knows it. Once the
// time is known, it stays known and never goes backwards.
func (r *Replica) Time() (now time.Time, known bool) {
	c := &r.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.known {
		return time.Time{}, false
	}
	c.floor = max(c.floor, c.stamped.continued(), c.heard.continued())
	return time.UnixMilli(c.floor), true
}

// now returns the time that sessions report. Until the ensemble's time is
// known, the member's wall clock stands in for it. That clock may be wrong, so
// it must not raise the floor of the Replica's clock.
func (m *Manager) now() time.Time {
	if now, known := m.Replica.Time(); known {
		return now
	}
	return time.UnixMilli(m.cfg.Now().UnixMilli())
}
