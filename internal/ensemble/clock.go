// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
)

// clock makes the leader's timestamps. It is a timeline with a lock and a
// monotonic clock (D19).
//
// Invariant: timestamps never go back.
type clock struct {
	began time.Time

	mu   sync.Mutex
	line timeline
}

// newClock begins at a full millisecond of the wall clock. Otherwise a timestamp could
// be reached before the wall clock has reached it.
func newClock() *clock {
	now := time.Now()
	return &clock{began: now.Add(-time.Duration(now.Nanosecond()) % time.Millisecond)}
}

// with calls fn under the lock, with the monotonic time in milliseconds.
func (c *clock) with(fn func(line *timeline, now int64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn(&c.line, time.Since(c.began).Milliseconds())
}

// begin starts the time of a leadership at the newest timestamp of the log.
func (c *clock) begin(newest int64) {
	c.with(func(line *timeline, now int64) { *line = timeline{since: now, stamp: newest, first: newest} })
}

// raise keeps later timestamps at or above one that was found in the log.
func (c *clock) raise(newest int64) {
	c.with(func(line *timeline, now int64) { line.raise(now, newest) })
}

// steer moves the timestamps towards the voters' clocks, and reports whether they
// have jumped.
func (c *clock) steer(goal, fastest int64) (jumped bool) {
	c.with(func(line *timeline, now int64) {
		line.spread = fastest - goal
		jumped = line.steer(now, goal)
	})
	return jumped
}

// resume is timeline.resume as of now.
func (c *clock) resume(goal, ahead, witnessed int64) {
	c.with(func(line *timeline, now int64) { line.resume(now, goal, ahead, witnessed) })
}

// restored keeps the time since a backup was taken from aging its znodes.
func (c *clock) restored(taken, newest int64) {
	c.with(func(line *timeline, now int64) { line.restore(now, taken, newest) })
}

// stamp returns the times for an entry that is proposed now. applied is the state's
// timestamp.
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

// effectiveNow returns timeline.effectiveNow as of now, for use without the
// lock.
func (c *clock) effectiveNow(past state.ClockSteps) (of func(mtime int64) int64) {
	c.with(func(line *timeline, now int64) {
		copied := *line
		of = func(mtime int64) int64 { return copied.effectiveNow(now, mtime, &past) }
	})
	return of
}
