// SPDX-License-Identifier: Apache-2.0

package recipes

import "errors"

// errThrottled means that a loop has given up its slot instead of claiming a job.
var errThrottled = errors.New("the process is too busy for another job")

// vacant returns how many slots are free. It is negative if too many are taken.
func (t *throttle) vacant() int { return t.capacity() - t.taken }

func (t *throttle) offerSlots() {
	for range t.vacant() {
		t.freed.Signal()
	}
}

// loopSlot is one loop's permission to claim jobs. It keeps the loop from claiming a job
// that the throttle would not let start, so other instances get that job.
type loopSlot struct {
	throttle *throttle
	held     bool
}

// acquire waits until the loop may claim a job. It needs no context: when Work stops,
// each loop that ends frees its slot for the next.
func (s *loopSlot) acquire() {
	if s.keep() {
		return
	}
	t := s.throttle
	t.warn()
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.vacant() <= 0 {
		t.freed.Wait()
	}
	t.taken++
	s.held = true
}

// keep reports whether the loop may still claim a job. If not, it has lost its slot.
// s is nil for a consumer outside Work.
func (s *loopSlot) keep() bool {
	if s == nil {
		return true
	}
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.held && t.vacant() < 0 {
		t.taken--
		s.held = false
	}
	return s.held
}

// release is for the end of the loop.
func (s *loopSlot) release() {
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.held {
		t.taken--
		t.freed.Signal()
	}
}
