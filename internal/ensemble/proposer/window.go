// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"slices"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// A batch follows others that are still in flight only while those wait mainly
// for the links (D11). If they wait for a processor, a disk or a leader, calls are
// better off in the queue. There they share a batch, and can be withdrawn.
//
// Callers that write again as soon as they have an answer are also better off in
// one batch, if they fit: see linger. Spread over several, they would wait for
// each other's turn in raft, which sends a follower one request at a time.

const (
	// MaxInflight is how many batches a member has in flight at most.
	MaxInflight = 8

	// No batch follows others that have more bytes than a second carries at the last
	// batch's rate, within these bounds. They would share a low-bandwidth link, and time out.
	minInflightBytes = 32 << 10
	maxInflightBytes = MaxInflight * state.MaxBatchBytes

	// maxTrips is how many round trips a batch may take, and still count as waiting for the links.
	maxTrips = 8

	// minSpacing is the least time between batches that overlap, which bounds their cost.
	minSpacing = time.Millisecond

	// Callers count as writing again at once if this share of about the last recentCalls has.
	mostlyPrompt = 0.75
	recentCalls  = 32
)

// window is the batches in flight.
type window struct {
	batches     []*Inflight   // the oldest first
	took        time.Duration // the last one that was applied
	rate        float64       // its bytes for each second of that
	answered    time.Time     // when it was applied
	prompt      float64       // the share of recent calls that came within maxLinger of an answer
	unorderedIn uint64        // the last term in which one has overtaken another in the log
}

func (w *window) oldest() *Inflight {
	if len(w.batches) == 0 {
		return nil
	}
	return w.batches[0]
}

func (w *window) bytes() (n int) {
	for _, b := range w.batches {
		n += len(b.Data)
	}
	return n
}

// noteCall records that a call has joined the queue.
func (w *window) noteCall(at time.Time) {
	w.prompt -= w.prompt / recentCalls
	if at.Sub(w.answered) <= maxLinger {
		w.prompt += 1.0 / recentCalls
	}
	if n := len(w.batches); n > 0 && w.batches[n-1].followed.IsZero() {
		w.batches[n-1].followed = at
	}
}

// noteApplied records that the oldest batch has its results.
func (w *window) noteApplied() {
	b := w.oldest()
	w.answered = time.Now()
	w.took = w.answered.Sub(b.packed)
	w.rate = float64(len(b.Data)) / w.took.Seconds()
}

// dropLocked takes the n oldest batches out of the window.
func (p *Proposer) dropLocked(n int) (dropped []*Inflight) {
	w := &p.inflight
	dropped, w.batches = slices.Clone(w.batches[:n]), slices.Delete(w.batches, 0, n)
	if len(w.batches) > 0 {
		wait.Signal(p.wake)
	}
	return dropped
}

func (p *Proposer) roundTrip() time.Duration {
	if p.cfg.RoundTrip == nil {
		return 0
	}
	return p.cfg.RoundTrip()
}

// awaitRoom returns when the member stops, or a batch may follow the newest. It reports
// whether that one is done by then. With a trip of 0, no batch follows before.
func (p *Proposer) awaitRoom(trip time.Duration) (done bool) {
	b := p.newest
	if b == nil {
		return true
	}
	var spaced <-chan time.Time
	if trip > 0 {
		// Batches in a burst would fill the window, and leave a gap of a whole batch's time.
		p.mu.Lock()
		spaced = time.After(max(p.inflight.took/MaxInflight, minSpacing) - time.Since(b.packed))
		p.mu.Unlock()
	}
	for wake := (chan struct{})(nil); wake == nil || !p.mayOverlap(trip); {
		select {
		case <-spaced:
			wake = p.wake
		case <-wake:
		case <-b.done:
			p.newest = nil
			return true
		case <-p.life.Done():
			return false
		}
	}
	return false
}

// mayOverlap reports whether a call waits, and may follow the batches in flight.
func (p *Proposer) mayOverlap(trip time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &p.inflight
	if len(p.queue) == 0 || len(w.batches) == 0 {
		return false
	}
	room := len(w.batches) < MaxInflight && float64(w.bytes()) < min(max(w.rate, minInflightBytes), maxInflightBytes)
	quick := max(w.took, time.Since(w.oldest().packed)) <= maxTrips*trip
	full := len(p.queue) >= state.MaxBatchRequests || p.bytes >= state.MaxBatchBytes
	return room && quick && (full || w.prompt < mostlyPrompt) && w.unorderedIn < p.cfg.Term()
}

// Ignored reports that the state has passed over a batch in a term. If it has overtaken another,
// it is sent again once it is the oldest. A leader of an earlier release lets that
// happen, and gets one batch at a time for the rest of its term.
func (p *Proposer) Ignored(number, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, b := range p.inflight.batches {
		if i > 0 && b.Number == number {
			b.void, p.inflight.unorderedIn = true, term
		}
	}
}
