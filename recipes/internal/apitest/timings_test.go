// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Timings has lock waits and job runs by outcome, with a bounded number of
// paths.
func TestTimingsRecordOutcomes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		lock := recipes.NewLock(m, "/app/lock")
		h := acquire(t, ctx, lock)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, err := lock.Acquire(short)
		wants(t, err, context.DeadlineExceeded)
		must(t, h.Close())
		synctest.Wait()
		for i := range 70 {
			path := fmt.Sprintf("/z%02d/lock", i)
			acquire := [...]func(context.Context) (*recipes.Held, error){
				recipes.NewRWLock(m, path).RLock, recipes.NewSemaphore(m, path, 1).Acquire,
				func(ctx context.Context) (*recipes.Held, error) { return recipes.LockAll(ctx, m, path) },
			}[i%3]
			must(t, recipes.Do(ctx, acquire, func(context.Context, *recipes.Held) error { return nil }))
		}
		jobs := recipes.NewQueue[string](m, "/app/jobs")
		must(t, jobs.Put(ctx, "a"))
		failAll(t, ctx, jobs, recipes.NewQueue[string](m, "/app/dead"), 2, 1)
		some, stop := context.WithCancel(ctx)
		recipes.NewCron(m, "/app/cron", recipes.Every(time.Second)).Run(some, func(context.Context, *recipes.Tick) error { stop(); return nil })
		var got []string
		all := recipes.Timings(m)
		for _, s := range all {
			if !strings.HasPrefix(s.Path, "/z") {
				got = append(got, fmt.Sprint(s.Kind, " ", s.Path, " ", s.Outcome, " ", s.Durations.Count, " ", s.Durations.Sum.Round(time.Second)))
			}
		}
		want := []string{"cron /app/cron ok 1 0s", "job /app/jobs error 2 0s", "lock /app canceled 1 2s", "lock /app ok 1 0s", "lock other ok 7 0s"}
		if !slices.Equal(got, want) || len(all) != len(want)+63 {
			t.Errorf("%d series: %q, want %d: %q", len(all), got, len(want)+63, want)
		}
	})
}
