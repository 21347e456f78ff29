// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"errors"
	"sync"
	"time"
)

// minRaces is how many idle loops may race for a job at once while no job runs.
const minRaces = 4

// errThrottled means that a loop has given up its slot instead of claiming a job.
var errThrottled = errors.New("the process is too busy for another job")

// slots keep the loops of a Work from claiming jobs that its throttle would not let
// start. Other instances get those jobs. The throttle's mutex guards all fields.
type slots struct {
	taken int       // above the throttle's capacity until enough loops have noticed
	freed sync.Cond // for loops without a slot

	races   int // of idle loops, under way
	mayRace sync.Cond
}

// vacant returns how many slots are free. It is negative if too many are taken.
func (t *throttle) vacant() int { return t.capacity() - t.taken }

func (t *throttle) offerSlots() {
	for range t.vacant() {
		t.freed.Signal()
	}
}

// loopSlot is one loop's permission to claim jobs.
type loopSlot struct {
	throttle *throttle
	held     bool
	worked   time.Time // when its last job ended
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

// beginRace waits until the loop may race for a job. Otherwise all idle loops would
// claim from a new backlog before its first job has shown what it costs. Where the
// ensemble chooses jobs, idleLoops has that effect.
func (s *loopSlot) beginRace() (end func()) {
	if s == nil || time.Since(s.worked) < growEvery { // Its next job only replaces the last.
		return func() {}
	}
	t := s.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.races >= max(minRaces, t.jobs) {
		t.mayRace.Wait()
	}
	t.races++
	t.mayRace.Signal() // There may be room for the next one too.
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.races--
		t.mayRace.Signal()
	}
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
