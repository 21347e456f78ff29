// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// PART-S4. A request that has been canceled gets a little more time. If it takes
// longer, the shard is saved without it, and it fails.
func TestNoRequestSucceedsAfterTheSave(t *testing.T) {
	for lateBy, want := range map[time.Duration]error{time.Second: nil, time.Minute: recipes.ErrLost} {
		t.Run(fmt.Sprint(lateBy), func(t *testing.T) {
			onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
				var changed atomic.Bool
				saved := make(chan bool, 1)
				p := c.startWith("a", 1, func(ctx context.Context, _ string, _ *recipes.Held) error {
					<-ctx.Done()
					saved <- changed.Load()
					return nil
				})
				time.Sleep(2 * time.Second)
				wants(t, p.Do(ctx, "key", func(ctx context.Context, _ string, _ *recipes.Held) error {
					go c.stops["a"]()
					<-ctx.Done()
					time.Sleep(lateBy)
					changed.Store(true)
					return nil
				}), want)
				if got := soon(t, "the shard is not saved", saved); got != (want == nil) {
					t.Errorf("the change was saved: %t, want %t", got, want == nil)
				}
				time.Sleep(time.Second)
			})
		})
	}
}

// A function that saves its shard when Revoked is closed must not do so before
// the drain is over.
func TestOnlyRequestsHearOfTheDrain(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		held := make(chan *recipes.Held, 1)
		p := c.startWith("a", 1, func(_ context.Context, _ string, h *recipes.Held) error { held <- h; return nil })
		own := soon(t, "it gets no shard", held)
		must(t, p.Do(ctx, "key", func(ctx context.Context, _ string, h *recipes.Held) error {
			kept := h.Retain()
			defer kept.Close()
			still(t, "a shard that is served is revoked", h.Revoked())
			go c.stops["a"]()
			time.Sleep(time.Second)
			for name, h := range map[string]*recipes.Held{"Do": h, "Retain": kept, "work": own} {
				revoked := false
				select {
				case <-h.Revoked():
					revoked = true
				default:
				}
				if want := h != own; revoked != want || h.Token() != own.Token() {
					t.Errorf("%s: revoked %t with token %v, want %t and %v", name, revoked, h.Token(), want, own.Token())
				}
			}
			return ctx.Err()
		}))
		time.Sleep(time.Second)
	})
}

// pinned returns a set-up that gives shard-0 to the instance "b" if there is one,
// and all other shards to "a".
func pinned(p *recipes.Partitioner) {
	p.Planner = func(_ context.Context, f recipes.Fleet) (recipes.Plan, error) {
		for _, item := range f.Items {
			f.Plan[item] = []string{"a"}
		}
		if _, ok := f.Hosts["b"]; ok {
			f.Plan["shard-0"] = []string{"b"}
		}
		return f.Plan, nil
	}
}

func TestDrainAdmitsTheRequestsThatItWaitsFor(t *testing.T) {
	for name, path := range map[string][]string{"own shard": {"shard-0"}, "by another shard": {"shard-1", "shard-0"}} {
		for _, routed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", routed ", routed), func(t *testing.T) {
				onCrew(t, pinned, func(t *testing.T, network context.Context, c *crew) {
					a := c.start("a", 2)
					time.Sleep(2 * time.Second)
					var visit func(ctx context.Context, keys []string) error
					visit = func(ctx context.Context, keys []string) error {
						if len(keys) == 0 {
							return nil
						}
						goOn := func(ctx context.Context, _ string, _ *recipes.Held) error { return visit(ctx, keys[1:]) }
						if !routed {
							return a.Do(ctx, keys[0], goOn)
						}
						return a.Route(ctx, keys[0], func(context.Context, recipes.Owner) error { return a.Do(network, keys[0], goOn) })
					}
					must(t, a.Do(network, "shard-0", func(ctx context.Context, _ string, h *recipes.Held) error {
						c.start("b", 2)
						<-h.Revoked()
						wants(t, a.Do(network, "shard-0", keepItem), recipes.ErrNotOwner)
						return visit(ctx, path)
					}))
					c.shares(100*time.Millisecond, 1, 1)
				})
			})
		}
	}
}

// The requests of a shard that stays keep calling one that moves, and overlap.
func TestRequestsOfOtherShardsDoNotProlongADrain(t *testing.T) {
	onCrew(t, pinned, func(t *testing.T, ctx context.Context, c *crew) {
		a := c.start("a", 2)
		time.Sleep(2 * time.Second)
		var requests sync.WaitGroup
		for i := range 100 {
			requests.Go(func() {
				err := a.Do(ctx, "shard-1", func(ctx context.Context, _ string, _ *recipes.Held) error {
					return a.Route(ctx, "shard-0", func(ctx context.Context, o recipes.Owner) error {
						return c.get(o.ID).Do(ctx, "shard-0", func(ctx context.Context, _ string, _ *recipes.Held) error {
							wait.Sleep(ctx, 100*time.Millisecond)
							return ctx.Err()
						})
					})
				})
				if err != nil {
					t.Error(err)
				}
			})
			if time.Sleep(20 * time.Millisecond); i == 10 {
				c.start("b", 2)
			}
		}
		c.shares(0, 1, 1)
		requests.Wait()
	})
}

// PART-L12. The instances get their signals one after another.
func TestStopOfAllInstancesSavesEveryShard(t *testing.T) {
	for name, setUp := range map[string]func(*recipes.Partitioner){"Assign": func(*recipes.Partitioner) {}, "Even": even(4)} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var instances sync.WaitGroup
				var saves atomic.Int32
				for i := range 3 {
					m := c.Member(i)
					p := routable(m, m.ID(), itemNames(12))
					setUp(p)
					running, cancel := context.WithTimeout(ctx, 5*time.Second+time.Duration(i)*200*time.Millisecond)
					defer cancel()
					instances.Go(func() {
						p.Run(running, func(own context.Context, item string, h *recipes.Held) error {
							<-own.Done()
							time.Sleep(time.Duration(i*i) * time.Second)
							if _, err := h.Fenced().Set(ctx, "/", []byte(item), zk.AnyVersion); err != nil {
								t.Errorf("%s cannot save %s: %v", p.ID, item, err)
							}
							saves.Add(1)
							return nil
						})
						m.Shutdown(ctx) // the last voters cannot hand over their votes
					})
				}
				instances.Wait()
				if saves.Load() < 12 {
					t.Errorf("%d saves, want at least 12", saves.Load())
				}
			})
		})
	}
}
