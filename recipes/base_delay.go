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

// ceilMillis is like t.UnixMilli, but rounds up, so that a due time stored in
// milliseconds is never earlier than t.
func ceilMillis(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }
