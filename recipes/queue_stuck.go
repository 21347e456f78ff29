// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/timings"
)

// stuckAfter is how long a job's function may take to return once its context is
// done. It leaves time to clean up, and to report the job before a process that
// shuts down is killed.
const stuckAfter = 5 * time.Second

// watchWithin is how soon the context of a running job is watched.
const watchWithin = 100 * time.Millisecond

// StuckJobs returns how many jobs are stuck on m's sessions, by the Path of their
// Queue. A job is stuck if its function in [Queue.Work] has not returned 5 s after
// the end of its context, as by [Retry.Timeout] or a shutdown. Queues without such
// jobs are left out. Otherwise it is like Timings.
func StuckJobs(m *zk.Member) map[string]int {
	stuck := map[string]int{}
	for q, n := range timings.Of(m).Stuck() {
		stuck[q.InSession] += n
	}
	return stuck
}

// stuckWatch watches the running job of one loop. Quick jobs share one timer, and most
// end before it fires, because a watch or a timer for each would slow them down.
type stuckWatch[T any] struct {
	worker *worker[T]

	mu    sync.Mutex      // guards the fields below
	timer *time.Timer     // nil unless it is due
	job   *Message[T]     // nil between two jobs
	ctx   context.Context // of job
	done  chan struct{}   // closed when job ends; nil until that is watched
}

func (s *stuckWatch[T]) begin(ctx context.Context, m *Message[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.job, s.ctx = m, ctx
	if s.timer == nil {
		s.timer = time.AfterFunc(watchWithin, s.watch)
	}
}

func (s *stuckWatch[T]) watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = nil
	if s.job == nil {
		return
	}
	ctx, m, done := s.ctx, s.job, make(chan struct{})
	s.done = done
	context.AfterFunc(ctx, func() { s.worker.reportIfStuck(ctx, m, done) })
}

func (s *stuckWatch[T]) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done != nil {
		close(s.done)
	}
	s.job, s.ctx, s.done = nil, nil, nil
}

// stop is for the end of the loop.
func (s *stuckWatch[T]) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil {
		s.timer.Stop()
	}
}

// reportIfStuck logs and counts m, whose context has ended, unless its function is done
// in time. Go cannot stop the function, so it keeps its worker.
func (w *worker[T]) reportIfStuck(ctx context.Context, m *Message[T], done <-chan struct{}) {
	cause := context.Cause(ctx)
	if errors.Is(cause, ErrReleased) { // The function has ended the job itself.
		return
	}
	select {
	case <-done:
		return
	case <-time.After(stuckAfter):
	}
	// The worker's own logger may block, and the count must not wait for that.
	m.Session().Logger().With("queue", w.path).Error("job is stuck: its function ignores the end of its context",
		m.logArgs("attempt", m.attempts, "cause", cause)...)
	s := m.Session()
	defer timings.Of(s.Member()).AddStuck(timings.Queue{Path: s.FullPath(w.path), InSession: w.path})()
	<-done
}
