// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// NewSharded returns a sharded queue at /s.
func NewSharded(s zk.SessionSource, threshold, shards int) *recipes.ShardedQueue[int] {
	return &recipes.ShardedQueue[int]{Session: s, Path: "/s", Threshold: threshold, MaxShards: shards}
}

// EachLayout runs fn with a queue and its dead-letter queue in each layout.
func EachLayout(t *testing.T,
	fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *recipes.Queue[string]),
) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				src := Source(ctx, c.Member(0))
				fn(t, ctx, c, &recipes.Queue[string]{Session: src, Path: "/app/jobs", Layout: layout},
					&recipes.Queue[string]{Session: src, Path: "/app/dead", Layout: layout})
			})
		})
	}
}

// ListJobs lists a queue, undecodable jobs included.
func ListJobs[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T]) (list []recipes.Job[T]) {
	t.Helper()
	for job, err := range q.Jobs(ctx, "") {
		if _, bad := errors.AsType[*recipes.DecodeError](err); !bad {
			testkit.Must(t, err)
		}
		list = append(list, job)
	}
	return list
}

// WorkUntil runs a worker until q has n jobs, and returns those.
func WorkUntil[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T], n int,
	work func(context.Context) error,
) []recipes.Job[T] {
	t.Helper()
	some, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- work(some) }()
	Eventually(t, fmt.Sprintf("%s does not get %d jobs", q.Path, n), func() bool {
		// Len fails if work ends the session during a client's read.
		length, err := q.Len(ctx)
		return err == nil && length == n
	})
	stop()
	if err := <-done; !recipes.Ended(some, err) {
		t.Fatalf("got %v, want the context's error", err)
	}
	return ListJobs(t, ctx, q)
}

// FailAll fails every job until dead has n.
func FailAll(t *testing.T, ctx context.Context, jobs, dead *recipes.Queue[string], times, n int) []recipes.Job[string] {
	t.Helper()
	return WorkUntil(t, ctx, dead, n, func(ctx context.Context) error {
		retry := recipes.Retry[string]{Times: times, Failed: dead}
		return jobs.Work(ctx, 4, retry, func(_ context.Context, m *recipes.Message[string]) error {
			return errors.New("cannot send " + m.Value)
		})
	})
}

// WantDeadLetter checks the data, the error and the attempts of a dead letter.
func WantDeadLetter[T any](t *testing.T, job recipes.Job[T], data, cause string, attempts int) {
	t.Helper()
	if string(job.Data) != data || !strings.Contains(job.Error, cause) || job.Attempts != attempts {
		t.Errorf("dead letter %s after %d attempts with %q, want %s after %d with %q",
			job.Data, job.Attempts, job.Error, data, attempts, cause)
	}
}

// StartWork runs Work until stop is called, which waits for it.
func StartWork[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T], n int, retry recipes.Retry[T],
	do func(context.Context, *recipes.Message[T]) error,
) (stop func()) {
	working, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- q.Work(working, n, retry, do) }()
	return sync.OnceFunc(func() {
		cancel()
		if err := <-done; !recipes.Ended(working, err) {
			t.Errorf("Work: %v, want the end of its context", err)
		}
	})
}

// Enqueue fails unless the job is added, or dropped, as wanted.
func Enqueue(t *testing.T, ctx context.Context, q *recipes.Queue[string], job string,
	opt recipes.EnqueueOptions, want bool,
) {
	t.Helper()
	if added, err := q.Enqueue(ctx, job, opt); added != want || err != nil {
		t.Fatalf("%s with %+v: added %v, %v, want %v", job, opt, added, err, want)
	}
}

// NewQueue returns a queue at /q.
func NewQueue(s zk.SessionSource) *recipes.Queue[int] { return recipes.NewQueue[int](s, "/q") }

// PutAfter adds a job that is due after d.
func PutAfter[T any](ctx context.Context, q *recipes.Queue[T], item T, d time.Duration) error {
	_, err := q.Enqueue(ctx, item, recipes.EnqueueOptions{Delay: d})
	return err
}
