// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"sync"
	"time"
)

const (
	// If the round-trip time to a quorum is between minFar and maxFar, a member
	// keeps several write batches and several read-index rounds in flight at
	// once. Below minFar, the CPU is the bottleneck, so sending fewer messages
	// is faster. Above maxFar, a link is probably congested.
	minFar, maxFar = time.Millisecond, 100 * time.Millisecond

	// tripPeriod is the length of one measurement period. The duration of a
	// round is remembered for between one and two periods.
	tripPeriod = 20 * time.Second
)

// roundTrip estimates the network round-trip time from this member to a quorum.
// It uses the duration of the fastest recent read-index round, because that
// round waited for little besides the network. keepFresh supplies a new round
// once every Config.Heartbeat. The zero value is ready to use.
type roundTrip struct {
	mu           sync.Mutex
	since        time.Time     // when the newer period began
	newer, older time.Duration // the fastest round in the current and in the previous period
}

func (r *roundTrip) add(took time.Duration) {
	took = max(took, 1) // 0 means no measurement, but a coarse clock can return 0
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) >= tripPeriod {
		r.since, r.newer, r.older = time.Now(), took, cmp.Or(r.newer, took)
	}
	r.newer = min(r.newer, took)
}

// far returns the round-trip time if it is in the range in which requests
// should overlap. Otherwise it returns 0.
func (r *roundTrip) far() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if trip := min(r.newer, r.older); trip >= minFar && trip <= maxFar {
		return trip
	}
	return 0
}
