// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// slowCommits lets a write take time, and keeps clients from moving, which costs
// writes and turns.
func slowCommits(c *zktest.Cluster) {
	holdClients(c)
	c.Network().Latency(time.Millisecond, time.Millisecond)
}

func TestJobsSpreadOverInstances(t *testing.T) {
	for name, gap := range map[string]time.Duration{"one by one": time.Second, "at once": 0} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				slowCommits(c)
				var running [3]atomic.Int64
				for i := range running {
					q := recipes.NewQueue[int](session(t, ctx, c.Member(i)), "/q")
					defer startWork(t, ctx, q, 20, recipes.Retry[int]{}, func(ctx context.Context, _ *recipes.Message[int]) error {
						running[i].Add(1)
						<-ctx.Done()
						return nil
					})()
					time.Sleep(time.Second)
				}
				q, least := recipes.NewQueue[int](session(t, ctx, c.Member(0)), "/q"), int64(6)
				if gap == 0 {
					least = 2 // The leader's instance claims faster.
					must(t, q.PutAll(ctx, make([]int, 18)...))
				}
				for i := 0; gap > 0 && i < 18; i++ {
					must(t, q.Put(ctx, i))
					time.Sleep(gap)
				}
				time.Sleep(time.Second)
				got := []int64{running[0].Load(), running[1].Load(), running[2].Load()}
				if got[0]+got[1]+got[2] != 18 || slices.Min(got) < least {
					t.Errorf("the instances run %v of 18 jobs, want all, and at least %d each", got, least)
				}
			})
		})
	}
}

func TestIdleWorkHasOneWaiter(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		slowCommits(c)
		s := session(t, ctx, c.Member(0))
		q, before := recipes.NewQueue[int](s, "/q"), writesOf(c)
		wantOneWaiter := func(when string) {
			t.Helper()
			time.Sleep(time.Second)
			if got := names(t, ctx, s, "/q/waiting"); len(got) != 1 {
				t.Errorf("%s: %d waiters, want 1", when, len(got))
			}
		}
		var running atomic.Int64
		finish := make(chan struct{})
		stop := startWork(t, ctx, q, 100, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error {
			running.Add(1)
			<-finish
			return nil
		})
		wantOneWaiter("at the start")
		if got := writesOf(c) - before; got > 2 {
			t.Errorf("%d writes to start, want at most 2", got)
		}

		began := time.Now()
		must(t, q.PutAll(ctx, make([]int, 150)...))
		commit := time.Since(began)
		time.Sleep(40 * commit)
		if got := running.Load(); got != 100 {
			t.Errorf("%d workers have a job after 40 commits, want 100", got)
		}
		close(finish)
		wantOneWaiter("after a backlog")
		stop()
		if got := names(t, ctx, s, "/q/waiting"); len(got) > 0 || running.Load() != 150 {
			t.Errorf("%d jobs have run, and %q are left; want 150 and no waiter", running.Load(), got)
		}
	})
}

// Workers that are idle beside a backlog must not slow it down.
func TestBacklogBesideIdleWorkers(t *testing.T) {
	testsize.SkipByDefault(t, "it runs many jobs")
	const jobs = 300
	for name, row := range map[string]struct {
		limit, keys     int
		writes, commits float64 // the most for each job
	}{
		"plain":           {writes: 1.4, commits: 0.25},
		"a limit":         {limit: 1, writes: 1.1, commits: 1.5},
		"one order key":   {keys: 1, writes: 3.1, commits: 3.1},
		"ten order keys":  {keys: 10, writes: 4, commits: 0.6},
		"many order keys": {keys: 100, writes: 2.5, commits: 0.3},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				q := recipes.NewQueue[int](session(t, ctx, c.Member(follower(t, ctx, c))), "/q")
				must(t, q.SetLimit(ctx, row.limit))
				must(t, q.SetPaused(ctx, true))
				for i := range jobs {
					var opt recipes.EnqueueOptions
					if row.keys > 0 {
						opt.OrderKey = fmt.Sprint(i % row.keys)
					}
					_, err := q.Enqueue(ctx, i, opt)
					must(t, err)
				}
				slowCommits(c)
				ran := idleWorkers(t, ctx, c, 10)
				began := time.Now()
				_, err := q.Session.(*zk.Session).Txn(ctx)
				must(t, err)
				commit, before := time.Since(began), writesOf(c)
				must(t, q.SetPaused(ctx, false))
				for range jobs {
					soon(t, "a job", ran)
				}
				commits := float64(time.Since(began)) / float64(commit) / jobs
				time.Sleep(time.Second)
				writes := float64(writesOf(c)-before) / jobs
				if writes > row.writes || commits > row.commits {
					t.Errorf("a job takes %.2f writes and the time of %.2f commits, want at most %v and %v",
						writes, commits, row.writes, row.commits)
				}
			})
		})
	}
}
