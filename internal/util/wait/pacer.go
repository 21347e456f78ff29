// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"math/rand/v2"
	"time"
)

// A Pacer spaces out the attempts of one call that retries after conflicts.
//
// Of the callers that read the same data and then write it conditionally, only
// one succeeds in the time that an attempt takes. If the others all retried
// immediately, n callers would make about n²/2 writes. To avoid that, they must
// spread their attempts over as much time as n attempts take. No fixed delay
// can do so, because an attempt takes a millisecond on one ensemble and a
// hundred times as long on another. A Pacer therefore measures its pauses in
// attempts, and finds n by multiplying them after each conflict.
//
// The first retry is immediate, because a single conflict may only mean that
// the caller has read stale data. The zero value is ready for use, but does not
// time the first attempt.
type Pacer struct {
	// Crowd is how many competitors the call expects once it has to pause. Starting
	// with pauses that suit them saves the conflicts that would find their number.
	Crowd int

	began    time.Time     // when the current attempt began
	shortest time.Duration // of all attempts so far, so that an outage does not lengthen the pauses
	spread   int           // the last pause was at most this many attempts long
}

const (
	spreadGrowth = 4
	maxSpread    = 256

	minAttempt = 500 * time.Microsecond // for clocks that are too coarse to time an attempt
	maxPause   = 30 * time.Second
)

// NewPacer returns a Pacer for a call whose first attempt begins now.
func NewPacer() Pacer { return Pacer{began: time.Now()} }

// Pause is called after a conflict, and blocks until the next attempt should
// begin. It returns the context's error if ctx is done during the pause.
func (p *Pacer) Pause(ctx context.Context) error {
	defer p.Begin()
	if bound := p.Conflict(ctx); bound > 0 && !Sleep(ctx, rand.N(bound)) {
		return Cause(ctx)
	}
	return nil
}

// Conflict is like Pause, for a caller that has its own way to wait. That caller
// should pause for a random time up to the result, and must then call Begin.
func (p *Pacer) Conflict(ctx context.Context) time.Duration {
	took := max(time.Since(p.began), minAttempt)
	if p.spread == 0 {
		p.shortest, p.spread = took, 1
		return 0
	}
	p.shortest, p.spread = min(p.shortest, took), min(max(p.spread*spreadGrowth, p.Crowd), maxSpread)
	bound := min(min(p.shortest, maxPause)*time.Duration(p.spread), maxPause)
	if deadline, ok := ctx.Deadline(); ok {
		// Leave time for another attempt, or the call would sleep until it fails.
		bound = min(bound, max(time.Until(deadline)-2*p.shortest, p.shortest))
	}
	return bound
}

// Among lowers a bound from Conflict, for a caller that knows that it competes
// with only n callers.
func (p *Pacer) Among(n int, bound time.Duration) time.Duration {
	if n < p.spread {
		return bound / time.Duration(p.spread) * time.Duration(n)
	}
	return bound
}

// Shortest returns how long the quickest attempt that ended in a conflict took.
func (p *Pacer) Shortest() time.Duration { return p.shortest }

// Begin records that an attempt begins now.
func (p *Pacer) Begin() { p.began = time.Now() }
