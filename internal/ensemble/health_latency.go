// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/state"
)

const (
	// latencyWindow is how long a write counts towards the median.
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
	next chan struct{} // closed when a write ends; nil unless somebody waits for that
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
	if d.next != nil {
		close(d.next)
		d.next = nil
	}
}

// newest returns how long the last write has taken.
func (d *diskLatency) newest() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last[(d.n+len(d.last)-1)%len(d.last)].took
}

// nextWrite returns a channel that is closed when another write has ended.
func (d *diskLatency) nextWrite() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next == nil {
		d.next = make(chan struct{})
	}
	return d.next
}

// median returns the median duration of the recent writes, or 0 if there were none.
func (d *diskLatency) median() time.Duration { return d.medianOf(len(d.last), latencyWindow) }

// lastKnown is median, but falls back on the last three writes. A follower writes
// seldom while its leader's disk is slow.
func (d *diskLatency) lastKnown() time.Duration {
	return cmp.Or(d.median(), d.medianOf(3, latencyMemory))
}

// wasSlow reports whether the last writes were slow, and none of them is recent.
func (d *diskLatency) wasSlow() bool { return d.median() == 0 && d.lastKnown() >= slowWrite }

// medianOf returns the median duration of the newest writes, leaving out those older than maxAge.
func (d *diskLatency) medianOf(newest int, maxAge time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	var times []time.Duration
	for i := max(d.n-newest, 0); i < d.n; i++ {
		if w := d.last[i%len(d.last)]; time.Since(w.at) < maxAge {
			times = append(times, max(w.took, 1)) // 0 would mean unknown, and a disk in memory may take no time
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
	if running := h.node.load.Discount(h.node.store.Writing()); running >= slowWrite {
		return running
	}
	return 0
}

// maxCheckTimeout is how long checkDisk waits at most. By then the disk is stalled.
const maxCheckTimeout = rank.StalledWrite

// diskStalled reports whether a write has hung, and no quicker one has followed it. So a
// disk that stalls at each write does not seem to work in between.
func (h *health) diskStalled() bool {
	return h.latency.newest() >= maxCheckTimeout || h.node.store.Stalled()
}

// checkDisk has a member write something, and fails unless that ends within limit. A
// member that has nothing to write does not know that its disk hangs. One of an earlier
// release cannot tell, and passes: it stops by itself if its disk hangs.
func (h *health) checkDisk(ctx context.Context, id string, limit time.Duration) error {
	ctx, cancel := h.node.load.WithTimeout(ctx, min(limit, maxCheckTimeout)+h.peers.linkAllowance(id))
	defer cancel()
	_, err := h.peers.call(ctx, id, kindCheckDisk, nil)
	if state.CodeOf(err) == state.ErrUnimplemented {
		return nil
	}
	return err
}

func (h *health) handleCheckDisk(ctx context.Context, fromLeader bool) []byte {
	if fromLeader {
		ended := h.latency.nextWrite()
		select {
		case <-ended:
			return response(nil, nil)
		case <-time.After(h.node.load.Stretch(maxCheckTimeout) - h.startWrite()):
		case <-ctx.Done():
		}
	}
	return response(state.ErrUnavailable, nil)
}

// startWrite begins a test write unless a write is running. It returns for how
// long that one has run, or 0.
func (h *health) startWrite() (running time.Duration) {
	running = h.node.store.Writing()
	if running == 0 {
		h.node.life.Spawn(func() { h.node.store.CheckDisk() }) // an error stops the member
	}
	return running
}
