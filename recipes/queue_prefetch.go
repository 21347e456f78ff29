// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

const (
	maxPrefetch    = 1000
	maxBatch       = 100     // jobs that one transaction acknowledges, and that it claims
	maxBufferBytes = 4 << 20 // of the jobs that no loop is waiting for
	maxBatchResult = 4 << 10 // a job with a larger Result is acknowledged by its loop

	maxHold      = 200 * time.Millisecond // after that in the buffer, a job is returned
	maxQuick     = maxHold / 4            // the longest job that starts prefetching, and the most work in the buffer
	prefetchRest = time.Second            // how long rest pauses prefetching
)

// prefetcher speeds up the loops of one Work while there is a backlog of quick
// jobs. They take jobs from its buffer and leave it their acknowledgements, and its
// one goroutine writes those in batches. At all other times it declines, and the
// loops work as they do without it. So waiting for jobs, limits, retries and errors
// remain theirs.
type prefetcher[T any] struct {
	*worker[T]
	loops   int
	wake    chan struct{} // tells run that there may be something to write
	cleanup sync.WaitGroup
	watched zk.SessionID // the session that watches the queue's limit; only run uses it

	mu      sync.Mutex // guards the fields below; a watch takes it, so its holder must not use a session
	changed sync.Cond  // for loops that wait for a job, or for run to have written everything

	buffer   []bufferedJob[T] // claimed and not started, oldest first
	bytes    int              // of the jobs in buffer
	finished []*Message[T]    // to be acknowledged
	unwanted []*Message[T]    // to be returned
	writing  bool             // run has a round under way

	session   *zk.Session // to claim with; nil while the loops claim for themselves
	waiting   int         // loops in take
	suspects  int         // loops that are between beginSuspect and endSuspect
	restUntil time.Time
	stopped   bool

	batch   int           // maxBatch, or less if the ensemble has refused that many
	window  int           // claims that are likely to get a job; each further one would become a waiter
	largest int           // bytes of the largest job of the last batch
	pace    time.Duration // how long a job takes, on average
	commit  time.Duration // how long the last round took
}

type bufferedJob[T any] struct {
	*Message[T]
	since time.Time
}

// round is what run writes in one go.
type round[T any] struct {
	began              time.Time
	finished, unwanted []*Message[T]
	session            *zk.Session
	claims             int
}

func newPrefetcher[T any](w *worker[T], loops int) *prefetcher[T] {
	p := &prefetcher[T]{worker: w, loops: loops, wake: make(chan struct{}, 1), batch: maxBatch, window: 1}
	p.changed.L = &p.mu
	return p
}

// take returns a job from the buffer, and waits for one that is being claimed. It
// returns nil if the loop should receive a job by itself, but not before the jobs
// that it would overtake are back in the queue.
func (p *prefetcher[T]) take() *Message[T] {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.buffer) == 0 {
		if p.session == nil && p.settled() || p.waiting >= p.batch {
			return nil
		}
		p.waiting++
		p.signal()
		p.changed.Wait()
		p.waiting--
	}
	m := p.buffer[0].Message
	p.buffer[0] = bufferedJob[T]{}
	p.buffer, p.bytes = p.buffer[1:], p.bytes-len(m.stored.Data)
	return m
}

// observe notes how long a job has run. A quick one from a backlog starts the
// prefetching, and a slow one stops it.
func (p *prefetcher[T]) observe(m *Message[T], took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pace += (took - p.pace) / 8
	switch {
	case max(took, p.pace) > maxQuick:
		p.session = nil
		p.changed.Broadcast()
	case m.fromBacklog && !p.stopped && p.suspects == 0 && !time.Now().Before(p.restUntil):
		p.session = m.Session()
	}
}

// finish takes over the acknowledgement of a job that has succeeded. It reports
// false if that is left to the loop.
func (p *prefetcher[T]) finish(m *Message[T]) bool {
	if len(m.Result) > maxBatchResult || !m.Valid() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session == nil || p.waiting >= p.batch || len(p.finished) >= p.retry.Prefetch+2*maxBatch {
		return false
	}
	m.Result = bytes.Clone(m.Result) // the function may reuse it for its next job
	p.finished = append(p.finished, m)
	p.signal()
	return true
}

// isSuspect reports whether a job must be kept apart from prefetched ones, because a
// crash costs each of them an attempt. Either it has come back without a retry's
// delay, so it may have crashed its last worker, or it has no attempt to spare.
func (p *prefetcher[T]) isSuspect(m *Message[T]) bool {
	return m.attempts > 1 && (m.entry.due == 0 || p.retry.attemptsLeft(m) <= 0)
}

