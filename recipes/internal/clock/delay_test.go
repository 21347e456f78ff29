// SPDX-License-Identifier: Apache-2.0

package clock

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// In both cases the wall clock moves two hours more than the monotonic clock.
func TestCallStartSurvivesAJumpOfTheWallClock(t *testing.T) {
	for name, slept := range map[string]bool{"the machine sleeps": true, "the clock is set": false} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				start := NewCallStart()
				want := start.On(rig.Session(t, ctx, c.Member(0)))
				start.wall = start.wall.Add(-2 * time.Hour)
				if slept {
					testkit.Must(t, c.Advance(ctx, 2*time.Hour))
				}
				if got := start.On(rig.Session(t, ctx, c.Member(0))); got.Sub(want).Abs() > time.Second {
					t.Errorf("the call started at %v, want %v", got, want)
				}
			})
		})
	}
}
