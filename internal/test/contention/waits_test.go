// SPDX-License-Identifier: Apache-2.0

package contention

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const (
	arrivalGap = 30 * time.Millisecond // between steady callers
	serveTime  = 20 * time.Millisecond // more than a call takes up of a healthy ensemble's time
	diskFault  = 3 * time.Second
)

// A stall holds up the writes of an ensemble, and returns when they work as before.
type stall func(ctx context.Context, c *zktest.Cluster, leader int) error

func failover(ctx context.Context, c *zktest.Cluster, leader int) error {
	c.Isolate(leader)
	return recipes.NewTree(c.Member((leader+1)%c.Len()), "/").Put(ctx, "/probe", nil)
}

func stalledDisks(ctx context.Context, c *zktest.Cluster, leader int) error {
	for i := range c.Len() {
		c.StallDisk(i, diskFault)
	}
	return recipes.NewTree(c.Member(leader), "/").Put(ctx, "/probe", nil)
}

// Unlike a single long stall, slow disks let a call have many slow attempts.
func slowDisks(_ context.Context, c *zktest.Cluster, _ int) error {
	for i := range c.Len() {
		c.SlowDisk(i, 50*diskTime)
		defer c.SlowDisk(i, diskTime)
	}
	time.Sleep(diskFault)
	return nil
}

var stalls = map[string]stall{"failover": failover, "stalled disks": stalledDisks, "slow disks": slowDisks}

// ownWaits has the longest time for which a call is meant to wait, if there is one.
var ownWaits = map[string]time.Duration{
	"Barrier.Do":       callers * 10 * time.Millisecond,
	"DoubleBarrier.Do": callers * arrivalGap,
}

// pausingCalls have no wait queue. They pause for random times after conflicts, so
// an unlucky call takes a few pauses longer than the others.
var pausingCalls = []string{
	"Counter.Add without a wait queue", "Queue.Enqueue with Replace without a wait queue",
	"TimedLease.Try with one holder", "TimedLease.Try with slots",
	"Queue.SetLimit", "Tenant.SetLimit", "PUT with If-None-Match",
}

const fewPauses = 6 * time.Second

// steadily starts the calls one after another, gap apart, and returns how long
// each took.
func steadily(t *testing.T, calls int, gap time.Duration, call func(i int) error) []time.Duration {
	took := make([]time.Duration, calls)
	var all sync.WaitGroup
	for i := range took {
		all.Go(func() {
			began := time.Now()
			if err := call(i); err != nil {
				t.Error(err)
			}
			took[i] = time.Since(began)
		})
		time.Sleep(gap)
	}
	all.Wait()
	return took
}

// during runs the stall soon after fn has begun, and returns how long it lasted.
func (s stall) during(t *testing.T, ctx context.Context, c *zktest.Cluster, leader int, fn func()) (took time.Duration) {
	var stalling sync.WaitGroup
	stalling.Go(func() {
		time.Sleep(10 * arrivalGap)
		began := time.Now()
		if err := s(ctx, c, leader); err != nil {
			t.Error(err)
		}
		took = time.Since(began)
	})
	fn()
	stalling.Wait()
	return took
}

// followerCallers returns callers on the members other than leader, which take
// turns to use the given number of sessions.
func followerCallers(t *testing.T, ctx context.Context, c *zktest.Cluster, leader, sessions int) []caller {
	all := make([]caller, callers)
	together(t, func(i int) (err error) {
		all[i] = caller{ctx: ctx, m: c.Member((leader + 1 + i%2) % c.Len()), i: i}
		if i < sessions {
			all[i].s, err = all[i].m.NewSession(ctx, zk.SessionConfig{})
		}
		return err
	})
	for i := range all {
		all[i].s = all[i%sessions].s
	}
	return all
}

