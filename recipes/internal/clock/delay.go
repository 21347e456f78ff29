// SPDX-License-Identifier: Apache-2.0

package clock

import (
	"time"

	"github.com/zk/zk"
)

// MaxTimeLag is the most by which Session.Now is expected to lag behind a
// correct clock. If the local clock is further ahead of Session.Now than this,
// the local clock is considered wrong.
const MaxTimeLag = time.Second

// DelayStart returns the current time, for use as the start of a delay whose
// end is stored in the tree.
//
// Session.Now lags behind the real time by the travel time of a message. The
// lag is harmless when checking whether a deadline has passed, but not when
// computing a deadline: an instance with less lag would see the delay end too
// early. To make up for the lag, DelayStart returns the local clock's time if
// that is ahead of Session.Now by at most MaxTimeLag. Otherwise it returns
// Session.Now.
func DelayStart(s *zk.Session) time.Time {
	now := s.Now()
	if lag := time.Since(now); lag > 0 && lag <= MaxTimeLag {
		return now.Add(lag)
	}
	return now
}

// CallStart is the start of a call that adds a job. The job's delay counts from
// that moment, even if the call moves to a new session.
//
// The start is computed again for each new session, because the time of the
// call's first session may be wrong. Suppose that the machine slept before the
// call. The monotonic clock stands still during a sleep, so the first session's
// time is behind by the length of the sleep. The call must then use the time of
// the new session instead.
type CallStart struct {
	began time.Time // by the monotonic clock
	wall  time.Time // by the wall clock, which also counts a sleep during the call
	first time.Time // in the ensemble's time, according to the call's first session
}

// NewCallStart returns the start of a call that begins now.
func NewCallStart() *CallStart {
	now := time.Now()
	return &CallStart{began: now, wall: now.Round(0)}
}

// On returns the start of the call in the ensemble's time, according to s. Call
// it once for each session that the call uses.
func (c *CallStart) On(s *zk.Session) time.Time {
	passed := time.Since(c.began) // measured first, so that the result is never early
	if c.first.IsZero() {
		c.first = DelayStart(s).Add(-passed)
		return c.first
	}
	passed = max(passed, time.Since(c.wall))
	// If the wall clock was set ahead during the call, passed is too large. So
	// never return a start that is earlier than the first session's result.
	if start := DelayStart(s).Add(-passed); start.After(c.first) {
		return start
	}
	return c.first
}

// CeilMillis is like t.UnixMilli, but rounds up, so that a due time stored in
// milliseconds is never earlier than t.
func CeilMillis(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }
