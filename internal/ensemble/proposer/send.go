// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"slices"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

// ResendAfter is how long the proposer waits for a batch to be applied before
// it sends the batch again. This timeout is only a safety net, because the
// proposer notices a new leader or a failed send immediately.
const ResendAfter = 2 * time.Second

// Patience returns how long to wait before resending a batch of size bytes.
// This is ResendAfter, or a multiple of it for a large batch. With a fixed
// timeout, a large batch would never get through a slow link, or would be
// appended to the log many times.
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

// supervise watches the oldest batch in flight and resends it when necessary,
// until the member stops. Later batches are not resent on a timeout: they
// cannot be applied before the oldest batch, and extra copies would only
// compete with it.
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

// EpochBegan tells the proposer that this member has applied the first entry of
// the leader of term. A copy of a batch that was sent in an earlier term has
// either been applied by now, or never will be.
func (p *Proposer) EpochBegan(term uint64) {
	p.epochTerm.Store(term)
	wait.Signal(p.newEpoch)
}

// LeaderChanged tells the proposer that the leader may have changed. If a send
// has failed, or is about to fail, it is then retried without the usual
// backoff.
func (p *Proposer) LeaderChanged() { wait.Signal(p.newLeader) }

// drive blocks until batch b is done or the member stops. It sends the batch
// again if the leader has rejected it, if the state has ignored it, or if a
// later term has begun without the batch having been applied. It also sends the
// batch again once the timeout that [Patience] returns has passed.
//
// Several copies of the batch may therefore be in transit, but the state
// applies only the first.
func (p *Proposer) drive(b *Inflight) {
	for n := 0; ; n++ {
		last, void := p.attemptOf(b)
		// A large call is always alone in its batch, so the size of the first
		// call determines the timeout.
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
					waiting = !leaderChanged // the error may come from the old leader, so try the new one now
				}
			case <-p.newEpoch: // the signal may be left over from the previous batch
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

// resendBehind is called after a new leader has been elected. It resends all
// batches in flight except the oldest, which its caller handles. Waiting until
// each batch has become the oldest would be slower, because the batches would
// make their round trips one after the other. resendBehind pauses briefly
// between sends, so that the batches get their connections in order.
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

// send starts a new attempt to send b, without waiting for the result.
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

// sending marks b as sent, and returns its current encoding, which Joined may
// have changed.
func (p *Proposer) sending(b *Inflight) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	b.sent = true
	return b.Data
}
