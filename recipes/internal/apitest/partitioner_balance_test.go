// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
)

// PART-L10. The database of Load fails for everyone, and an instance joins.
func TestEvenStopsBalancingWhileLoadsFail(t *testing.T) {
	var down atomic.Bool
	setUp := func(p *recipes.Partitioner) {
		p.Planner = recipes.Even(2)
		p.Load = func(context.Context, string, *recipes.Held) error {
			if time.Sleep(5 * time.Millisecond); down.Load() {
				return errEnough
			}
			return nil
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		c.start("a", 30)
		c.start("b", 30)
		c.shares(2*time.Second, 15, 15)
		down.Store(true)
		c.start("c", 30)
		time.Sleep(time.Minute)
		if got := c.unserved(); len(got) > 3 {
			t.Errorf("%q are unserved, want at most one more than the limit of 2", got)
		}
		down.Store(false)
		c.shares(2*time.Minute, 10, 10, 10)
	})
}

func TestShardThatCannotLoadDisplacesNoOther(t *testing.T) {
	var loads atomic.Int32
	setUp := func(p *recipes.Partitioner) {
		p.Planner = recipes.Even(4)
		p.Load = func(_ context.Context, item string, _ *recipes.Held) error {
			if item == "shard-8" {
				return errEnough
			}
			loads.Add(1)
			return nil
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		all := []*recipes.Partitioner{c.start("a", 8), c.start("b", 8), c.start("c", 8)}
		c.shares(2*time.Second, 2, 3, 3)
		for _, p := range all {
			must(t, p.SetItems(itemNames(9)))
		}
		if c.shares(2*time.Minute, 2, 3, 3); loads.Load() != 8 {
			t.Errorf("the 8 healthy shards were loaded %d times, want once each", loads.Load())
		}
	})
}

func TestEvenAvoidsAnInstanceThatCannotLoad(t *testing.T) {
	for name, row := range map[string]struct {
		takes    time.Duration
		unserved int
	}{"hangs": {time.Hour, 4}, "fails slowly": {20 * time.Second, 0}} {
		t.Run(name, func(t *testing.T) {
			var attempts atomic.Int32
			setUp := func(p *recipes.Partitioner) {
				p.Planner = recipes.Even(4)
				p.Load = func(ctx context.Context, _ string, _ *recipes.Held) error {
					if p.ID != "sick" {
						return nil
					}
					attempts.Add(1)
					wait.Sleep(ctx, row.takes)
					return errEnough
				}
			}
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				c.start("a", 30)
				c.start("b", 30)
				time.Sleep(2 * time.Second)
				c.start("sick", 30)
				time.Sleep(time.Minute)
				before := attempts.Load()
				c.stop("b")
				c.shares(2*time.Minute, 0, 30-row.unserved)
				if n := attempts.Load() - before; n > 0 {
					t.Errorf("the sick instance has got %d more shards, want none", n)
				}
			})
		})
	}
}

// After an outage of the database, the shards have failed everywhere. They must not
// stay on the one instance that still fails, although its failures were the quickest.
func TestShardsReturnToInstancesThatFailedSlowly(t *testing.T) {
	var recovered atomic.Bool
	setUp := func(p *recipes.Partitioner) {
		p.Planner = recipes.Even(4)
		p.Load = func(ctx context.Context, _ string, _ *recipes.Held) error {
			switch {
			case p.ID == "broken":
			case recovered.Load():
				return nil
			default:
				wait.Sleep(ctx, 15*time.Second)
			}
			return errEnough
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		c.start("a", 4)
		c.start("broken", 4)
		time.Sleep(20 * time.Second)
		recovered.Store(true)
		time.Sleep(30 * time.Second)
		if got := c.unserved(); len(got) > 0 {
			t.Errorf("%q are still unserved", got)
		}
	})
}

// PART-L6. Each stay is as long as that of an instance that crashes after 8 s, and
// the restarts are far apart.
func TestCrashLoopGetsNoShards(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		c.start("a", 12)
		for range 2 {
			time.Sleep(time.Minute)
			c.start("bad", 12)
			time.Sleep(8*time.Second + shardTimeout)
			c.stop("bad")
		}
		time.Sleep(5 * time.Minute)
		c.start("bad", 12)
		c.shares(8*time.Second, 0, 12)
		c.owns(c.get("bad"), 4*time.Second+shardTimeout, len(shareOf("bad", "a")))
	})
}

func TestEvenSpreadsSmallGroups(t *testing.T) {
	onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
		var all []*recipes.Partitioner
		for n := range 12 * 3 {
			p := recipes.NewPartitioner(w.c.Member(0), fmt.Sprint("/topic-", n/3), fmt.Sprint(n%3), itemNames(1))
			p.Planner = recipes.Even(1)
			defer runShards(t, ctx, p, keepItem)()
			all = append(all, p)
		}
		time.Sleep(2 * time.Second)
		shares := map[string]int{}
		for _, p := range all {
			shares[p.ID] += len(p.Owned())
		}
		if slices.Max(slices.Collect(maps.Values(shares))) > 8 {
			t.Errorf("the shares are %v, want at most twice the mean of 4", shares)
		}
	})
}

// PART-L8.
func TestRetryOutlastsAPanicOfAssign(t *testing.T) {
	var broken atomic.Bool
	var panics atomic.Int32
	setUp := func(p *recipes.Partitioner) {
		p.Retry = &recipes.Backoff{}
		p.Assign = func(members, items []string) map[string]string {
			if broken.Load() {
				panics.Add(1)
				panic("oh")
			}
			return recipes.Deal(members, items)
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		c.start("a", 12)
		c.shares(2*time.Second, 12)
		broken.Store(true)
		c.start("b", 12)
		c.shares(10*time.Second, 0, 12)
		if panics.Load() > 10 || !c.log.Has("cannot plan the shards") || !c.log.Has("panic: oh") {
			t.Errorf("%d calls in 10 s, want at most one in each Quiet, and the panic in the log", panics.Load())
		}
		broken.Store(false)
		c.shares(2*time.Second, 6, 6)
	})
}
