// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
)

// clock produces the timestamps that the leader adds to log entries (D19). The
// logic is in [timeline], to which clock adds a lock and a monotonic time
// source.
//
// Invariant: timestamps never decrease.
type clock struct {
	began time.Time

	mu   sync.Mutex
	line timeline
}

// newClock returns a clock whose origin is aligned with a whole millisecond of
// the wall clock. Otherwise the timestamps could advance to the next
// millisecond before the wall clock does.
func newClock() *clock {
	now := time.Now()
	return &clock{began: now.Add(-time.Duration(now.Nanosecond()) % time.Millisecond)}
}

// with calls fn while holding the lock, and passes it the monotonic time in
// milliseconds.
func (c *clock) with(fn func(line *timeline, now int64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn(&c.line, time.Since(c.began).Milliseconds())
}

// begin resets the clock for a new leadership, so that it continues from
// newest, the latest timestamp in the log.
func (c *clock) begin(newest int64) {
	c.with(func(line *timeline, now int64) { *line = timeline{since: now, stamp: newest, first: newest} })
}

// raise makes sure that all future timestamps are at least newest, a timestamp
// that was found in the log.
func (c *clock) raise(newest int64) {
	c.with(func(line *timeline, now int64) { line.raise(now, newest) })
}

// steer moves the timestamps towards the voters' clocks, and reports whether
// they jumped forward. Its arguments are the median of the voters' clocks,
// which is the target, and the reading of the clock that is furthest ahead.
func (c *clock) steer(goal, fastest int64) (jumped bool) {
	c.with(func(line *timeline, now int64) {
		line.spread = fastest - goal
		jumped = line.steer(now, goal)
	})
	return jumped
}

// resume calls timeline.resume with the current time.
func (c *clock) resume(goal, ahead, witnessed int64) {
	c.with(func(line *timeline, now int64) { line.resume(now, goal, ahead, witnessed) })
}

// restored adjusts the clock after a restore, so that the time since the backup
// was taken does not count towards the age of its znodes.
func (c *clock) restored(taken, newest int64) {
	c.with(func(line *timeline, now int64) { line.restore(now, taken, newest) })
}

// stamp returns a Stamp with the time fields for an entry that is proposed now.
// Its argument is the latest timestamp that the state has applied.
//
// The state has to learn of each forward jump of the clock. Every Stamp
// therefore describes the latest jump, until the state has applied a timestamp
// from after that jump.
func (c *clock) stamp(applied int64) (stamp state.Stamp) {
	c.with(func(line *timeline, now int64) {
		stamp.Now, stamp.Ahead = line.at(now), line.ahead(now)
		if g := line.last; applied < g.from+g.by {
			stamp.ClockStep = state.ClockStep{From: g.from, By: g.by}
			if line.seen {
				stamp.ClockStep.Void = g.by
			}
		}
	})
	return stamp
}

// effectiveNow returns a function that computes timeline.effectiveNow for the
// moment of this call. The function works on a copy of the timeline, so it
// needs no lock.
func (c *clock) effectiveNow(past state.ClockSteps) (of func(mtime int64) int64) {
	c.with(func(line *timeline, now int64) {
		copied := *line
		of = func(mtime int64) int64 { return copied.effectiveNow(now, mtime, &past) }
	})
	return of
}
