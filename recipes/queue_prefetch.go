// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

const (
	maxPrefetch    = 1000
	maxRoundOps    = 1000      // for the acknowledgements of one transaction
	maxBufferBytes = 4 << 20   // at which the buffer is full
	minRunBytes    = 128 << 10 // a round may claim this many bytes, however slow the link is
	maxBatchResult = 4 << 10   // a job with a larger Result is acknowledged by its loop

	maxHold          = 200 * time.Millisecond // how long a job may wait in the buffer before it is returned
	maxQuick         = maxHold / 4            // the longest job that starts prefetching, and the most buffered work
	prefetchCooldown = time.Second            // how long coolDown pauses prefetching
)

// prefetcher speeds up the loops of one Work while there is a backlog of quick
// jobs. They take jobs from its buffer and leave it their acknowledgements, and its
// one goroutine writes those in batches. At all other times it declines, and the
// loops work as they do without it. So waiting for jobs, limits, retries and errors
// remain theirs.
//
// It holds only first attempts, so that a crash cannot use up the last attempt
// of a job that has not run (Q-S22). The ensemble ends a batch of claims,
// called a run, before a job that has had an attempt, and finish declines such
// a job.
type prefetcher[T any] struct {
	*worker[T]
	wake chan struct{} // tells run that there may be something to write

	// Only run uses these.
	watched  zk.SessionID  // the session that watches the queue's limit
	roundOps int           // maxRoundOps, or less if the ensemble has refused that many
	commit   time.Duration // how long the last round took
	rate     float64       // the bytes a second at which the last run arrived

	smallJobs bool // those of the last run were, so that a client reads them in pages

	mu      sync.Mutex // guards the fields below; a watch takes it, so its holder must not use a session
	changed sync.Cond  // for loops that wait for a job, or for run to have written everything

	buffer   []bufferedJob[T] // claimed and not started, oldest first
	bytes    int              // of the jobs in buffer
	finished []finishedJob[T] // to be acknowledged
	unwanted []*Message[T]    // to be returned
	writing  bool             // run has a round under way

	session       *zk.Session   // to claim with; nil while the loops claim for themselves
	waiting       int           // loops in take
	pace          time.Duration // how long a job takes, on average
	cooldownUntil time.Time
	stopped       bool
}

type bufferedJob[T any] struct {
	*Message[T]
	since time.Time
}

type finishedJob[T any] struct {
	*Message[T]
	ack []zk.Op
}

// round is what run writes in one go.
type round[T any] struct {
	began       time.Time
	finished    []finishedJob[T]
	unwanted    []*Message[T]
	session     *zk.Session
	jobs, bytes int // the most to claim
}

func newPrefetcher[T any](w *worker[T]) *prefetcher[T] {
	p := &prefetcher[T]{worker: w, wake: make(chan struct{}, 1), roundOps: maxRoundOps}
	p.changed.L = &p.mu
	return p
}

// take returns a job from the buffer, and waits for one that is being claimed. It
// returns nil once p is idle.
func (p *prefetcher[T]) take() *Message[T] {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.buffer) == 0 {
		if p.stopped || p.idleLocked() {
			return nil
		}
		p.waiting++
		wait.Signal(p.wake)
		p.changed.Wait()
		p.waiting--
	}
	m := p.buffer[0].Message
	p.buffer[0] = bufferedJob[T]{}
	p.buffer, p.bytes = p.buffer[1:], p.bytes-len(m.stored.Data)
	return m
}

// idle reports whether p holds no job and wants none. Only then may a loop claim
// for itself, because its job would overtake those of p. p may be nil.
func (p *prefetcher[T]) idle() bool {
	if p == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.idleLocked()
}

func (p *prefetcher[T]) idleLocked() bool {
	return p.session == nil && !p.writing && len(p.buffer)+len(p.finished)+len(p.unwanted) == 0
}

// observe notes how long a job has run. A quick first attempt from a backlog starts
// the prefetching, and a slow job stops it.
func (p *prefetcher[T]) observe(m *Message[T], began time.Time) {
	took := time.Since(began)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pace += (took - p.pace) / 8
	switch {
	case max(took, p.pace) > maxQuick:
		p.session = nil
		p.changed.Broadcast()
	case m.fromBacklog && m.attempts <= 1 && !p.stopped && !began.Before(p.cooldownUntil):
		p.session = m.Session()
	}
}

