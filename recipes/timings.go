// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/jobrun"
)

// Timing summarizes the durations of the lock waits or job runs that have the
// same kind, path and outcome. See [Timings].
type Timing struct {
	// Kind is "lock" for waits in Lock, KeyedLock, RWLock, LockAll and Semaphore,
	// "job" for runs in Queue.Work, and "cron" for runs of a scheduled job.
	Kind string
	// Path says which recipe was timed. For a Queue or a Cron, it is the
	// recipe's Path field. For a lock, it is the parent of the lock's path,
	// because programs often have one lock per user or file. If recipes in two
	// different Trees have the same path, their timings are combined.
	//
	// At most 64 paths are tracked for each Kind. Any further paths are
	// combined under the Path "other".
	Path string
	// Outcome is "ok", "error" or "canceled". It is "canceled" if the caller's
	// context was done, or if the job was canceled with Queue.Cancel or
	// Tenant.Cancel.
	Outcome   string
	Durations zk.Summary[time.Duration]
}

// Timings returns how long lock waits and job runs have taken on m's sessions,
// sorted by kind, path and outcome. Pass a nil m to get the timings of all
// sessions in this process that do not belong to a member, such as those of a
// *zk.Remote client. Package admin exports these metrics to Prometheus.
//
// Timings is safe for concurrent use.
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

// StuckJobs returns the number of stuck jobs on m's sessions, keyed by the Path
// of their Queue. Queues without stuck jobs are omitted.
//
// A job is stuck if its handler in [Queue.Work] is still running 5 s after the
// handler's context was canceled, for example by [Retry.Timeout] or by a
// shutdown.
//
// As with [Timings], a nil m selects all sessions in this process that have no
// member. StuckJobs is safe for concurrent use.
func StuckJobs(m *zk.Member) map[string]int {
	stuck := map[string]int{}
	for q, n := range timings.Of(m).Stuck() {
		stuck[q.InSession] += n
	}
	return stuck
}

// beginWait starts timing a wait for the lock at the given path. The metric's
// label is the lock's parent directory as the session sees it, not the full
// path. With full paths, a program that has one Tree per user would exhaust the
// limited number of labels.
func beginWait(s *zk.Session, lock string) *timings.Run {
	dir := zkpath.Parent(lock)
	return timings.Of(s.Member()).Begin(timings.Lock, dir, dir, "")
}

// endWait records the duration and the outcome of a wait that beginWait
// started. Call it with defer.
func endWait(ctx context.Context, wait *timings.Run, err *error) {
	wait.End(jobrun.OutcomeOfCall(ctx, *err))
}