// A call may take as long as the stall, plus the time to serve the calls that have
// arrived during the stall.
func TestCallsEndSoonAfterAStall(t *testing.T) {
	byDefault := []string{"Counter.Add", "Tenant.SetLimit", "Queue.Take in layout Curator"}
	for _, row := range calls {
		for name, stall := range stalls {
			for sharing, sessions := range map[string]int{"own sessions": callers, "two sessions": 2} {
				t.Run(row.name+"/"+name+"/"+sharing, func(t *testing.T) {
					if !slices.Contains(byDefault, row.name) {
						testsize.SkipByDefault(t, "there are many rows")
					}
					onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
						leader, err := c.Leader(ctx)
						testkit.Must(t, err)
						all := followerCallers(t, ctx, c, leader, sessions)
						if row.setup != nil {
							testkit.Must(t, row.setup(all[0]))
						}
						testkit.Must(t, c.Quiesce(ctx))
						var longest time.Duration
						stalled := stall.during(t, ctx, c, leader, func() {
							longest = slices.Max(steadily(t, callers, arrivalGap, func(i int) error { return row.call(all[i]) }))
						})
						t.Logf("the longest call took %v, and the stall %v", longest.Round(time.Millisecond), stalled.Round(time.Millisecond))
						limit := stalled + stalled/arrivalGap*serveTime + ownWaits[row.name]
						if slices.Contains(pausingCalls, row.name) {
							limit += fewPauses
						}
						if longest > limit {
							t.Errorf("want at most %v", limit.Round(time.Millisecond))
						}
						c.Heal()
					})
				})
			}
		}
	}
}

// The calls of a session give up waiting for each other during the stall.
// Afterwards, the ensemble is too busy for a call to succeed out of its turn.
func TestBusyWritersKeepTheirTurnsThroughAStall(t *testing.T) {
	for name, stall := range stalls {
		t.Run(name, func(t *testing.T) {
			onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const gap = 55 * time.Millisecond // a little more than a call needs
				leader, err := c.Leader(ctx)
				testkit.Must(t, err)
				all := followerCallers(t, ctx, c, leader, 2)
				c.Network().Latency(10*time.Millisecond, 10*time.Millisecond)
				var longest time.Duration
				stalled := stall.during(t, ctx, c, leader, func() {
					longest = slices.Max(steadily(t, 2*callers, gap, func(i int) error { return addToCounter(all[i%callers]) }))
				})
				t.Logf("the longest call took %v, and the stall %v", longest.Round(time.Millisecond), stalled.Round(time.Millisecond))
				if limit := stalled + 2*time.Second; longest > limit {
					t.Errorf("want at most %v", limit)
				}
				c.Heal()
			})
		})
	}
}

// A call keeps its position however long the calls ahead of it take together.
func TestSlowUpdatesOfASessionEndInOrder(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const calls, each = 40, 400 * time.Millisecond
		results := make([]int, calls)
		steadily(t, calls, each/4, func(i int) (err error) {
			results[i], err = recipes.NewValue[int](c.Member(0), "/v").Update(ctx, func(n int) (int, error) {
				time.Sleep(each)
				return n + 1, nil
			})
			return err
		})
		// The calls that begin before the first conflict do not wait for a turn.
		if queued := results[10:]; !slices.IsSorted(queued) {
			t.Errorf("the calls ended in the order %v, want their order of arrival", results)
		}
	})
}

// The hanging call has had a conflict, so that it has the turn.
func TestWritersPassACallThatHangs(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		add := func(int) error {
			return errOf(recipes.NewValue[int](m, "/v").Update(ctx, func(n int) (int, error) { return n + 1, nil }))
		}
		var took time.Duration
		var cost float64
		runs := 0
		n, err := recipes.NewValue[int](m, "/v").Update(ctx, func(n int) (int, error) {
			switch runs++; runs {
			case 1:
				return n + 1, add(0)
			case 2:
				before := writes(c)
				took = slices.Max(steadily(t, callers, 0, add))
				cost = float64(writes(c)-before) / callers
			}
			return n + 1, nil
		})
		t.Logf("%.1f writes for each caller, in %v", cost, took)
		if err != nil || n != callers+2 {
			t.Errorf("got %d, %v, want %d", n, err, callers+2)
		}
		if limit := 2 * callers * serveTime; cost > writesPerCall || took > limit {
			t.Errorf("want at most %d writes for each caller, and %v", writesPerCall, limit)
		}
	})
}
