// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"runtime"
	"slices"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

const (
	// BusyCalls is how many calls a batch must have for it to be worth delaying
	// the next batch until the same callers write again. In a smaller batch,
	// the calls are often steps of one sequence, such as a lock being passed
	// on, and waiting would only delay the next step.
	BusyCalls = 4

	// maxLinger is the longest time for which the proposer delays a batch to
	// wait for callers to write again. Callers on clients need longer, and may
	// get up to maxRemoteLinger (see lingerLimit).
	maxLinger       = 500 * time.Microsecond
	maxRemoteLinger = 2 * time.Millisecond
)

// Run packs queued calls into batches and sends them, until the member stops.
func (p *Proposer) Run() {
	p.cfg.Go(p.supervise)
	// When only one call is queued, it can pay to wait briefly for a second
	// call, so that both share a batch. A wait.Pairing decides this from recent
	// history. There is one for calls that arrive while the proposer is idle,
	// and one for calls that have waited behind a batch, because the two kinds
	// come from different write patterns.
	var afterPause, afterBatch wait.Pairing
	for p.awaitQueued(1, nil) {
		for pairing := &afterPause; p.queued(1) && p.life.Err() == nil; pairing = &afterBatch {
			p.propose(pairing)
		}
	}
}

// propose packs a batch and sends it. It returns when the next batch may be
// sent, or the member stops.
func (p *Proposer) propose(pairing *wait.Pairing) {
	if !p.queued(2) {
		if patience := pairing.Patience(); patience > 0 {
			pairing.Waited(p.awaitQueued(2, time.After(patience)))
		}
	}
	b := p.Next()
	if b == nil { // the queued calls were withdrawn or rejected
		p.awaitRoom(p.roundTrip())
		return
	}
	p.launch(b)
	done := p.awaitRoom(p.roundTrip())
	took := time.Since(b.packed)
	if len(b.calls) == 1 {
		gap := took
		p.mu.Lock()
		if !b.followed.IsZero() {
			gap = b.followed.Sub(b.packed)
		}
		p.mu.Unlock()
		pairing.WentAlone(took, gap)
	}
	if done {
		p.linger(b, took)
	}
}

// linger waits briefly after batch b has been applied, because its callers
// often write again immediately. Their new calls can then share the next batch
// with the calls that are already queued. Otherwise the callers would split
// into two groups that take turns, and each group would wait twice as long.
//
// If few callers write again, linger skips the wait for more and more batches.
func (p *Proposer) linger(b *Inflight, took time.Duration) {
	if p.cfg.Load.BusyFor() > 0 { // on a busy host, yielding would mean waiting for the whole run queue
		return
	}
	runtime.Gosched()
	all := min(b.behind+len(b.calls), state.MaxBatchRequests)
	if p.lingering.Skip() || all < BusyCalls {
		return
	}
	p.awaitQueued(all, time.After(b.lingerLimit(took)))
	p.lingering.Record(p.queued(all - len(b.calls)/2))
}

// lingerLimit returns how long linger may wait after batch b. took is the time
// from packing b to applying it.
//
// The wait is longer if all of b's callers are on clients, and few calls were
// queued while b was in flight. Many such calls suggest that writes arrive
// independently of the results, and a longer wait would only delay them.
func (b *Inflight) lingerLimit(took time.Duration) time.Duration {
	if b.behind > len(b.calls)/4 || slices.ContainsFunc(b.calls, func(c *Call) bool { return !c.Remote }) {
		return min(took/2, maxLinger)
	}
	return min(took, maxRemoteLinger)
}

// awaitQueued waits until the given number of calls is queued, the deadline
// fires or the member stops. It reports whether enough calls are queued, and
// returns false if the member stops.
func (p *Proposer) awaitQueued(calls int, deadline <-chan time.Time) bool {
	for p.life.Err() == nil {
		if p.queued(calls) {
			return true
		}
		select {
		case <-p.wake:
		case <-deadline:
			return p.queued(calls)
		case <-p.life.Done():
		}
	}
	return false
}

// queued reports whether the queue holds at least the given number of calls, or
// enough bytes to fill a batch.
func (p *Proposer) queued(calls int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue) >= calls || p.bytes >= state.MaxBatchBytes
}
