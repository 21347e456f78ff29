// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The simulated time starts at midnight. The clock is wrong by the first offset when the
// job starts, and changes to the next offset every two minutes.
func TestCronFollowsCorrectedClock(t *testing.T) {
	const hour, minute = time.Hour, time.Minute
	for name, row := range map[string]struct {
		schedule recipes.Schedule
		offsets  []time.Duration
		pause    bool     // the job is paused and resumed while the clock is wrong
		want     []string // for each run, its tick and what the clock showed
	}{
		"does not run early": {recipes.Daily(8, 3), []time.Duration{8 * hour, 0, 0}, false, nil},
		"runs on time":       {recipes.Daily(0, 5), []time.Duration{8 * hour, 0, 0}, false, []string{"1 00:05 at 00:05"}},
		"after a pause":      {recipes.Daily(0, 5), []time.Duration{8 * hour, 0, 0}, true, []string{"1 00:05 at 00:05"}},
		"repeats no tick":    {recipes.Daily(8, 1), []time.Duration{8 * hour, 0, 8*hour - 4*minute}, false, []string{"1 08:01 at 08:01"}},
		"keeps its interval": {
			recipes.Every(2 * minute), []time.Duration{8*hour + minute, minute, minute}, false,
			[]string{"1 08:02 at 08:02", "1 08:04 at 00:04", "1 08:06 at 00:06"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var offset atomic.Int64
			offset.Store(int64(row.offsets[0]))
			now := func() time.Time { return time.Now().Add(time.Duration(offset.Load())).UTC() }
			bubble(t, 1, zktest.Config{Base: zk.Config{Now: now}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				var mu sync.Mutex
				var got []string
				job := recipes.NewCron(client(t, ctx, c), cronPath, row.schedule)
				running, stop := context.WithCancel(ctx)
				done := started(1, func(int) error {
					return job.Run(running, func(_ context.Context, tick *recipes.Tick) error {
						mu.Lock()
						defer mu.Unlock()
						got = append(got, tick.Time.Format("2 15:04")+now().Round(minute).Format(" at 15:04"))
						return nil
					})
				})
				before := awaitStatus(t, ctx, c.Member(0), func(recipes.CronStatus) bool { return true })
				if row.pause {
					must(t, job.SetPaused(ctx, true))
					must(t, job.SetPaused(ctx, false))
				}
				for _, next := range row.offsets {
					offset.Store(int64(next))
					time.Sleep(2 * minute)
				}
				if st := awaitStatus(t, ctx, c.Member(0), func(recipes.CronStatus) bool { return true }); row.pause && !st.Next.Equal(before.Next) {
					t.Errorf("the next tick is %v, want %v", st.Next, before.Next)
				}
				stop()
				<-done
				if !slices.Equal(got, row.want) {
					t.Errorf("got the runs %q, want %q", got, row.want)
				}
			})
		})
	}
}

func TestCronDoesNotCatchUpAfterASlowClock(t *testing.T) {
	for name, startsSlow := range map[string]bool{"started before": false, "started meanwhile": true} {
		t.Run(name, func(t *testing.T) {
			var offset, runs atomic.Int64
			now := func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
			bubble(t, 1, zktest.Config{Base: zk.Config{Now: now}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				job := recipes.NewCron(client(t, ctx, c), cronPath, recipes.Daily(8, 30))
				job.CatchUp = true
				setClock := func(to time.Duration) {
					offset.Store(int64(to))
					time.Sleep(2 * time.Minute)
				}
				const slow = -400 * 24 * time.Hour
				if startsSlow {
					setClock(slow)
				}
				running, stop := context.WithCancel(ctx)
				done := started(1, func(int) error {
					return job.Run(running, func(context.Context, *recipes.Tick) error { runs.Add(1); return nil })
				})
				anyStatus := func(recipes.CronStatus) bool { return true }
				awaitStatus(t, ctx, c.Member(0), anyStatus)
				setClock(slow)
				setClock(0)
				next, want := awaitStatus(t, ctx, c.Member(0), anyStatus).Next, time.Date(2000, 1, 1, 8, 30, 0, 0, time.UTC)
				stop()
				<-done
				if runs.Load() != 0 || !next.Equal(want) {
					t.Errorf("got %d runs and the next tick %v, want no run and %v", runs.Load(), next, want)
				}
			})
		})
	}
}
