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

// attempt describes the latest call of Config.Send for a batch.
type attempt struct {
	count         int    // how many calls there have been, including this one
	term          uint64 // the term in which the call began
	failed        bool
	leaderChanged bool // LeaderChanged has been called since the call began
}

// launch sends a batch for the first time.
func (p *Proposer) launch(b *Inflight) {
	select {
	case <-p.listed:
		p.send(b)
	case <-p.life.Done():
	}
}

// supervise resends batches when necessary, until the member stops. As long as
// batches are applied in time, only a new term wakes it.
//
// Because of resending, several copies of a batch may be in transit, but the
// state applies only the first.
func (p *Proposer) supervise() {
	for {
		select {
		case <-p.resend.C:
			if all, _ := p.sentBatches(); len(all) > 0 {
				p.send(all[0])
			}
		case <-p.newEpoch:
			p.resendAll()
		case <-p.life.Done():
			return
		}
	}
}

// scheduleLocked sets the time at which supervise resends the oldest batch in
// flight, counting from now. It must be called when another batch becomes the
// oldest, and when the oldest batch is sent, rejected or made void.
//
// Later batches are not resent on a timeout: they cannot be applied before the
// oldest batch, and extra copies would only compete with it.
func (p *Proposer) scheduleLocked() {
	switch b := p.inflight.oldest(); {
	case b == nil || b.attempt.count == 0:
		p.resend.Stop()
	case b.void, b.attempt.failed && b.attempt.leaderChanged: // the error may come from the old leader
		p.resend.Reset(0)
	case b.attempt.failed:
		p.resend.Reset(wait.Backoff(b.attempt.count - 1))
	default:
		// A large call is always alone in its batch, so the size of the first
		// call determines the timeout.
		p.resend.Reset(p.cfg.Load.Stretch(Patience(len(b.calls[0].Raw))))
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
func (p *Proposer) LeaderChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, b := range p.inflight.batches {
		b.attempt.leaderChanged = true
		if i == 0 && b.attempt.failed {
			p.scheduleLocked()
		}
	}
}

// resendAll is called after a new leader has been elected. It resends the
// oldest batch in flight, unless that was last sent in the new leader's term,
// and all batches behind it. Waiting until each batch has become the oldest
// would be slower, because the batches would make their round trips one after
// the other. resendAll pauses briefly between sends, so that the batches get
// their connections in order.
func (p *Proposer) resendAll() {
	all, term := p.sentBatches()
	for i, b := range all {
		if i == 0 && term < p.epochTerm.Load() || i > 0 && wait.Sleep(p.life, minSpacing) {
			p.send(b)
		}
	}
}

// sentBatches returns the batches in flight, and the term in which the oldest
// was last sent. It returns no batches if Run has yet to launch the oldest.
func (p *Proposer) sentBatches() (all []*Inflight, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.inflight.oldest()
	if b == nil || b.attempt.count == 0 {
		return nil, 0
	}
	return slices.Clone(p.inflight.batches), b.attempt.term
}

// send starts a new attempt to send b, without waiting for the result.
func (p *Proposer) send(b *Inflight) {
	p.mu.Lock()
	count := b.attempt.count + 1
	if count > 1 {
		p.cfg.Stats.Redrives.Add(1)
	}
	b.attempt, b.void = attempt{count: count, term: p.cfg.Term()}, false
	if b == p.inflight.oldest() {
		p.scheduleLocked()
	}
	p.mu.Unlock()
	p.cfg.Go(func() {
		select {
		case <-b.done: // another copy was applied while this goroutine waited to run
		default:
			if p.cfg.Send(p.sending(b)) != nil {
				p.sendFailed(b, count)
			}
		}
	})
}

// sendFailed records that the attempt with the given count has failed, unless a
// later attempt to send b has begun.
func (p *Proposer) sendFailed(b *Inflight, count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b.attempt.count != count {
		return
	}
	b.attempt.failed = true
	if b == p.inflight.oldest() {
		p.scheduleLocked()
	}
}

// sending marks b as sent, and returns its current encoding, which Joined may
// have changed.
func (p *Proposer) sending(b *Inflight) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	b.sent = true
	return b.Data
}