// finish takes over the acknowledgement of a job that has succeeded. It reports
// false if that is left to the loop. p may be nil.
func (p *prefetcher[T]) finish(m *Message[T]) bool {
	if p == nil || m.attempts > 1 || len(m.Result) > maxBatchResult || m.grant.ctx.Err() != nil {
		return false
	}
	m.Result = slices.Clone(m.Result) // The function may reuse it for its next job.
	onJob := m.stored.endOps(zk.AnyVersion, m.succeeded())
	job := finishedJob[T]{m, m.appendFinishOps(make([]zk.Op, 0, len(onJob)+2), onJob)}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session == nil {
		return false
	}
	p.finished = append(p.finished, job)
	wait.Signal(p.wake)
	return true
}

// coolDown pauses prefetching. It gives the buffered jobs back to the queue, and those
// that are being claimed. For a while the loops then work by themselves.
func (p *prefetcher[T]) coolDown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.coolDownLocked()
}

func (p *prefetcher[T]) coolDownLocked() {
	for _, b := range p.buffer {
		p.unwanted = append(p.unwanted, b.Message)
	}
	p.buffer, p.bytes = nil, 0
	p.session, p.cooldownUntil = nil, time.Now().Add(prefetchCooldown)
	wait.Signal(p.wake)
	p.changed.Broadcast()
}

// stop gives the buffered jobs back, and ends prefetching for good.
func (p *prefetcher[T]) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	p.coolDownLocked()
}

// run writes one round after another, until ctx is done and p holds no job.
func (p *prefetcher[T]) run(ctx context.Context) error {
	context.AfterFunc(ctx, p.stop)
	for {
		r, expiry, stopped := p.plan()
		switch {
		case r != nil:
			p.fill(r, p.write(ctx, r))
		case stopped:
			return wait.Cause(ctx)
		default:
			select {
			case <-p.wake:
			case <-expiry:
			}
		}
	}
}

// plan returns the next round. If there is nothing to write, it returns a channel
// that fires when a job has been in the buffer for too long.
func (p *prefetcher[T]) plan() (r *round[T], expiry <-chan time.Time, stopped bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.buffer) > 0 && time.Since(p.buffer[0].since) >= maxHold {
		p.coolDownLocked()
	}
	acks := 0
	for ops := 0; acks < len(p.finished) && ops < p.roundOps; acks++ {
		ops += len(p.finished[acks].ack)
	}
	r = &round[T]{began: time.Now(), finished: slices.Clone(p.finished[:acks]), unwanted: p.unwanted}
	p.finished, p.unwanted = slices.Delete(p.finished, 0, acks), nil
	if p.session != nil && p.waiting+acks > 0 && p.bytes < maxBufferBytes {
		// Work cannot stop before the claimed jobs have arrived. So a round
		// claims only as many bytes as the link carries in about a second.
		bytes := min(max(p.rate, minRunBytes), float64(maxBufferBytes-p.bytes))
		r.session, r.jobs, r.bytes = p.session, p.wanted(), int(bytes)
	}
	p.writing = r.jobs+acks+len(r.unwanted) > 0
	if p.writing {
		return r, nil, false
	}
	p.changed.Broadcast()
	if len(p.buffer) > 0 {
		expiry = time.After(maxHold - time.Since(p.buffer[0].since))
	}
	return nil, expiry, p.stopped
}

// wanted returns how many jobs to claim: one for each loop that waits, and as many
// more as the loops finish during four rounds. Finished jobs count towards Prefetch.
func (p *prefetcher[T]) wanted() int {
	horizon := min(max(4*p.commit, time.Millisecond), maxQuick)
	byTime := float64(p.throttle.workers()) * float64(horizon) / float64(max(p.pace, 1))
	ahead := int(min(byTime, float64(p.retry.Prefetch-len(p.finished))))
	return max(0, min(p.waiting+ahead-len(p.buffer), maxPrefetch))
}

// fill puts the jobs that a round has claimed into the buffer.
func (p *prefetcher[T]) fill(r *round[T], jobs []*Message[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.commit = max(now.Sub(r.began), 1)
	switch {
	case p.cooldownUntil.After(r.began):
		p.unwanted = append(p.unwanted, jobs...)
	case len(jobs) > 0:
		before := p.bytes
		for _, m := range jobs {
			p.buffer, p.bytes = append(p.buffer, bufferedJob[T]{m, now}), p.bytes+len(m.stored.Data)
		}
		p.rate = float64(p.bytes-before) / p.commit.Seconds()
		p.smallJobs = p.bytes-before <= len(jobs)*maxSmallJob
		p.changed.Broadcast()
	case r.jobs > 0 && len(p.finished) == 0:
		p.session = nil // Only a loop can wait for a job, or claim one that has had an attempt.
	}
}
