// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"
)

const (
	// BreakGap is the longest time between two breaks of one series.
	BreakGap = time.Second

	// usefulLife is how long streams must work, in multiples of their handshakes, so that small
	// calls end. The longest is one whose receiver makes a call of its own, and has to dial for that.
	usefulLife = 5
)

// breaks records when calls have found the streams to a member broken. That may be in a
// handshake. A timeout is no break, and neither is a refused dial. The zero value is ready to use.
type breaks struct {
	mu          sync.Mutex // guards the fields below
	first, last time.Time  // of the newest series
}

// add records the break of a pool's stream, or for nil that of a handshake.
func (b *breaks) add(s *stream) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.last) > BreakGap {
		b.first = now
	}
	if s != nil && s.answered.After(s.usefulFrom) && s.answered.After(b.first) {
		b.first = s.answered
	}
	b.last = now
}

// Breaks returns the start and the end of the newest series of broken streams to a member. Both
// are zero if none has broken. Breaks do little harm if the streams last for many round
// trips, so a series begins only after the last call on such a stream.
func (n *Net) Breaks(id string) (first, last time.Time) {
	b := &n.peer(id).breaks
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.first, b.last
}
