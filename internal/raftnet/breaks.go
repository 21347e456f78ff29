// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync"
	"time"
)

// BreakGap is the longest time between two breaks of one series.
const BreakGap = time.Second

// breaks records when calls have found the streams to a member broken. That may be in a
// handshake. A timeout is no break, and neither is a refused dial. The zero value is ready to use.
type breaks struct {
	mu          sync.Mutex // guards the fields below
	first, last time.Time  // of the newest series
}

func (b *breaks) add() {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.last) > BreakGap {
		b.first = now
	}
	b.last = now
}

// Breaks returns the first and the last of the newest series of broken streams to a member.
// Both are zero if none has broken.
func (n *Net) Breaks(id string) (first, last time.Time) {
	b := &n.peer(id).breaks
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.first, b.last
}
