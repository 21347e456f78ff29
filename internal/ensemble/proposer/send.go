// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"slices"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// ResendAfter is how long an accepted batch may take before it is sent again.
// It is only a safety net: a new leader or a failed send is noticed at once.
const ResendAfter = 2 * time.Second

// Patience is ResendAfter for a batch of size bytes. It grows with a large one,
// which would otherwise never get through a slow link, or be logged many times.
func Patience(size int) time.Duration {
	return ResendAfter * time.Duration(1+size/state.MaxEntryBytes)
}

// attempt is one call of Config.Send.
type attempt struct {
	term   uint64
	result chan error
}

// launch sends a batch for the first time, and hands it to supervise.
func (p *Proposer) launch(b *Inflight) {
	select {
	case <-p.listed:
		p.send(b)
	case <-p.life.Done():
		return
	}
	select {
	case p.launched <- b:
	case <-p.life.Done():
	}
}

// supervise drives the oldest batch in flight, until the member stops. The others
// cannot be applied before it, and copies of them would only compete with it.
func (p *Proposer) supervise() {
	for {
		select {
		case b := <-p.launched:
			p.drive(b)
		case <-p.life.Done():
			return
		}
	}
}

// EpochBegan reports that this member has applied the first entry of a term. A
// batch that was sent in an earlier term is applied by now, or never will be.
func (p *Proposer) EpochBegan(term uint64) {
	p.epochTerm.Store(term)
	wait.Signal(p.newEpoch)
}

// LeaderChanged cuts short the pause after a send that has failed, or is about to.
func (p *Proposer) LeaderChanged() { wait.Signal(p.newLeader) }

// drive returns when a batch is done, or the member stops.
//
// It sends the batch again when the leader has rejected it, when the state has
// ignored it, when a later term has begun without it, and after its Patience.
// Several copies may be under way then. The state applies only the first.
func (p *Proposer) drive(b *Inflight) {
	for n := 0; ; n++ {
		last, void := p.attemptOf(b)
		// A large call is always alone in its batch.
		timer := time.NewTimer(p.cfg.Load.Stretch(Patience(len(b.calls[0].Raw))))
		backingOff, leaderChanged := false, false
		for waiting := !void; waiting; {
			select {
			case <-b.done:
				return
			case <-p.life.Done():
				return
			case err := <-last.result:
				backingOff = err != nil
				if backingOff {
					timer.Reset(wait.Backoff(n))
					waiting = !leaderChanged // the refusal may be the old leader's, so the new one is tried at once
				}
			case <-p.newEpoch: // the signal may be left over from the batch before
				waiting = last.term >= p.epochTerm.Load()
				p.resendBehind(b)
			case <-p.newLeader:
				waiting, leaderChanged = !backingOff, true
			case <-p.rejoined:
				_, void = p.attemptOf(b)
				waiting = !void
			case <-timer.C:
				waiting = false
			}
		}
		p.send(b)
	}
}

// resendBehind sends the batches behind the oldest to a new leader. One after the
// other, each would cost its round trips again. They are spaced, so that they get
// their connections in order.
func (p *Proposer) resendBehind(oldest *Inflight) {
	p.mu.Lock()
	all := slices.Clone(p.inflight.batches)
	p.mu.Unlock()
	p.cfg.Go(func() {
		for _, b := range all {
			if b != oldest && wait.Sleep(p.life, minSpacing) {
				p.send(b)
			}
		}
	})
}

func (p *Proposer) attemptOf(b *Inflight) (last attempt, void bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return b.attempt, b.void
}

// send begins an attempt.
func (p *Proposer) send(b *Inflight) {
	result := make(chan error, 1)
	p.mu.Lock()
	if b.attempt.result != nil {
		p.cfg.Stats.Redrives.Add(1)
	}
	b.attempt, b.void = attempt{p.cfg.Term(), result}, false
	p.mu.Unlock()
	p.cfg.Go(func() {
		select {
		case <-b.done: // another copy was applied while this goroutine waited to run
		default:
			result <- p.cfg.Send(p.sending(b))
		}
	})
}

// sending returns a batch as it is encoded now, and notes that it is sent.
func (p *Proposer) sending(b *Inflight) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	b.sent = true
	return b.Data
}
