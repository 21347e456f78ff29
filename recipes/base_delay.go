// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"time"

	"github.com/zk/zk"
)

// maxTimeLag is the most by which Session.Now is expected to lag behind a
// correct clock. If the local clock is further ahead of Session.Now than this,
// the local clock is considered wrong.
const maxTimeLag = time.Second

// delayStart returns the current time, for use as the start of a delay whose
// end is stored in the tree.
//
// Session.Now lags behind the real time by the travel time of a message. That
// makes it safe for checking whether a deadline has passed. But a deadline that
// is computed from it would come too early for an instance with less lag.
// delayStart therefore uses the local clock if that clock is ahead of
// Session.Now by at most maxTimeLag.
func delayStart(s *zk.Session) time.Time {
	now := s.Now()
	if lag := time.Since(now); lag > 0 && lag <= maxTimeLag {
		return now.Add(lag)
	}
	return now
}

// callStart converts began, which is the local time at which a call started, to
// the ensemble's time as s knows it. The delay of a new job counts from the
// result.
//
// A call must convert the time again whenever it moves to a new session. The
// monotonic clock stands still while a machine sleeps, so the time of a session
// that expired during the sleep is behind by the length of the sleep.
func callStart(s *zk.Session, began time.Time) time.Time {
	passed := time.Since(began) // measured first, so that the result is never early
	return delayStart(s).Add(-passed)
}

// ceilMillis is like t.UnixMilli, but rounds up, so that a due time stored in
// milliseconds is never earlier than t.
func ceilMillis(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }
