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

// Run proposes batches until the member stops.
func (p *Proposer) Run() {
	for {
		select {
		case <-p.wake:
		case <-p.life.Done():
			return
		}
		for b := p.Next(); b != nil; b = p.Next() {
			began := time.Now()
			if !p.drive(b) {
				return
			}
			p.linger(b, time.Since(began)/2)
		}
	}
}

// EpochBegan reports that this member has applied the first entry of a term. A
// batch that was sent in an earlier term is applied by now, or never will be.
func (p *Proposer) EpochBegan(term uint64) {
	p.epochTerm.Store(term)
	wait.Signal(p.newEpoch)
}

// LeaderChanged cuts short the pause after a send has failed.
func (p *Proposer) LeaderChanged() { wait.Signal(p.newLeader) }

// drive sends a batch until it is applied. It returns false if the member stops
// first.
//
// It sends again when the leader has rejected the batch, when a later term has
// begun without it, and after ResendAfter. Several copies may be under way then.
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
			case <-b.done: // by another copy, while this goroutine waited to run
			default:
				sent <- p.cfg.Send(p.sending(b))
			}
		})
		timer := time.NewTimer(ResendAfter)
		for waiting, backingOff := true, false; waiting; {
			select {
			case <-b.done:
				return true
			case <-stop:
				return false
			case err := <-sent:
				if backingOff = err != nil; backingOff {
					timer.Reset(wait.Backoff(attempt))
				}
			case <-p.newEpoch: // the signal may be left over from the batch before
				waiting = term >= p.epochTerm.Load()
			case <-p.newLeader:
				waiting = !backingOff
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
	runtime.Gosched()
	all := min(b.behind+len(b.calls), state.MaxBatchRequests)
	if p.lingering.Skip() || all < BusyCalls {
		return
	}
	timer := time.NewTimer(min(limit, maxLinger))
	defer timer.Stop()
	for late := false; !late && !p.queued(all); {
		select {
		case <-p.wake:
		case <-timer.C:
			late = true
		case <-p.life.Done():
			return
		}
	}
	p.lingering.Record(p.queued(all - len(b.calls)/2))
}

// queued reports whether so many calls wait, or enough bytes to fill a batch.
func (p *Proposer) queued(calls int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue) >= calls || p.bytes >= state.MaxBatchBytes
}
