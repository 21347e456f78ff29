// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// PART-S10. Shards are added and removed again, under requests for every key.
func TestKeyMovesOnlyAfterItsShardIsSaved(t *testing.T) {
	const saveTime, loadTime = 100 * time.Millisecond, 300 * time.Millisecond
	for name, setUp := range map[string]func(*recipes.Partitioner){
		"Assign": nil,
		"Even and Load": func(p *recipes.Partitioner) {
			p.Planner = recipes.Even(4)
			p.Load = func(context.Context, string, *recipes.Held) error { time.Sleep(loadTime); return nil }
		},
	} {
		t.Run(name, func(t *testing.T) {
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				var mu sync.Mutex
				saved, starts := map[zk.Token]bool{}, map[string]int{}
				work := func(ctx context.Context, item string, h *recipes.Held) error {
					mu.Lock()
					starts[item]++
					mu.Unlock()
					<-ctx.Done()
					time.Sleep(saveTime)
					mu.Lock()
					defer mu.Unlock()
					saved[h.Token()] = true
					return nil
				}
				a := c.startWith("a", 3, work)
				time.Sleep(2 * time.Second)
				var over atomic.Bool
				var users sync.WaitGroup
				waits := make([]time.Duration, 20)
				for n := range waits {
					users.Go(func() {
						key, last := fmt.Sprint("key-", n), zk.Token(0)
						serve := func(_ context.Context, item string, h *recipes.Held) error {
							mu.Lock()
							defer mu.Unlock()
							if last != 0 && h.Token() != last && (h.Token() < last || !saved[last]) {
								t.Errorf("%s is served by %s with token %v after %v, which is saved: %t", key, item, h.Token(), last, saved[last])
							}
							last = h.Token()
							return nil
						}
						for ; !over.Load(); time.Sleep(50 * time.Millisecond) {
							began := time.Now()
							if err := a.Route(ctx, key, func(ctx context.Context, _ recipes.Owner) error { return a.Do(ctx, key, serve) }); err != nil {
								t.Errorf("%s: %v", key, err)
							}
							waits[n] = max(waits[n], time.Since(began))
						}
					})
				}
				for _, shards := range []int{6, 3} {
					time.Sleep(time.Second)
					must(t, a.SetItems(itemNames(shards)))
					time.Sleep(3 * time.Second)
				}
				over.Store(true)
				users.Wait()
				mu.Lock()
				defer mu.Unlock()
				if starts["shard-0"] != 3 || starts["shard-5"] > 2 {
					t.Errorf("starts: %v, want at most one more for each change, and 3 for shard-0", starts)
				}
				longest := slices.Max(waits)
				t.Logf("the longest wait at a change of the list is %v, with %v to save", longest, saveTime)
				if a.Load != nil && longest > 2*(saveTime+loadTime)+200*time.Millisecond {
					t.Errorf("a request has waited for %v, want at most two restarts", longest)
				}
			})
		})
	}
}

