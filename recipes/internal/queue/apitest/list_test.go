// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// retryNext delays the next waiting job, which renames it.
func retryNext(t *testing.T, ctx context.Context, q *textQueue, delay time.Duration) {
	t.Helper()
	m, err := q.Receive(ctx)
	must(t, err)
	must(t, m.Nack(ctx, delay))
}

func numbers(n int) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprint(i))
	}
	return list
}

func TestStaleNameDoesNotAffectANewerJob(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		add := func() string {
			const prefix = "/q/entries/entry-100-@9999999999999-"
			must(t, failureOf(s.Create(ctx, prefix, []byte(`"x"`), zk.Sequential|zk.Parents)))
			return listJobs(t, ctx, q)[0].Name
		}
		stale := add()
		must(t, q.Delete(ctx, stale))
		time.Sleep(10 * time.Second) // the empty queue is deleted
		fresh := add()
		znode, _, _ := strings.Cut(fresh, ".")
		if !strings.HasPrefix(stale, znode) {
			t.Fatalf("got %s and %s, want one name for both znodes", stale, fresh)
		}
		for name, want := range map[string]error{stale: zk.ErrNoNode, znode: zk.ErrBadArguments, znode + ".0": zk.ErrBadArguments} {
			wants(t, q.Delete(ctx, name), want)
			wants(t, failureOf(q.RunJobsNow(ctx, recipes.JobDelayed, name)), want)
			wants(t, failureOf(q.RedriveJobs(ctx, recipes.NewQueue[string](s, "/other"), name)), want)
		}
		if n, err := q.RunJobsNow(ctx, recipes.JobDelayed, stale, fresh); n != 1 || !errors.Is(err, zk.ErrNoNode) {
			t.Errorf("got %d, %v, want the newer job made due, and ErrNoNode", n, err)
		}
	})
}

// All jobs are renamed at several points of a listing, which is resumed
// once. 270 jobs are too many to be found by their names.
func TestRetriedJobsAreListedOnce(t *testing.T) {
	for _, row := range []struct {
		layout recipes.Layout
		status recipes.JobStatus
		n      int
	}{{recipes.Kazoo, "", 70}, {recipes.CuratorDelay, "", 20}, {recipes.Kazoo, recipes.JobRetrying, 20}, {recipes.Kazoo, recipes.JobDelayed, 270}} {
		t.Run(fmt.Sprint(row), func(t *testing.T) {
			withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, _ *zk.Session, q *textQueue) {
				q.Layout = row.layout
				must(t, q.PutAll(ctx, numbers(row.n)...))
				retryAll := func() {
					time.Sleep(2 * time.Second)
					for range row.n {
						retryNext(t, ctx, q, time.Second)
					}
				}
				if row.status != "" {
					retryAll()
				}
				var got []string
				after := ""
				for _, until := range []int{row.n - 3, 2 * row.n} {
					for job, err := range q.JobsByStatus(ctx, row.status, after) {
						must(t, err)
						got, after = append(got, job.Value), job.Name
						if len(got) == 1 || len(got) == until {
							retryAll()
						}
						if len(got) == until {
							break
						}
					}
				}
				if !slices.Equal(got, numbers(row.n)) {
					t.Errorf("got %q, want each of %d jobs once, in order", got, row.n)
				}
			})
		})
	}
}

func TestListingEndsAlthoughJobsKeepArriving(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, _ *zk.Session, q *textQueue) {
		must(t, q.PutAll(ctx, numbers(100)...))
		listed := 0
		for job, err := range q.Jobs(ctx, "") {
			must(t, err)
			listed++
			if listed > 200 {
				break
			}
			must(t, q.Delete(ctx, job.Name))
			must(t, putAfter(ctx, q, "again", time.Hour))
		}
		if listed != 100 {
			t.Errorf("got %d jobs, want 100", listed)
		}
	})
}

func TestListingReportsAJobThatItMayNotRead(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, q *textQueue) {
		must(t, q.Put(ctx, "open"))
		must(t, recipes.NewQueue[string](sessionAs(t, ctx, c, "app").WithACL(zk.CreatorACL()...), "/q").Put(ctx, "secret"))
		must(t, q.Put(ctx, "later"))
		for _, status := range []recipes.JobStatus{"", recipes.JobWaiting} {
			var got []string
			var last error
			for job, err := range q.JobsByStatus(ctx, status, "") {
				got, last = append(got, job.Value), err
			}
			if want := []string{"open", "later", ""}; !slices.Equal(got, want) {
				t.Errorf("status %q: got %q, want %q", status, got, want)
			}
			wants(t, last, zk.ErrNoAuth)
		}
	})
}

func TestResumedListingSkipsARunningJobThatItMayNotRead(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, q *textQueue) {
		app := sessionAs(t, ctx, c, "app")
		must(t, q.Put(ctx, "open"))
		must(t, recipes.NewQueue[string](app.WithACL(zk.CreatorACL()...), "/q").Put(ctx, "secret"))
		must(t, q.Put(ctx, "later"))
		var first recipes.Job[string]
		for first = range q.Jobs(ctx, "") {
			break
		}
		for range 3 {
			m, err := recipes.NewQueue[string](app, "/q").Receive(ctx)
			must(t, err)
			defer m.Close()
		}
		var got []string
		for job, err := range q.JobsByStatus(ctx, recipes.JobRunning, first.Name) {
			must(t, err)
			got = append(got, job.Value)
		}
		if want := []string{"later"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
