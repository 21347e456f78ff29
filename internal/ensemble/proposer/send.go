// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"runtime"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// ResendAfter is how long an accepted batch may take before it is sent again.
	// It is only a safety net: a new leader or a failed send is noticed at once.
	ResendAfter = 2 * time.Second

	// BusyCalls is how many calls make it worth waiting for their callers to write
	// again. Fewer are often steps of one sequence, such as a lock that is passed
	// on, and the next step would only be delayed.
	BusyCalls = 4

	// maxLinger is how long the proposer waits for callers to write again.
	maxLinger = 500 * time.Microsecond
)

// Patience is ResendAfter for a batch of size bytes. It grows with a large one,
// which would otherwise never get through a slow link, or be logged many times.
func Patience(size int) time.Duration {
	return ResendAfter * time.Duration(1+size/state.MaxEntryBytes)
}

// Run proposes batches until the member stops.
func (p *Proposer) Run() {
	// A Pairing learns whether a lone call should wait for a second one. A call
	// that ends a pause and one that has waited behind a batch come from
	// different patterns of writes, so each kind has its own.
	var afterPause, afterBatch wait.Pairing
	for p.awaitQueued(1, nil) {
		pairing := &afterPause
		for p.queued(1) && p.life.Err() == nil {
			if !p.propose(pairing) {
				return
			}
			pairing = &afterBatch
		}
	}
}

// propose packs a batch and drives it. It returns false if the member stops first.
func (p *Proposer) propose(pairing *wait.Pairing) bool {
	if !p.queued(2) {
		if patience := pairing.Patience(); patience > 0 {
			pairing.Waited(p.awaitQueued(2, time.After(patience)))
		}
	}
	b := p.Next()
	if b == nil { // its calls were withdrawn or rejected
		return true
	}
	began := time.Now()
	if !p.drive(b) {
		return false
	}
	took := time.Since(began)
	if len(b.calls) == 1 {
		gap := took
		if !b.followed.IsZero() {
			gap = b.followed.Sub(began)
		}
		pairing.WentAlone(took, gap)
	}
	p.linger(b, took/2)
	return true
}

// EpochBegan reports that this member has applied the first entry of a term. A
// batch that was sent in an earlier term is applied by now, or never will be.
func (p *Proposer) EpochBegan(term uint64) {
	p.epochTerm.Store(term)
	wait.Signal(p.newEpoch)
}

// LeaderChanged cuts short the pause after a send that has failed, or is about to.
func (p *Proposer) LeaderChanged() { wait.Signal(p.newLeader) }

// drive sends a batch until it is applied. It returns false if the member stops
// first.
//
// It sends again when the leader has rejected the batch, when a later term has
// begun without it, and after its Patience. Several copies may be under way then.
// The state applies only the first.
func (p *Proposer) drive(b *Inflight) bool {
	stop := p.life.Done()
	select {
	case <-p.listed:
	case <-stop:
		return false
	}
	for attempt := 0; ; attempt++ {
		if attempt > 0 {
			p.cfg.Stats.Redrives.Add(1)
		}
		term, sent := p.cfg.Term(), make(chan error, 1)
		p.cfg.Go(func() {
			select {
			case <-b.done: // another copy was applied while this goroutine waited to run
			default:
				sent <- p.cfg.Send(p.sending(b))
			}
		})
		// A large call is always alone in its batch.
		timer := time.NewTimer(p.cfg.Load.Stretch(Patience(len(b.calls[0].Raw))))
		backingOff, leaderChanged := false, false
		for waiting := true; waiting; {
			select {
			case <-b.done:
				return true
			case <-stop:
				return false
			case err := <-sent:
				backingOff = err != nil
				if backingOff {
					timer.Reset(wait.Backoff(attempt))
					waiting = !leaderChanged // the refusal may be the old leader's, so the new one is tried at once
				}
			case <-p.newEpoch: // the signal may be left over from the batch before
				waiting = term >= p.epochTerm.Load()
			case <-p.newLeader:
				waiting, leaderChanged = !backingOff, true
			case <-p.rejoined:
				waiting = false
			case <-timer.C:
				waiting = false
			}
		}
	}
}

// sending returns a batch as it is encoded now, and notes that it is sent.
func (p *Proposer) sending(b *Inflight) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	b.sent = true
	return b.Data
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
