// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"
	"errors"
	"iter"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// List is like q.JobsByStatus. If tenant is not empty, it lists only the jobs of
// that tenant, and does not read the jobs of other tenants.
func List(
	ctx context.Context, q *recipes.Queue[[]byte], tenant string, status recipes.JobStatus, after string,
) iter.Seq2[recipes.Job[[]byte], error] {
	if tenant == "" {
		return q.JobsByStatus(ctx, status, after)
	}
	return func(yield func(recipes.Job[[]byte], error) bool) {
		matches := filters[status]
		if matches == nil {
			why := errors.New("the status is waiting, delayed, scheduled, retrying, running or failed")
			yield(recipes.Job[[]byte]{}, &zk.Error{Op: "list jobs", Path: q.Path, Code: zk.ErrBadArguments, Err: why})
			return
		}
		for job, err := range q.Tenant(tenant).Jobs(ctx, after) {
			if (err != nil || matches(job.Status, job.Attempts)) && !yield(job, err) {
				return
			}
		}
	}
}

// filters has a test for each status by which jobs can be listed.
var filters = map[recipes.JobStatus]func(status recipes.JobStatus, attempts int) bool{
	"":                   func(recipes.JobStatus, int) bool { return true },
	recipes.JobWaiting:   func(s recipes.JobStatus, _ int) bool { return s == recipes.JobWaiting },
	recipes.JobRunning:   func(s recipes.JobStatus, _ int) bool { return s == recipes.JobRunning },
	recipes.JobFailed:    func(s recipes.JobStatus, _ int) bool { return s == recipes.JobFailed },
	recipes.JobDelayed:   func(s recipes.JobStatus, _ int) bool { return s == recipes.JobDelayed },
	recipes.JobScheduled: func(s recipes.JobStatus, n int) bool { return s == recipes.JobDelayed && n == 0 },
	recipes.JobRetrying:  func(s recipes.JobStatus, n int) bool { return s == recipes.JobDelayed && n > 0 },
}
