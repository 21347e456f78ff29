// SPDX-License-Identifier: Apache-2.0

package jobrun

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/shutdown"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// AnnounceUse registers a queue or a cron job with the metrics until done is
// called, so that its counters are exported as 0 before the first run (see
// timings.Table.Use).
func AnnounceUse(s *zk.Session, r timings.Recipe, path string, kinds ...string) (done func()) {
	return timings.Of(s.Member()).Use(r, s.FullPath(path), kinds...)
}

// Begin starts timing one run of a queue's job or a cron job.
func Begin(s *zk.Session, r timings.Recipe, path, kind string) *timings.Run {
	return timings.Of(s.Member()).Begin(r, s.FullPath(path), path, kind)
}

// Run calls the user's function for a job, and turns a panic into an error.
// Otherwise one bad job would crash each instance that picked it up, one after
// another, and the ensemble would lose its quorum.
func Run(fn func() error) error {
	return fault.Isolate(func() error {
		err := fn()
		if err != nil {
			_ = err.Error() // if err holds a nil pointer, Error panics here, where Isolate catches it
		}
		return err
	})
}

// FailedByShutdown reports whether a job's failure may have been caused by a
// shutdown. Once ctx is done, any error counts, because an interrupted job does
// not always return the context's error. For example, a killed subprocess
// returns its own error. A panic never counts.
func FailedByShutdown(ctx context.Context, err error) bool {
	_, panicked := errors.AsType[*fault.PanicError](err)
	return err != nil && ctx.Err() != nil && !panicked
}

// Outcome returns the outcome to record in the metrics for a job that
// returned err. ctx is the context that is canceled on shutdown.
func Outcome(ctx context.Context, err error) timings.Outcome {
	if FailedByShutdown(ctx, err) {
		return timings.Canceled
	}
	return OutcomeOfCall(ctx, err)
}

// OutcomeOfCall is like Outcome, for a call whose errors can be trusted to say
// whether it was canceled, such as a wait for a lock.
func OutcomeOfCall(ctx context.Context, err error) timings.Outcome {
	switch {
	case err == nil:
		return timings.OK
	case fault.Ended(ctx, err):
		return timings.Canceled
	}
	return timings.Failed
}

// StuckAfter is how long a job's handler may keep running after its context is
// done before the job is reported as stuck. It is long enough for a handler to
// clean up, and short enough for the report to appear before a process that is
// shutting down is killed.
const StuckAfter = 5 * time.Second

// AnnounceJobs tells s's member about the state of this process's jobs, until
// end is called. A voter that is shutting down uses this information to keep
// the quorum alive until the jobs have stored their outcomes (D79).
//
// The member is told one of these states:
//
//   - RunningJobs, while ctx is not done and the busy callback returns true.
//   - FinishingJobs, once ctx is done.
//   - NoJobs, otherwise.
//
// The argument named running is the context that cancels the jobs. If
// StuckAfter has passed since that context was canceled, FinishingJobs changes
// to NoJobs, so that no voter waits for a stuck job.
func AnnounceJobs(ctx, running context.Context, s *zk.Session, busy func() bool) (end func()) {
	patience, cancel := call.WithGrace(running, StuckAfter)
	remove := shutdown.Of(s.Context()).AddWorker(func() shutdown.JobState {
		switch {
		case ctx.Err() != nil && patience.Err() == nil:
			return shutdown.FinishingJobs
		case ctx.Err() == nil && busy():
			return shutdown.RunningJobs
		}
		return shutdown.NoJobs
	})
	return func() {
		remove()
		cancel()
	}
}
