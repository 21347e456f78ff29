// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

const (
	// latencyWindow is how long a write counts. It is shorter than a disk has to be
	// slow, so one bad moment does not move leadership.
	latencyWindow = 3 * time.Second

	// latencyMemory is how long the last writes stand in for recent ones.
	latencyMemory = time.Minute

	// slowWrite is the time from which a write is slow.
	slowWrite = 100 * time.Millisecond
)

// diskLatency remembers how long the last writes to the log took. The zero value
// is ready to use.
type diskLatency struct {
	mu   sync.Mutex
	last [15]diskWrite
	n    int
}

type diskWrite struct {
	at   time.Time
	took time.Duration
}

func (d *diskLatency) add(took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last[d.n%len(d.last)] = diskWrite{time.Now(), took}
	d.n++
}

// median returns that of the recent writes, or 0 if there were none.
func (d *diskLatency) median() time.Duration { return d.medianOf(len(d.last), latencyWindow) }

// lastKnown is median, but falls back on the last three writes. A follower writes
// seldom while its leader's disk is slow.
func (d *diskLatency) lastKnown() time.Duration {
	return cmp.Or(d.median(), d.medianOf(3, latencyMemory))
}

// medianOf returns that of the newest writes, leaving out those older than maxAge.
func (d *diskLatency) medianOf(newest int, maxAge time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	var times []time.Duration
	for i := max(d.n-newest, 0); i < d.n; i++ {
		if w := d.last[i%len(d.last)]; time.Since(w.at) < maxAge {
			times = append(times, max(w.took, 1)) // a disk in memory takes no time, but is known
		}
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// writeTime returns how long this member's disk takes for a write, or 0 if that is
// unknown.
func (h *health) writeTime() time.Duration { return max(h.latency.lastKnown(), h.overdueWrite()) }

// overdueWrite returns for how long the present write has been running, if that is
// slow already. No median shows a disk that hangs.
func (h *health) overdueWrite() time.Duration {
	if running := h.node.store.Writing(); running >= slowWrite {
		return running
	}
	return 0
}
