// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Three instances run the guide's snippet. Their 24 workers wait 72 s for a turn, which is longer than a job may take.
func TestJobsDrainAtTheRatesPace(t *testing.T) {
	const burst, each = 20, 3 * time.Second
	n, log := testsize.Pick(150, 10_000), &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		jobs := recipes.NewQueue[string](m, "/app/jobs")
		for batch := range slices.Chunk(make([]string, n), 500) {
			must(t, jobs.PutAll(ctx, batch...))
		}
		ctx = context.WithoutCancel(ctx) // It ends after an hour, and the long size takes eight.
		working, stop := context.WithCancel(ctx)
		defer time.AfterFunc(2*time.Duration(n)*each, stop).Stop()
		var done atomic.Int64
		began, before := time.Now(), m.Stats().Writes
		ended := started(3, func(int) error {
			return atTheRate(working, m, func(ctx context.Context, _ string) error {
				if end, _ := ctx.Deadline(); time.Until(end) != time.Minute {
					t.Errorf("a job has %v, want a minute", time.Until(end))
				}
				if done.Add(1) == int64(n) {
					stop()
				}
				return nil
			})
		})
		for range 3 {
			wants(t, <-ended, context.Canceled)
		}
		if took, want := time.Since(began), time.Duration(n-burst)*each; (took - want).Abs() > each {
			t.Errorf("%d jobs took %v, want %v", n, took, want)
		}
		if left, err := jobs.Len(ctx); left > 0 || err != nil || log.Has("job failed") {
			t.Errorf("%d jobs are left, %v, or one has failed", left, err)
		}
		// A job needs one write, and so does its turn. The Rate keeps its znode with one in 30 s, and each worker
		// needs a few to begin and to end.
		if writes, most := m.Stats().Writes-before, int64(2*n+n/10+3*24); writes > most {
			t.Errorf("%d writes for %d jobs, want at most %d", writes, n, most)
		}
	})
}
