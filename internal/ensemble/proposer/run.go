// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"runtime"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// BusyCalls is how many calls make it worth waiting for their callers to write
	// again. Fewer are often steps of one sequence, such as a lock that is passed
	// on, and the next step would only be delayed.
	BusyCalls = 4

	// maxLinger is how long the proposer waits for callers to write again.
	maxLinger = 500 * time.Microsecond
)

// Run proposes batches until the member stops.
func (p *Proposer) Run() {
	p.cfg.Go(p.supervise)
	// A Pairing learns whether a lone call should wait for a second one. A call
	// that ends a pause and one that has waited behind a batch come from
	// different patterns of writes, so each kind has its own.
	var afterPause, afterBatch wait.Pairing
	for p.awaitQueued(1, nil) {
		for pairing := &afterPause; p.queued(1) && p.life.Err() == nil; pairing = &afterBatch {
			p.propose(pairing)
		}
	}
}

// propose packs a batch and sends it. It returns when the next may follow, or the member stops.
func (p *Proposer) propose(pairing *wait.Pairing) {
	if !p.queued(2) {
		if patience := pairing.Patience(); patience > 0 {
			pairing.Waited(p.awaitQueued(2, time.After(patience)))
		}
	}
	b := p.Next()
	if b == nil { // its calls were withdrawn or rejected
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
		p.linger(b, took/2)
	}
}

// linger waits for the callers of a batch, because they often write again at
// once. They then share the next batch with the calls that are already queued.
// Otherwise two groups would take turns, and each would wait twice as long.
//
// If few callers come back, linger skips more and more batches.
func (p *Proposer) linger(b *Inflight, limit time.Duration) {
	if p.cfg.Load.BusyFor() > 0 { // a yield would take a lap of the run queue
		return
	}
	runtime.Gosched()
	all := min(b.behind+len(b.calls), state.MaxBatchRequests)
	if p.lingering.Skip() || all < BusyCalls {
		return
	}
	p.awaitQueued(all, time.After(min(limit, maxLinger)))
	p.lingering.Record(p.queued(all - len(b.calls)/2))
}

// awaitQueued waits until so many calls are queued, the deadline has come or the
// member stops. It reports whether they are there, and false if the member stops.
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

// queued reports whether so many calls wait, or enough bytes to fill a batch.
func (p *Proposer) queued(calls int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue) >= calls || p.bytes >= state.MaxBatchBytes
}
