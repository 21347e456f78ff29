// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"math/bits"
	"time"
)

const (
	// maxPostponement is how long a job that cannot be decoded is left to other
	// workers. It also bounds each of its delays.
	maxPostponement = time.Hour
	// minPostponements must have passed too, because a job may have spent its hour
	// in a pause or a backlog. So many doublings of a second make an hour.
	minPostponements = 12
	// earlyPostponement bounds a delay before its jitter, until both have passed.
	earlyPostponement = 1024 * time.Second
)

// postponements are the delays of a job since a consumer has last decoded it.
type postponements struct {
	Count int   `json:"count"`
	Since int64 `json:"since"` // in ms of the ensemble's time
}

// postpone counts a postponement of a job that can be neither decoded nor skipped,
// and returns its delay, which doubles from a second. over reports that the job has
// had its hour.
func (m *Message[T]) postpone() (delay time.Duration, over bool) {
	now := m.Session().Now()
	if m.stored.history == nil {
		n := m.estimatePostponements(now)
		delay = nthPostponement(n)
		m.postponed = postponements{Count: n + 1, Since: now.Add(time.Second - delay).UnixMilli()}
		// The next estimate needs a delay between this power of two and the next.
		return min(delay+jitter(delay/4), maxPostponement), n >= minPostponements
	}
	past := m.stored.history.Undecodable
	if past.Count <= 0 {
		past = postponements{Since: now.UnixMilli()}
	}
	m.postponed = postponements{Count: past.Count + 1, Since: past.Since}
	delay = nthPostponement(past.Count)
	over = past.Count >= minPostponements && now.Sub(time.UnixMilli(past.Since)) >= maxPostponement
	if !over {
		delay = min(delay, earlyPostponement)
	}
	// The jitter is so wide that one round of a batch runs into the next. A worker that
	// knows these jobs then gets a steady stream, and not a few of each burst.
	return delay/2 + jitter(min(delay, maxPostponement-delay/2)), over
}

// estimatePostponements is for a job without a history. It takes the lower of two
// estimates, from the entry's age and from its refunds, because either may be high
// for other reasons. Workers of earlier releases do so for every job.
func (m *Message[T]) estimatePostponements(now time.Time) int {
	waited := max(now.Sub(m.stored.Stat.Ctime).Round(time.Second), 0)
	return min(bits.Len64(uint64(waited/time.Second)), m.deliveries-m.attempts)
}

func nthPostponement(n int) time.Duration {
	return Backoff{Base: time.Second, Max: maxPostponement}.bound(n)
}
