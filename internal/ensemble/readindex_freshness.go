// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"math"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// This file tracks how stale a member's state may be. A successful barrier
// proves that the state was up to date: it contains every write that was
// acknowledged before the barrier began (D15). Mere contact with a leader
// proves nothing, because the leader may have been deposed, its message may
// have waited in a buffer, and the member may not have applied what it has
// received.

// recordCurrentAt records that this member's state was up to date at the given
// instant. Callers pass the time at which they started a barrier that has
// succeeded, or a write that this member has since applied.
func (r *ReadIndex) recordCurrentAt(began instant) {
	r.currentMu.Lock()
	defer r.currentMu.Unlock()
	if !r.currentAt.mono.After(began.mono) {
		r.currentAt = began
	}
}

// Age returns the time since this member's state was last known to be up to
// date. It reads both the monotonic clock and the wall clock, and returns the
// larger result, because the monotonic clock stops while the machine sleeps and
// the wall clock can be set back.
func (r *ReadIndex) Age() time.Duration {
	r.currentMu.RLock()
	last := r.currentAt
	r.currentMu.RUnlock()
	if last.mono.IsZero() {
		return math.MaxInt64
	}
	now := r.node.now()
	return max(now.mono.Sub(last.mono), now.wall.Sub(last.wall))
}

// Fresh reports whether this member's state contains every write that was
// acknowledged more than d before the call. If Age is too high to prove this,
// Fresh tries to run a barrier, for at most one election timeout. If the member
// has had no leader for longer than d, Fresh returns false without waiting for
// one.
func (r *ReadIndex) Fresh(ctx context.Context, d time.Duration) bool {
	if r.Age() <= d {
		return true
	}
	n := r.node
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Election)
	defer cancel()
	for attempt := 0; n.leader() != "" || n.sinceLeaderContact() <= d; attempt++ {
		if r.tryBarrier(ctx) == nil {
			return true
		}
		if n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			break
		}
	}
	return false
}

// keepFresh runs a barrier once every Config.Heartbeat and whenever the leader
// changes, until the member stops. As a result, Age is small when an outage
// begins, even if there have been no recent reads.
func (r *ReadIndex) keepFresh() {
	life, beat := r.node.life, r.node.cfg.Heartbeat
	for {
		info, changed := r.roles.Watch()
		pause := beat / 10
		if info.Leader == "" || r.tryBarrier(life.ctx) == nil && r.Age() < beat {
			// Align the next barrier with the wall clock. Members whose clocks
			// agree then call the leader at the same time, and share one of its
			// rounds.
			pause = wait.UntilTick(beat)
		}
		select {
		case <-time.After(pause):
		case <-changed:
		case <-life.done():
			return
		}
	}
}
