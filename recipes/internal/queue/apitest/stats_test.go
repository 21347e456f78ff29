// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestStatsCostsTheSameBehindDelayedJobs(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		delayed := zk.OpCreate("/jobs/entries/entry-100-@9999999999999-", nil, zk.Sequential|zk.Parents)
		for range 6 {
			_, err := s.Txn(ctx, slices.Repeat([]zk.Op{delayed}, 1000)...)
			must(t, err)
		}
		jobs := recipes.NewQueue[string](s, "/jobs")
		enqueue(t, ctx, jobs, "now", recipes.EnqueueOptions{ID: "a"}, true)
		time.Sleep(2 * time.Second)
		before := c.Member(0).Stats().Scanned
		st, err := jobs.Stats(ctx)
		if st.Age < time.Second || err != nil {
			t.Errorf("got %+v, %v, want the age of the job with an id", st, err)
		}
		if n := c.Member(0).Stats().Scanned - before; n > 5000 {
			t.Errorf("%d znodes were scanned, want at most 5000", n)
		}
	})
}

func TestStatsCountsJobsThatKeepFailing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		scheduled := zk.OpCreate("/jobs/entries/entry-100-@9999999999999-", nil, zk.Sequential|zk.Parents)
		_, err := s.Txn(ctx, slices.Repeat([]zk.Op{scheduled}, 1000)...)
		must(t, err)
		jobs := recipes.NewQueue[string](s, "/jobs")
		for _, priority := range []int{0, 5} {
			enqueue(t, ctx, jobs, "mail", recipes.EnqueueOptions{Priority: priority}, true)
		}
		for attempt, want := range []int{0, 0, 2, 2} {
			for range 2 {
				m, err := jobs.Receive(ctx)
				must(t, err)
				must(t, m.Nack(ctx, time.Minute))
			}
			if st, err := jobs.Stats(ctx); st.Failing != want || err != nil {
				t.Errorf("after attempt %d: got %+v, %v, want %d failing", attempt+1, st, err, want)
			}
		}
	})
}

func TestStatsFindsAStarvedJobBehindDelayedOnes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for path, starved := range map[string]recipes.EnqueueOptions{
			"/plain": {Priority: 5}, "/id": {Priority: 5, ID: "a"}, "/delayed": {Priority: 5, Delay: time.Second},
		} {
			scheduled := zk.OpCreate(path+"/entries/entry-100-@9999999999999-", nil, zk.Sequential|zk.Parents)
			_, err := s.Txn(ctx, slices.Repeat([]zk.Op{scheduled}, 1000)...)
			must(t, err)
			jobs := recipes.NewQueue[string](s, path)
			enqueue(t, ctx, jobs, "report", starved, true)
			time.Sleep(12 * time.Second)
			must(t, jobs.Put(ctx, "urgent"))
			if st, err := jobs.Stats(ctx); st.Age < 10*time.Second || err != nil {
				t.Errorf("%s: got %+v, %v, want an age of 10 s or more", path, st, err)
			}
		}
	})
}

func TestStatsCountsARetryOnlyAfterItsDelay(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
		enqueue(t, ctx, jobs, "reminder", recipes.EnqueueOptions{Delay: time.Second}, true)
		for attempt, want := range [][2]int{{0, 0}, {1, 0}, {1, 0}, {1, 1}} {
			m, err := jobs.Receive(ctx)
			must(t, err)
			if st, err := jobs.Stats(ctx); [2]int{st.Retrying, st.Failing} != want || err != nil {
				t.Errorf("in attempt %d: got %+v, %v, want %v retrying and failing", attempt+1, st, err, want)
			}
			must(t, m.Nack(ctx, time.Second))
		}
	})
}
