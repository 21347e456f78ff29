// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"
)

// forwards tracks the calls that carry this member's batches to the leader. The leader
// responds at once to a copy of a batch that it has. So if no call gets a response, the
// batch is stuck on the link, where the leader cannot see it. The zero value is ready to use.
type forwards struct {
	mu      sync.Mutex // guards the fields below
	running int
	due     time.Time // when one of the running calls should have had a response
}

func (f *forwards) begin(timeout time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running++
	if f.running == 1 {
		f.due = time.Now().Add(timeout)
	}
}

func (f *forwards) end(timeout time.Duration, timedOut bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running--
	if !timedOut {
		f.due = time.Now().Add(timeout)
	}
}

func (f *forwards) stuck() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.running > 0 && time.Now().After(f.due)
}
