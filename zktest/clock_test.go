// SPDX-License-Identifier: Apache-2.0

package zktest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A nightly job runs for a week, in minutes of simulated time. No session
// notices, and a member that restarts has the advanced clock.
func TestAdvanceSkipsTimeAndKeepsSessions(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Advance(ctx, -1); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("backwards: %v, want ErrBadArguments", err)
		}
		held, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx)
		check(err)
		nightly, ran := recipes.NewCron(c.Member(0), "/nightly", recipes.Daily(2, 30)), make(chan time.Time, 10)
		go nightly.Run(ctx, func(_ context.Context, tick *recipes.Tick) error { ran <- tick.Time; return nil })
		time.Sleep(time.Second) // until it is elected
		status, err := nightly.Status(ctx)
		check(err)
		began := time.Now()
		for day := range 7 {
			if day == 1 {
				for i := 1; i < 3; i++ {
					check(c.Crash(i))
					check(c.Restart(ctx, i))
					check(c.Member(i).Ready(ctx))
				}
			}
			check(c.Advance(ctx, 24*time.Hour))
			select {
			case tick := <-ran:
				if want := status.Next.AddDate(0, 0, day); !tick.Equal(want) {
					t.Errorf("tick %v, want %v", tick, want)
				}
			case <-ctx.Done():
				t.Fatal("the job does not run")
			}
		}
		if took := time.Since(began); took > 20*time.Minute || !held.Valid() {
			t.Errorf("%v were simulated; the lock: %v; want at most 20m, and the lock held", took, held.Err())
		}
	})
}
