// SPDX-License-Identifier: Apache-2.0

package base

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// AnnounceUse registers a queue or a cron job with the metrics until done is
// called, so that its counters are exported as 0 before the first run (see
// timings.Table.Use).
func AnnounceUse(s *zk.Session, r timings.Recipe, path string, kinds ...string) (done func()) {
	return timings.Of(s.Member()).Use(r, s.FullPath(path), kinds...)
}

// BeginRun starts timing one run of a queue's job or a cron job.
func BeginRun(s *zk.Session, r timings.Recipe, path, kind string) *timings.Run {
	return timings.Of(s.Member()).Begin(r, s.FullPath(path), path, kind)
}

// RunJob calls the user's function for a job, and turns a panic into an error.
// Otherwise one bad job would crash each instance that picked it up, one after
// another, and the ensemble would lose its quorum.
func RunJob(fn func() error) error {
	return fault.Isolate(func() error {
		err := fn()
		if err != nil {
			_ = err.Error() // if err holds a nil pointer, Error panics here, where isolate catches it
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

// OutcomeOfRun returns the outcome to record in the metrics for a job that
// returned err. ctx is the context that is canceled on shutdown.
func OutcomeOfRun(ctx context.Context, err error) timings.Outcome {
	if FailedByShutdown(ctx, err) {
		return timings.Canceled
	}
	return outcomeOfCall(ctx, err)
}

func outcomeOfCall(ctx context.Context, err error) timings.Outcome {
	switch {
	case err == nil:
		return timings.OK
	case fault.Ended(ctx, err):
		return timings.Canceled
	}
	return timings.Failed
}

// BeginWait starts timing a wait for the lock at the given path. The metric's
// label is the lock's parent directory as the session sees it, not the full
// path. With full paths, a program that has one Tree per user would exhaust the
// limited number of labels.
func BeginWait(s *zk.Session, lock string) *timings.Run {
	dir := zkpath.Parent(lock)
	return timings.Of(s.Member()).Begin(timings.Lock, dir, dir, "")
}

// EndWait records the duration and the outcome of a wait that BeginWait
// started. Call it with defer.
func EndWait(ctx context.Context, wait *timings.Run, err *error) { wait.End(outcomeOfCall(ctx, *err)) }

// StuckAfter is how long a job's handler may keep running after its context is
// done before the job is reported as stuck. It is long enough for a handler to
// clean up, and short enough for the report to appear before a process that is
// shutting down is killed.
const StuckAfter = 5 * time.Second
