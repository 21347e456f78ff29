// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"sync"
	"time"
)

const (
	// Between these round trips, a member's batches overlap, and so do its rounds. Below, the
	// processor is the limit, and fewer messages are faster. Above, a link is probably congested.
	minFar, maxFar = time.Millisecond, 100 * time.Millisecond

	// tripPeriod is for how long a round counts at least, and half of how long at most.
	tripPeriod = 20 * time.Second
)

// roundTrip is how far this member is from a quorum: the duration of its fastest recent round
// of ReadIndex. That has waited for little but the links, and keepFresh runs one each
// heartbeat. The zero value is ready to use.
type roundTrip struct {
	mu           sync.Mutex
	since        time.Time     // when the newer period began
	newer, older time.Duration // the fastest round of each
}

func (r *roundTrip) add(took time.Duration) {
	took = max(took, 1) // 0 means none, and a coarse clock may not have moved
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) >= tripPeriod {
		r.since, r.newer, r.older = time.Now(), took, cmp.Or(r.newer, took)
	}
	r.newer = min(r.newer, took)
}

// far returns the round trip if requests are to overlap, and otherwise 0.
func (r *roundTrip) far() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if trip := min(r.newer, r.older); trip >= minFar && trip <= maxFar {
		return trip
	}
	return 0
}
