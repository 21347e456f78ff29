// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/zkpath"
)

// Timing summarizes how long the lock waits or job runs of one kind, path and
// outcome have taken.
type Timing struct {
	// Kind is "lock" for waits in Lock, KeyedLock, RWLock, LockAll and Semaphore,
	// "job" for runs in Queue.Work, and "cron" for runs of a scheduled job.
	Kind string
	// Path is the Path of the Queue or the Cron. For a lock it is the parent's,
	// because programs often have a lock for each user or file. Equal paths in two
	// Trees count together. After 64 paths of a kind, further ones count as "other".
	Path string
	// Outcome is "ok", "error", or "canceled" if the caller's context was done
	// or Queue.Cancel has ended the job.
	Outcome   string
	Durations zk.Summary[time.Duration]
}

// Timings returns the metrics of the recipes that have run on m's sessions,
// sorted by kind, path and outcome. A nil m stands for all sessions of this
// process that have no member. Package admin exports them to Prometheus. It is
// safe for concurrent use.
func Timings(m *zk.Member) []Timing {
	var list []Timing
	for _, r := range timings.Of(m).ReadInSession() {
		for o := range timings.Outcomes {
			if took := r.ByOutcome[o]; took.Count > 0 {
				list = append(list, Timing{Kind: r.Recipe.String(), Path: r.Path, Outcome: o.String(), Durations: took})
			}
		}
	}
	return list
}

// announceUse tells the metrics of a queue or a schedule, as timings.Table.Use does.
func announceUse(s *zk.Session, r timings.Recipe, path string, kinds ...string) (done func()) {
	return timings.Of(s.Member()).Use(r, s.FullPath(path), kinds...)
}

// beginRun begins to measure the run of a job.
func beginRun(s *zk.Session, r timings.Recipe, path, kind string) *timings.Run {
	return timings.Of(s.Member()).Begin(r, s.FullPath(path), path, kind)
}

// runJob calls a job's function. A panic becomes an error. Otherwise one bad job
// would crash one instance after the other, and with them the quorum.
func runJob(fn func() error) error {
	return isolate(func() error {
		err := fn()
		if err != nil {
			_ = err.Error() // if err holds a nil pointer, Error panics here, where isolate catches it
		}
		return err
	})
}

// failedByShutdown reports whether a shutdown may be why a job has failed. Any
// error may mean that: a command that is killed, for example, does not return
// the context's. A panic does not.
func failedByShutdown(ctx context.Context, err error) bool {
	_, panicked := errors.AsType[*panicError](err)
	return err != nil && ctx.Err() != nil && !panicked
}

// outcomeOfRun is for a job that has returned err. ctx ends with a shutdown.
func outcomeOfRun(ctx context.Context, err error) timings.Outcome {
	if failedByShutdown(ctx, err) {
		return timings.Canceled
	}
	return outcomeOfCall(ctx, err)
}

func outcomeOfCall(ctx context.Context, err error) timings.Outcome {
	switch {
	case err == nil:
		return timings.OK
	case Ended(ctx, err):
		return timings.Canceled
	}
	return timings.Failed
}

// beginWait begins to measure a wait for the lock at a path. Its label is not that of the
// whole tree, because a Tree for each user would use up the labels.
func beginWait(s *zk.Session, lock string) *timings.Run {
	dir := zkpath.Parent(lock)
	return timings.Of(s.Member()).Begin(timings.Lock, dir, dir, "")
}

// endWait is deferred by a call that waits for a lock.
func endWait(ctx context.Context, wait *timings.Run, err *error) { wait.End(outcomeOfCall(ctx, *err)) }