// The shards have served only their names when the list changes, so they keep
// running. Much later, shard-0 gets a hashed key.
func TestFirstHashedKeyWaitsForItsShardToRestart(t *testing.T) {
	for name, row := range map[string]struct {
		save, load, patience time.Duration
		loadErr, want        error
		wait                 time.Duration
	}{
		"slow Load":    {time.Second, time.Minute, time.Hour, nil, nil, time.Minute + time.Second},
		"impatient":    {0, time.Minute, time.Second, nil, context.DeadlineExceeded, time.Second},
		"stuck save":   {time.Minute, 0, time.Hour, nil, recipes.ErrNotOwner, shardTimeout},
		"failing Load": {0, time.Second, time.Hour, errEnough, recipes.ErrNotOwner, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var loads atomic.Int32
			setUp := func(p *recipes.Partitioner) {
				p.Planner = recipes.Even(4)
				p.Load = func(ctx context.Context, _ string, _ *recipes.Held) error {
					if loads.Add(1) <= 2 {
						return nil
					}
					wait.Sleep(ctx, row.load)
					return row.loadErr
				}
			}
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				_, staying := keysBetween(t, ctx, c.c.Member(0), 1, 2)
				p := c.startWith("a", 1, func(ctx context.Context, _ string, _ *recipes.Held) error {
					<-ctx.Done()
					time.Sleep(row.save)
					return nil
				})
				must(t, c.request(ctx, p, "shard-0"))
				must(t, p.SetItems(itemNames(2)))
				time.Sleep(time.Minute)
				before := ownerOf(t, ctx, p, "shard-0").Token
				if must(t, p.Do(ctx, "shard-0", keepItem)); loads.Load() != 2 {
					t.Errorf("%d loads of two shards that are addressed by name, want 2", loads.Load())
				}
				brief, cancel := context.WithTimeout(ctx, row.patience)
				defer cancel()
				began := time.Now()
				calls := started(3, func(i int) error {
					return p.Do(brief, staying[i], func(_ context.Context, _ string, h *recipes.Held) error {
						if h.Token() <= before {
							t.Errorf("a hashed key is served with token %v, want more than %v", h.Token(), before)
						}
						return nil
					})
				})
				for range 3 {
					wants(t, <-calls, row.want)
				}
				if took := time.Since(began); took < row.wait || took > row.wait+100*time.Millisecond || loads.Load() > 3 {
					t.Errorf("the calls took %v and %d loads, want %v and at most 3", took, loads.Load(), row.wait)
				}
			})
		})
	}
}

func TestHungRequestForAKeyThatStaysHoldsUpOnlyItsShard(t *testing.T) {
	onCrew(t, even(4), func(t *testing.T, ctx context.Context, c *crew) {
		moving, staying := keysBetween(t, ctx, c.c.Member(0), 4, 8)
		p := c.start("a", 4)
		time.Sleep(2 * time.Second)
		wants(t, p.Do(ctx, staying[0], func(_ context.Context, hung string, _ *recipes.Held) error {
			must(t, p.SetItems(itemNames(8)))
			time.Sleep(2 * shardTimeout)
			for _, key := range slices.Concat(moving, staying) {
				if got := servers(ctx, key, p); (got == nil) != (ownerOf(t, ctx, p, key).Item == hung) {
					t.Errorf("%s is served under %q, want all keys to be served but those of %s", key, got, hung)
				}
			}
			return nil
		}), recipes.ErrLost)
	})
}

// A gateway never sends a request to an instance that has stopped, or by a list
// that has been replaced.
func TestGatewayFindsTheCurrentOwnerInOneRoundTrip(t *testing.T) {
	const trip = 10 * time.Millisecond
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		moving, _ := keysBetween(t, ctx, c.Member(0), 4, 8)
		client, err := c.Client(ctx, "gateway")
		must(t, err)
		gateway, a, b := routable(client, "gateway", nil), routable(c.Member(0), "a", itemNames(4)), routable(c.Member(0), "b", itemNames(8))
		stop := runShards(t, ctx, a, keepItem)
		defer stop()
		time.Sleep(2 * time.Second)
		c.ClientNetwork().Latency(trip/2, trip/2)
		check := func(owner *recipes.Partitioner) {
			t.Helper()
			for i, key := range moving {
				began := time.Now()
				must(t, gateway.Route(ctx, key, func(_ context.Context, got recipes.Owner) error {
					if want := ownerOf(t, ctx, owner, key); got != want {
						t.Errorf("%s is sent to %+v, want %+v", key, got, want)
					}
					return nil
				}))
				if took := time.Since(began); i > 0 && took >= 2*trip {
					t.Errorf("%s took %v, want one round trip of %v", key, took, trip)
				}
			}
		}
		check(a)
		defer runShards(t, ctx, b, keepItem)()
		stop()
		time.Sleep(3 * time.Second)
		check(b)
	})
}