// beginSuspect waits until p holds no job. It gets none until endSuspect.
func (p *prefetcher[T]) beginSuspect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspects++
	p.restLocked()
	for !p.settled() {
		p.changed.Wait()
	}
}

// settled reports whether run has written everything. The loops of a Work that
// stops do not wait for that.
func (p *prefetcher[T]) settled() bool {
	return p.stopped || !p.writing && len(p.finished)+len(p.unwanted) == 0
}

func (p *prefetcher[T]) endSuspect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspects--
}

// rest pauses prefetching. It gives the buffered jobs back to the queue, and those
// that are being claimed. For a while the loops then work by themselves.
func (p *prefetcher[T]) rest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.restLocked()
}

func (p *prefetcher[T]) restLocked() {
	for _, b := range p.buffer {
		p.unwanted = append(p.unwanted, b.Message)
	}
	p.buffer, p.bytes = nil, 0
	p.session, p.window, p.restUntil = nil, 1, time.Now().Add(prefetchRest)
	p.signal()
	p.changed.Broadcast()
}

// stop gives the buffered jobs back, and ends prefetching for good.
func (p *prefetcher[T]) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	p.restLocked()
}

func (p *prefetcher[T]) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// run writes one round after another, until ctx is done and p holds no job.
func (p *prefetcher[T]) run(ctx context.Context) error {
	context.AfterFunc(ctx, p.stop)
	defer p.cleanup.Wait()
	for {
		r, expiry, stopped := p.plan()
		switch {
		case r != nil:
			jobs := p.write(ctx, r)
			p.fill(r, jobs)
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
		p.restLocked()
	}
	claims, acks := p.wanted(), min(len(p.finished), p.batch)
	p.writing = claims+acks+len(p.unwanted) > 0
	if p.writing {
		r = &round[T]{time.Now(), slices.Clone(p.finished[:acks]), p.unwanted, p.session, claims}
		p.finished, p.unwanted = slices.Delete(p.finished, 0, acks), nil
		return r, nil, false
	}
	p.changed.Broadcast()
	if len(p.buffer) > 0 {
		expiry = time.After(maxHold - time.Since(p.buffer[0].since))
	}
	return nil, expiry, p.stopped
}

// wanted returns how many jobs to claim: one for each loop that waits, and as many
// more as the loops finish during two rounds. It is 0 while all loops are busy and
// none has finished a job.
func (p *prefetcher[T]) wanted() int {
	if p.session == nil || p.waiting+len(p.finished) == 0 {
		return 0
	}
	horizon := min(max(2*p.commit, time.Millisecond), maxQuick)
	byTime := float64(p.loops) * float64(horizon) / float64(max(p.pace, 1))
	ahead := int(min(byTime, float64(min(p.retry.Prefetch, maxBufferBytes/max(p.largest, 1)))))
	// A claim counts an attempt before its job is known, and that may be its last. So
	// nothing that could crash the process may run until the batch has been read.
	if p.retry.Times > 0 && (p.waiting < p.loops || len(p.buffer) > 0) {
		ahead = 0
	}
	return max(0, min(p.waiting+ahead-len(p.buffer), max(p.window, p.waiting), p.batch))
}

// fill puts the jobs that a round has claimed into the buffer.
func (p *prefetcher[T]) fill(r *round[T], jobs []*Message[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.changed.Broadcast()
	now := time.Now()
	p.commit = now.Sub(r.began)
	if slices.ContainsFunc(jobs, p.isSuspect) {
		p.restLocked()
	}
	switch {
	case p.restUntil.After(r.began):
		p.unwanted = append(p.unwanted, jobs...)
		return
	case r.claims == 0:
		return
	case len(jobs) < r.claims: // no job is free, and only the loops can wait for one
		p.session, p.window = nil, max(len(jobs), 1)
	default:
		p.window = max(p.window, 2*len(jobs))
	}
	p.largest = 0
	for _, m := range jobs {
		size := len(m.stored.Data)
		p.largest = max(p.largest, size)
		if len(p.buffer) >= p.waiting && p.bytes+size > maxBufferBytes {
			p.unwanted = append(p.unwanted, m)
			continue
		}
		p.buffer, p.bytes = append(p.buffer, bufferedJob[T]{m, now}), p.bytes+size
	}
}

// shrink halves the batches, after one was too large for a transaction.
func (p *prefetcher[T]) shrink(tried int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.batch = max(tried/2, 1)
}
