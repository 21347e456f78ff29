// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"time"

	"github.com/zk/zk"
)

// maxTimeLag is how far Session.Now may be behind a correct clock. A clock that
// is further ahead is wrong.
const maxTimeLag = time.Second

// delayStart returns the time from which a stored delay counts. Session.Now
// tells safely whether a time has come, because it lags by a message's way. But
// a delay that is added to it ends early for an instance that lags less. So the
// local clock counts, as long as it agrees.
func delayStart(s *zk.Session) time.Time {
	now := s.Now()
	if lag := time.Since(now); lag > 0 && lag <= maxTimeLag {
		return now.Add(lag)
	}
	return now
}

// ceilMillis is t.UnixMilli, rounded up so that nothing is due before t.
func ceilMillis(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }
