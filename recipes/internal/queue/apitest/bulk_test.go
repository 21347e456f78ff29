// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// withStatus returns the jobs that JobsByStatus yields.
func withStatus(t *testing.T, ctx context.Context, q *recipes.Queue[string], status recipes.JobStatus) (jobs []recipes.Job[string]) {
	t.Helper()
	for job, err := range q.JobsByStatus(ctx, status, "") {
		must(t, err)
		jobs = append(jobs, job)
	}
	return jobs
}

func wantValues(t *testing.T, ctx context.Context, q *recipes.Queue[string], status recipes.JobStatus, want ...string) {
	t.Helper()
	var got []string
	for _, job := range withStatus(t, ctx, q, status) {
		got = append(got, job.Value)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("status %q: got %q, want %q", status, got, want)
	}
}

// counts returns a check of what RunNow or Purge returns.
func counts(t *testing.T, want int) func(int, error) {
	return func(n int, err error) {
		t.Helper()
		if n != want || err != nil {
			t.Errorf("got %d jobs, %v, want %d", n, err, want)
		}
	}
}

// addRetry adds a job that has had one attempt, and is due again in a day. No
// other job may be waiting.
func addRetry(t *testing.T, ctx context.Context, q *recipes.Queue[string], value string, opt recipes.EnqueueOptions) {
	t.Helper()
	enqueue(t, ctx, q, value, opt, true)
	m, err := q.Receive(ctx)
	must(t, err)
	must(t, m.Nack(ctx, 24*time.Hour))
}

func TestRunNowKeepsAttemptsIDAndOrderKey(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		addRetry(t, ctx, q, "retry", recipes.EnqueueOptions{ID: "a/b", OrderKey: "k", Priority: 7, Keep: time.Hour})
		enqueue(t, ctx, q, "behind", recipes.EnqueueOptions{OrderKey: "k"}, true)
		enqueue(t, ctx, q, "monday", recipes.EnqueueOptions{Delay: time.Hour}, true)
		enqueue(t, ctx, q, "tuesday", recipes.EnqueueOptions{Delay: 25 * time.Hour}, true)
		wantValues(t, ctx, q, recipes.JobRetrying, "retry")
		wantValues(t, ctx, q, recipes.JobScheduled, "monday", "tuesday")
		wantValues(t, ctx, q, recipes.JobDelayed, "monday", "retry", "tuesday")

		counts(t, 1)(q.RunNow(ctx, recipes.JobRetrying))
		job, err := q.Job(ctx, "a/b")
		if job.Status != recipes.JobWaiting || job.Attempts != 1 || job.OrderKey != "k" || job.Priority != 7 || err != nil {
			t.Errorf("got %+v, %v, want it waiting with one attempt, key k and priority 7", job, err)
		}
		enqueue(t, ctx, q, "twin", recipes.EnqueueOptions{ID: "a/b"}, false)
		counts(t, 0)(q.RunJobsNow(ctx, recipes.JobDelayed, job.Name))

		tuesday := withStatus(t, ctx, q, recipes.JobScheduled)[1].Name
		counts(t, 0)(q.RunJobsNow(ctx, recipes.JobRetrying, tuesday))
		counts(t, 1)(q.RunJobsNow(ctx, recipes.JobDelayed, tuesday, tuesday))
		_, err = q.RunJobsNow(ctx, recipes.JobDelayed, tuesday)
		wants(t, err, zk.ErrNoNode)
		for _, want := range []string{"tuesday", "retry", "behind"} {
			if got, ok, err := q.TryTake(ctx); got != want {
				t.Errorf("took %q, %v, %v, want %q", got, ok, err, want)
			}
		}
		wantValues(t, ctx, q, "", "monday")
	})
}

func TestRunNowResetsEnqueuedOnlyOfAJobThatHasNotRun(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		addRetry(t, ctx, q, "retry", recipes.EnqueueOptions{})
		enqueue(t, ctx, q, "scheduled", recipes.EnqueueOptions{Delay: time.Hour}, true)
		time.Sleep(time.Minute)
		counts(t, 2)(q.RunNow(ctx, recipes.JobDelayed))
		for _, job := range listJobs(t, ctx, q) {
			if reset := time.Since(job.Enqueued) < 30*time.Second; reset != (job.Value == "scheduled") {
				t.Errorf("%s was enqueued %v ago", job.Value, time.Since(job.Enqueued))
			}
		}
	})
}

func TestRunNowWakesWorkersAndRunsEachJobOnce(t *testing.T) {
	testsize.SkipByDefault(t, "it runs many jobs")
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			quietBubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var qs [3]*recipes.Queue[string]
				for i := range qs {
					qs[i] = &recipes.Queue[string]{Session: session(t, ctx, c.Member(i)), Path: "/q", Layout: layout}
				}
				const n = 150
				for range n {
					enqueue(t, ctx, qs[0], "job", recipes.EnqueueOptions{Delay: 24 * time.Hour}, true)
				}
				working, stop := context.WithCancel(ctx)
				var runs, made atomic.Int64
				retry := recipes.Retry[string]{After: 24 * time.Hour}
				done := started(1, func(int) error {
					return qs[0].Work(working, 4, retry, func(context.Context, *recipes.Message[string]) error {
						runs.Add(1)
						return errors.New("no")
					})
				})
				all(t, "RunNow returns", 2, started(2, func(i int) error {
					n, err := qs[1+i].RunNow(ctx, recipes.JobScheduled)
					made.Add(int64(n))
					return err
				}))
				eventually(t, "jobs are left", func() bool { return len(withStatus(t, ctx, qs[0], recipes.JobRetrying)) == n })
				if made.Load() != n || runs.Load() != n {
					t.Errorf("%d were made due, and %d have run, want %d", made.Load(), runs.Load(), n)
				}
				counts(t, n)(qs[1].RunNow(ctx, recipes.JobRetrying)) // although each is a retry again at once
				stop()
				<-done
			})
		})
	}
}

func TestPurgeDeletesOneStatus(t *testing.T) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, source := recipes.NewQueue[string](s, "/q"), recipes.NewQueue[string](s, "/source")
		addRetry(t, ctx, q, "retry", recipes.EnqueueOptions{ID: "r", Keep: time.Hour})
		must(t, q.Put(ctx, "running"))
		began := s.Now()
		m, err := q.Receive(ctx)
		must(t, err)
		defer m.Close()
		must(t, q.Put(ctx, "waiting"))
		enqueue(t, ctx, q, "scheduled", recipes.EnqueueOptions{Delay: time.Hour}, true)
		must(t, source.Put(ctx, "dead"))
		working, stop := context.WithCancel(ctx)
		done := started(1, func(int) error {
			return source.Work(working, 1, recipes.Retry[string]{Times: 1, Failed: q}, func(context.Context, *recipes.Message[string]) error {
				return recipes.ErrGiveUp
			})
		})
		eventually(t, "no dead letter", func() bool { return len(withStatus(t, ctx, q, recipes.JobFailed)) == 1 })
		stop()
		<-done

		counts(t, 1)(q.Purge(ctx, recipes.JobWaiting))
		wantValues(t, ctx, q, "", "dead", "retry", "running", "scheduled")
		counts(t, 1)(q.Purge(ctx, recipes.JobFailed))
		counts(t, 1)(q.Purge(ctx, recipes.JobRetrying))
		wantValues(t, ctx, q, "", "running", "scheduled")
		if job, err := q.Job(ctx, "r"); job.Status != recipes.JobCanceled || job.Attempts != 1 {
			t.Errorf("got %+v, %v, want it canceled after one attempt", job, err)
		}
		if st, err := q.Stats(ctx); st.DeadLetters != 0 || err != nil {
			t.Errorf("got %+v, %v, want no dead letter", st, err)
		}
		job := withStatus(t, ctx, q, recipes.JobRunning)[0]
		if !strings.HasSuffix(job.Runner, " "+s.ID().String()) || job.Started.Sub(began).Abs() > time.Second {
			t.Errorf("it runs on %q since %v, want session %v and %v", job.Runner, job.Started, s.ID(), began)
		}
	})
}

