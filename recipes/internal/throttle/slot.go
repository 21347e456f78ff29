// SPDX-License-Identifier: Apache-2.0

package throttle

import "errors"

// ErrThrottled means that a worker gave up its slot instead of claiming a job,
// because the throttle has reduced the number of jobs that may run.
var ErrThrottled = errors.New("the process is too busy for another job")

// vacant returns how many more workers may get a slot. It is negative if more
// slots are taken than the throttle currently allows.
func (t *Throttle) vacant() int { return t.capacity() - t.taken }

func (t *Throttle) offerSlots() {
	for range t.vacant() {
		t.freed.Signal()
	}
}

// Slot is one worker's permission to claim jobs. The throttle, which limits
// concurrent jobs when the process is short of CPU, has a limited number of
// slots. A worker without a slot claims nothing, so a job that could not start
// here remains available to other instances.
type Slot struct {
	throttle *Throttle
	held     bool
}

// NewSlot returns the Slot of a new worker, which does not hold it yet.
func (t *Throttle) NewSlot() *Slot { return &Slot{throttle: t} }

// Acquire blocks until the worker holds a slot, and so may claim a job. It
// needs no context, because when Work stops, each worker that exits releases
// its slot and thereby unblocks the next worker.
func (s *Slot) Acquire() {
	if s.Keep() {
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

// Keep reports whether the worker still holds its slot, and so may claim a job.
// If too many slots are taken, Keep gives up the slot and returns false. It
// always returns true if s is nil, which is the case for consumers outside
// Work.
func (s *Slot) Keep() bool {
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

// Release gives up the slot when the worker exits.
func (s *Slot) Release() {
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.held {
		t.taken--
		t.freed.Signal()
	}
}
