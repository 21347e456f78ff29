// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Workers race while one member is of an earlier release. They need no restart to
// respect a pause, and to wait in line, once it is upgraded.
func TestWorkersStopRacingAfterTheUpgrade(t *testing.T) {
	var old atomic.Pointer[string]
	old.Store(new("m3"))
	cfg := zktest.Config{NonVoters: 1, Configure: func(_ int, cfg *zk.Config) { cfg.Transport = firstRelease{cfg.Transport, &old} }}
	bubble(t, 4, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var workers sync.WaitGroup
		defer workers.Wait()
		working, stop := context.WithCancel(ctx)
		defer stop()
		var runs atomic.Int32
		for i := range 3 {
			workers.Go(func() {
				recipes.NewQueue[int](c.Member(i), "/q").Work(working, 1, recipes.Retry[int]{Prefetch: i},
					func(context.Context, *recipes.Message[int]) error { runs.Add(1); return nil })
			})
		}
		s := session(t, ctx, c.Member(0))
		q := recipes.NewQueue[int](s, "/q")
		_, err := s.Do(ctx, zk.OpClaim("/q", nil))
		wants(t, err, zk.ErrUnimplemented)
		_, err = s.Do(ctx, zk.OpClaimRun("/q", nil, 1, 0))
		wants(t, err, zk.ErrUnimplemented)
		_, err = q.Enqueue(ctx, 0, recipes.EnqueueOptions{OrderKey: "k"})
		wants(t, err, zk.ErrUnimplemented)
		wants(t, q.SetLimit(ctx, 1), zk.ErrUnimplemented)
		_, err = q.Enqueue(ctx, 0, recipes.EnqueueOptions{ID: "needs no format"})
		must(t, err)
		eventually(t, "the job does not run", func() bool { return runs.Load() == 1 })

		old.Store(nil)
		must(t, c.Crash(3))
		must(t, c.Restart(ctx, 3))
		eventually(t, "the format stays", func() bool {
			create(t, ctx, s, "/write-", zk.Sequential)
			return q.SetPaused(ctx, true) == nil
		})
		must(t, q.Put(ctx, 0))
		eventually(t, "the workers do not wait in line", func() bool {
			st, _, _ := s.Exists(ctx, "/q/waiting")
			return st.NumChildren == 3
		})
		if runs.Load() != 1 {
			t.Error("a job runs during the pause")
		}
		must(t, q.SetPaused(ctx, false))
		eventually(t, "the job does not run", func() bool { return runs.Load() == 2 })
	})
}