func TestRunNowAndPurgeRefuseOtherStatuses(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		counts(t, 0)(q.RunNow(ctx, recipes.JobDelayed))
		counts(t, 0)(q.Purge(ctx, recipes.JobFailed))
		for _, status := range []recipes.JobStatus{"", "all", recipes.JobRunning} {
			_, err := q.RunNow(ctx, status)
			wants(t, err, zk.ErrBadArguments)
			_, err = q.Purge(ctx, status)
			wants(t, err, zk.ErrBadArguments)
		}
		_, err := q.RunNow(ctx, recipes.JobDone)
		wants(t, err, zk.ErrBadArguments)
		_, err = q.RunJobsNow(ctx, recipes.JobDelayed, "../x")
		wants(t, err, zk.ErrBadArguments)
		q.Layout = recipes.Curator
		_, err = q.RunNow(ctx, recipes.JobDelayed)
		wants(t, err, zk.ErrBadArguments)
	})
}

func TestRunNowAndPurgeShareWrites(t *testing.T) {
	for _, maxOps := range []int{0, 100} { // a low limit costs more writes, but is no error
		t.Run(fmt.Sprint("MaxTxnOps=", maxOps), func(t *testing.T) {
			bubble(t, 1, zktest.Config{Base: zk.Config{MaxTxnOps: maxOps}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, n := session(t, ctx, c.Member(0)), 300
				if maxOps == 0 {
					n = testsize.Pick(2_000, 100_000)
				}
				delayed := zk.OpCreate("/q/entries/entry-100-@9999999999999-", []byte(`"x"`), zk.Sequential|zk.Parents)
				for range n / 50 {
					_, err := s.Txn(ctx, slices.Repeat([]zk.Op{delayed}, 50)...)
					must(t, err)
				}
				q, before := recipes.NewQueue[string](s, "/q"), c.Member(0).Stats()
				counts(t, n)(q.RunNow(ctx, recipes.JobDelayed))
				counts(t, n)(q.Purge(ctx, recipes.JobWaiting))
				after := c.Member(0).Stats()
				writes, scanned := int(after.Writes-before.Writes), int(after.Scanned-before.Scanned)
				if maxOps == 0 && (writes > n/20 || scanned > 5*n) {
					t.Errorf("%d jobs took %d writes, and %d znodes were scanned, want at most %d and %d", n, writes, scanned, n/20, 5*n)
				}
			})
		})
	}
}

func TestPurgeOutrunsTheWorkers(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.SlowDisk(0, 2*time.Millisecond)
		q := recipes.NewQueue[int](c.Member(0), "/q")
		for range 20 {
			must(t, q.PutAll(ctx, make([]int, 100)...))
		}
		working, stop := context.WithCancel(ctx)
		done := started(1, func(int) error {
			return q.Work(working, 60, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error {
				time.Sleep(10 * time.Millisecond)
				return nil
			})
		})
		time.Sleep(50 * time.Millisecond)
		if n, err := q.Purge(ctx, recipes.JobWaiting); n < 1000 || err != nil {
			t.Errorf("got %d, %v, want most of 2,000 jobs deleted", n, err)
		}
		stop()
		<-done
	})
}

func TestEmptySelectionChangesNoJob(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		dead := recipes.NewQueue[string](s, "/dead")
		must(t, q.PutAll(ctx, "a", "b"))
		failAll(t, ctx, q, dead, 1, 2)
		addRetry(t, ctx, q, "c", recipes.EnqueueOptions{})
		for _, none := range [][]string{nil, {}} {
			counts(t, 0)(dead.RedriveJobs(ctx, nil, none...))
			counts(t, 0)(q.RunJobsNow(ctx, recipes.JobRetrying, none...))
		}
		counts(t, 2)(dead.Redrive(ctx, nil))
		counts(t, 1)(q.RunNow(ctx, recipes.JobRetrying))
	})
}
