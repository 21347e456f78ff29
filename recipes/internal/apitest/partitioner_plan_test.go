// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// crew is a group of running instances in a shardWorld.
type crew struct {
	*shardWorld
	setUp func(*recipes.Partitioner)
	all   sync.Map // *recipes.Partitioner, by address
	stops map[string]func()
}

func onCrew(t *testing.T, setUp func(*recipes.Partitioner), fn func(t *testing.T, ctx context.Context, c *crew)) {
	t.Helper()
	w := &shardWorld{}
	cfg := withLimits(&w.log)
	cfg.Base.MaxDataBytes, cfg.Base.MaxValueSize = 0, 4<<10
	onCrewWith(t, w, cfg, setUp, fn)
}

func onCrewWith(t *testing.T, w *shardWorld, cfg zktest.Config, setUp func(*recipes.Partitioner), fn func(t *testing.T, ctx context.Context, c *crew)) {
	t.Helper()
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, cluster *zktest.Cluster) {
		w.t, w.ctx, w.c = t, ctx, cluster
		c := &crew{shardWorld: w, setUp: setUp, stops: map[string]func(){}}
		defer func() {
			for _, stop := range c.stops {
				stop()
			}
		}()
		fn(t, ctx, c)
	})
}

func even(moves int) func(*recipes.Partitioner) {
	return func(p *recipes.Partitioner) { p.Planner = recipes.Even(moves) }
}

// start runs an instance with so many shards. The first to start is elected.
func (c *crew) start(id string, shards int) *recipes.Partitioner {
	return c.startWith(id, shards, keepItem)
}

func (c *crew) startWith(id string, shards int, own func(context.Context, string, *recipes.Held) error) *recipes.Partitioner {
	p := routable(c.session(), id, itemNames(shards))
	if c.setUp != nil {
		c.setUp(p)
	}
	c.all.Store(p.Addr, p)
	ctx, cancel := context.WithCancel(c.ctx)
	done := started(1, func(int) error { return p.Run(ctx, own) })
	c.stops[id] = sync.OnceFunc(func() {
		cancel()
		if err := <-done; !recipes.Ended(ctx, err) && !errors.Is(err, zk.ErrSessionExpired) {
			c.t.Errorf("Run of %s: %v, want the end of its context or its session", id, err)
		}
	})
	time.Sleep(10 * time.Millisecond)
	return p
}

func (c *crew) stop(id string) {
	c.stops[id]()
	delete(c.stops, id)
}

func (c *crew) get(id string) *recipes.Partitioner {
	p, _ := c.all.Load(id + ":80")
	return p.(*recipes.Partitioner)
}

func (c *crew) crash(id string) {
	must(c.t, c.c.Expire(c.ctx, c.get(id).Session.(*zk.Session)))
	c.stop(id)
}

// shares checks the sorted numbers of shards per instance, after a while.
func (c *crew) shares(after time.Duration, want ...int) {
	c.t.Helper()
	time.Sleep(after)
	var got []int
	for id := range c.stops {
		got = append(got, len(c.get(id).Owned()))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.t.Errorf("shares %v, want %v", got, want)
	}
}

func (c *crew) request(ctx context.Context, via *recipes.Partitioner, key string) error {
	return via.Route(ctx, key, func(ctx context.Context, o recipes.Owner) error {
		return c.get(o.ID).Do(ctx, key, keepItem)
	})
}

// traffic sends requests for all keys until the returned function is called,
// which returns the longest wait.
func (c *crew) traffic(via *recipes.Partitioner, keys []string) (longest func() time.Duration) {
	var over atomic.Bool
	var clients sync.WaitGroup
	waits := make([]time.Duration, len(keys))
	for i, key := range keys {
		clients.Go(func() {
			for ; !over.Load(); time.Sleep(20 * time.Millisecond) {
				began := time.Now()
				ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
				if err := c.request(ctx, via, key); err != nil {
					c.t.Errorf("%s: %v", key, err)
				}
				cancel()
				waits[i] = max(waits[i], time.Since(began))
			}
		})
	}
	return func() time.Duration {
		over.Store(true)
		clients.Wait()
		return slices.Max(waits)
	}
}

func (c *crew) unserved() (items []string) {
	all, err := (&recipes.Partitioner{Session: c.c.Member(0), Path: "/shards"}).Shards(c.ctx)
	must(c.t, err)
	for _, s := range all {
		if s.Unserved() {
			items = append(items, s.Item)
		}
	}
	return items
}

// PART-S7, PART-L9.
func TestEvenLimitsMovesAndHandsOverDirectly(t *testing.T) {
	const loadTime = 300 * time.Millisecond
	var mu sync.Mutex
	var loads, loading, peak int
	setUp := func(p *recipes.Partitioner) {
		p.Planner = recipes.Even(4)
		p.Load = func(ctx context.Context, item string, h *recipes.Held) error {
			if !h.Valid() || p.Do(ctx, item, keepItem) == nil {
				t.Errorf("%s is loaded without its lock, or is served before it is loaded", item)
			}
			mu.Lock()
			loads, loading, peak = loads+1, loading+1, max(peak, loading+1)
			mu.Unlock()
			time.Sleep(loadTime)
			mu.Lock()
			defer mu.Unlock()
			loading--
			return nil
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		loaded := func(want, wantPeak int) {
			t.Helper()
			mu.Lock()
			defer mu.Unlock()
			if loads > want || peak > wantPeak {
				t.Errorf("%d loads, %d at a time, want at most %d and %d", loads, peak, want, wantPeak)
			}
			loads, peak = 0, 0
		}
		for _, id := range []string{"a", "b", "c", "d"} {
			c.start(id, 64)
		}
		c.shares(2*time.Second, 16, 16, 16, 16)
		loaded(64, 64)
		e := c.start("e", 64)
		c.shares(2*time.Second, 12, 13, 13, 13, 13)
		loaded(12, 4)
		longest := c.traffic(e, itemNames(64))
		c.stop("b")
		c.shares(time.Second, 16, 16, 16, 16)
		loaded(13, 4)
		c.stop("a") // the elected one
		c.shares(time.Second, 21, 21, 22)
		loaded(16, 4)
		wait := longest()
		t.Logf("the longest wait at a graceful stop is %v, with %v to load", wait, loadTime)
		if wait > loadTime+100*time.Millisecond {
			t.Errorf("a request has waited for %v, want at most 100ms more than %v", wait, loadTime)
		}
		c.crash("c") // elected by now
		c.shares(time.Second, 32, 32)
		loaded(22, 22)
	})
}

// Whatever the plan was, Even converges to equal shares within its limit.
func TestEvenConverges(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		moves, hosts := 1+random.IntN(5), 1+random.IntN(6)
		f := recipes.Fleet{Items: itemNames(random.IntN(40)), Hosts: map[string]recipes.Host{}, Plan: recipes.Plan{}, Serving: map[string]string{}}
		for i := range hosts {
			f.Hosts[fmt.Sprint(i)] = recipes.Host{Leaving: i > 0 && random.IntN(4) == 0}
		}
		for _, item := range f.Items {
			if id := random.IntN(hosts + 1); id < hosts {
				f.Plan[item], f.Serving[item] = []string{fmt.Sprint(id)}, fmt.Sprint(id)
			}
		}
		for changed := true; changed; {
			plan, err := recipes.Even(moves)(t.Context(), f)
			must(t, err)
			taken := 0
			for item, id := range f.Serving {
				if plan.Owner(item) != id {
					taken++
				}
			}
			if taken > moves || len(plan) != len(f.Items) {
				t.Fatalf("%d moves and %d shards, want at most %d and %d", taken, len(plan), moves, len(f.Items))
			}
			changed, f.Plan = !maps.EqualFunc(plan, f.Plan, slices.Equal), plan
			for item := range plan {
				f.Serving[item] = plan.Owner(item)
			}
		}
		counts := map[string]int{}
		for _, id := range f.Serving {
			counts[id]++
		}
		for id, h := range f.Hosts {
			if h.Leaving && counts[id] > 0 || !h.Leaving && slices.Max(append(slices.Collect(maps.Values(counts)), 0)) > counts[id]+1 {
				t.Fatalf("shares %v on %v, want equal ones on those that stay", counts, f.Hosts)
			}
		}
	}
}

func TestPlannerPlacesByDataAndKeepsItsPlan(t *testing.T) {
	var copiesSeen atomic.Bool
	setUp := func(p *recipes.Partitioner) {
		p.Data = "zone-" + p.ID
		p.Planner = func(_ context.Context, f recipes.Fleet) (recipes.Plan, error) {
			copiesSeen.Store(len(f.Plan["shard-0"]) == 2)
			for id, h := range f.Hosts {
				if h.Data == "zone-b" && !h.Leaving {
					f.Plan["shard-0"] = []string{id, "copy"}
				}
			}
			f.Plan["shard-2"] = []string{"absent"}
			return f.Plan, nil
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		a := c.start("a", 3)
		_, changed := a.Fleet()
		c.start("b", 3)
		soon(t, "the Fleet does not change", changed)
		c.shares(40*time.Second, 0, 1)
		if f, _ := a.Fleet(); !maps.Equal(f.Serving, map[string]string{"shard-0": "b"}) || f.Hosts["b"].Addr != "b:80" {
			t.Errorf("got %+v, want shard-0 on b", f)
		}
		if got := c.unserved(); !slices.Equal(got, []string{"shard-2"}) || c.log.Has("shard=shard-1") || !c.log.Has("shard=shard-2 assigned=absent") {
			t.Errorf("%q are unserved, want only shard-2, also in the log", got)
		}
		if m := a.Session.(*zk.Session).Member(); m != nil { // the clients of all tests share one table
			if got := timings.Of(m).UnservedShards(); got["/shards"] != 1 {
				t.Errorf("the metric is %v, want 1 for /shards", got)
			}
		}
		began := time.Now()
		c.stop("b")
		if took := time.Since(began); took > shardTimeout+time.Second || !c.log.Has("has not moved all shards") {
			t.Errorf("the stop of an instance with a pinned shard took %v, want a session timeout and a warning", took)
		}
		c.stop("a")
		copiesSeen.Store(false)
		c.start("c", 3)
		time.Sleep(2 * time.Second)
		if !copiesSeen.Load() {
			t.Error("the plan has not survived a restart of all instances")
		}
	})
}

func TestFirstPlanWaitsForQuietAfterASlowJoin(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		const stall = 1500 * time.Millisecond
		c.setUp = func(p *recipes.Partitioner) {
			p.Planner = func(ctx context.Context, f recipes.Fleet) (recipes.Plan, error) {
				if len(f.Plan) == 0 && len(f.Hosts) != 2 {
					t.Errorf("the first plan is for %d instances, want 2", len(f.Hosts))
				}
				return recipes.Even(1)(ctx, f)
			}
			if p.ID == "a" {
				c.c.StallDisk(0, stall)
			}
		}
		c.start("a", 4)
		time.Sleep(stall + 300*time.Millisecond)
		c.start("b", 4)
		c.shares(2*time.Second, 2, 2)
	})
}

// PART-L10.
func TestEvenMovesShardsThatFailToLoad(t *testing.T) {
	var repaired atomic.Bool
	var badDisk, poisoned atomic.Int32
	setUp := func(p *recipes.Partitioner) {
		p.Planner = recipes.Even(1)
		p.Load = func(_ context.Context, item string, _ *recipes.Held) error {
			switch {
			case repaired.Load():
				return nil
			case item == "shard-7":
				poisoned.Add(1)
			case p.ID == "bad":
				badDisk.Add(1)
			default:
				return nil
			}
			return errors.New("cannot read")
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		a := c.start("a", 30)
		c.start("b", 30)
		c.start("bad", 30)
		time.Sleep(2 * time.Second)
		if f, _ := a.Fleet(); len(f.Serving) != 29 || len(f.Failed["shard-7"]) != 3 {
			t.Errorf("%d shards are served and shard-7 has failed on %q, want 29 and all", len(f.Serving), f.Failed["shard-7"])
		}
		time.Sleep(5 * time.Minute)
		if poisoned.Load() > 40 || badDisk.Load() > 60 || !slices.Equal(c.unserved(), []string{"shard-7"}) || !c.log.Has("stays unserved") {
			t.Errorf("%d and %d failed loads, and %q are unserved, want a backoff and shard-7", poisoned.Load(), badDisk.Load(), c.unserved())
		}
		repaired.Store(true)
		c.shares(70*time.Second, 10, 10, 10)
	})
}

// A shard whose function fails stays where it is, and uses up no move.
func TestEvenLeavesAFailingFunctionInPlace(t *testing.T) {
	setUp := func(p *recipes.Partitioner) {
		p.Planner, p.Retry = recipes.Even(1), &recipes.Backoff{Base: time.Second}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		a := c.startWith("a", 8, func(_ context.Context, item string, _ *recipes.Held) error {
			if item == "shard-7" {
				return errEnough
			}
			return nil
		})
		time.Sleep(3 * time.Second)
		c.owns(c.start("b", 8), 100*time.Millisecond, 4)
		time.Sleep(40 * time.Second)
		if f, _ := a.Fleet(); f.Plan.Owner("shard-7") != "a" || !c.log.Has("shard=shard-7 assigned=a") {
			t.Errorf("shard-7 is planned on %q, want a and a warning", f.Plan["shard-7"])
		}
		c.stop("a")
		c.shares(100*time.Millisecond, 8)
	})
}

func TestLoadWithoutAPlannerEndsRun(t *testing.T) {
	onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
		p := w.instance("a")
		p.Load = func(context.Context, string, *recipes.Held) error { return errEnough }
		wants(t, p.Run(ctx, func(context.Context, string, *recipes.Held) error { panic("not loaded") }), errEnough)
	})
}

func TestPlanSurvivesBadPlannersAndDamage(t *testing.T) {
	var broken atomic.Bool
	setUp := func(p *recipes.Partitioner) {
		p.Planner = func(ctx context.Context, f recipes.Fleet) (recipes.Plan, error) {
			if broken.Load() {
				panic("oh")
			}
			return recipes.Even(4)(ctx, f)
		}
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		var starts atomic.Int32
		count := func(context.Context, string, *recipes.Held) error { starts.Add(1); return nil }
		a := c.startWith("a", 12, count)
		c.startWith("b", 12, count)
		c.shares(2*time.Second, 6, 6)
		s := c.session()
		for _, panics := range []bool{false, true} {
			broken.Store(panics)
			for _, path := range below(t, ctx, c.c.Member(0), "/shards/plan") {
				_, err := s.Set(ctx, path, []byte("\xff{"), zk.AnyVersion)
				must(t, err)
			}
			c.shares(3*time.Second, 6, 6)
			must(t, s.DeleteTree(ctx, "/shards/plan"))
			c.shares(3*time.Second, 6, 6)
			must(t, c.request(ctx, a, "key"))
		}
		if starts.Load() != 12 || !c.log.Has("panic: oh") {
			t.Errorf("%d starts, want 12 and the panic in the log", starts.Load())
		}
		broken.Store(false)
		c.start("c", 12)
		c.shares(time.Second, 4, 4, 4)
	})
}

func TestRunFailsIfAnACLRefusesThePlan(t *testing.T) {
	for _, path := range []string{"/shards/plan", "/shards/plan/keys", "/shards/plan/shards", "/shards/plan/shards/shard-0"} {
		t.Run(path, func(t *testing.T) {
			onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
				c.start("a", 2)
				c.shares(2*time.Second, 2)
				_, err := c.session().SetACL(ctx, path, []zk.ACL{{Perm: zk.PermRead, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
				must(t, err)
				if err := c.instance("b").Run(ctx, keepItem); !errors.Is(err, zk.ErrNoAuth) || !strings.Contains(err.Error(), path) {
					t.Errorf("got %v, want ErrNoAuth with the path", err)
				}
			})
		})
	}
}

func TestShardsDoesNotTakeAHiddenLockForAFreeOne(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		if got := c.unserved(); got != nil {
			t.Errorf("%q are unserved before there is a group, want none", got)
		}
		p := c.start("a", 2)
		c.shares(2*time.Second, 2)
		_, err := c.session().SetACL(ctx, "/shards/locks/shard-0", []zk.ACL{{Perm: zk.PermDelete, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		_, err = p.Shards(ctx)
		wants(t, err, zk.ErrNoAuth)
	})
}

// PART-L11.
func TestShardsMoveWithoutRoom(t *testing.T) {
	const long = "an-instance-with-a-long-id"
	for name, setUp := range map[string]func(*recipes.Partitioner){"Assign": nil, "Even": even(2)} {
		for _, limit := range []string{"full tree", "full from the start", "quota"} {
			t.Run(name+"/"+limit, func(t *testing.T) {
				w := &shardWorld{}
				onCrewWith(t, w, withLimits(&w.log), setUp, func(t *testing.T, ctx context.Context, c *crew) {
					s := c.session()
					if limit == "full from the start" {
						fillTree(t, ctx, s)
					}
					c.start("a", 8)
					p := c.start(long, 8)
					time.Sleep(2 * time.Second)
					switch limit {
					case "full tree":
						fillTree(t, ctx, s)
						for i := range 3 { // so the tree stays full without a's znodes
							_, err := s.Create(ctx, fmt.Sprint("/ballast-", i), make([]byte, 800), zk.Ephemeral)
							must(t, err)
						}
					case "quota":
						hardQuota(t, ctx, s, "/shards", fmt.Sprint("countHardLimit=", 1+len(below(t, ctx, c.c.Member(0), "/shards"))))
					}
					c.crash("a")
					c.shares(2*time.Second, 8)
					must(t, c.request(ctx, p, "key"))
					if f, _ := p.Fleet(); f.Plan.Owner("shard-0") != long {
						t.Errorf("the plan is %v, want all shards on %s", f.Plan, long)
					}
				})
			})
		}
	}
}

// Neither the list nor the plan fits in a znode of 4 KiB, and a move costs the
// same with few shards and with many.
func TestCostOfAMove(t *testing.T) {
	for _, shards := range []int{10, 1000} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			var pinned atomic.Bool
			setUp := func(p *recipes.Partitioner) {
				p.Load = keepItem
				p.Planner = func(_ context.Context, f recipes.Fleet) (recipes.Plan, error) {
					for _, item := range f.Items {
						f.Plan[item] = []string{"a"}
					}
					if pinned.Load() {
						f.Plan["shard-0"] = []string{"b"}
					}
					return f.Plan, nil
				}
			}
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				holdClients(c.c)
				c.start("a", shards)
				c.start("b", shards)
				c.shares(3*time.Second, 0, shards)
				cost := spendOn(c.c.Member(0), func() {
					pinned.Store(true)
					c.shares(2*time.Second, 1, shards-1)
				})
				if cost.Entries != 4 || cost.Reads > 50 {
					t.Errorf("with %d shards a move costs %+v, want 4 entries and few reads", shards, cost)
				}
				router := &recipes.Partitioner{Session: c.session(), Path: "/shards"}
				if o := ownerOf(t, ctx, router, "shard-0"); o.ID != "b" {
					t.Errorf("a router without a list finds %+v, want b", o)
				}
			})
		})
	}
}

func TestRouteOnARunningClientMakesNoRead(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		client, err := c.Client(ctx, "client")
		must(t, err)
		p, router := routable(client, "a", itemNames(4)), routable(client, "router", itemNames(4))
		defer runShards(t, ctx, p, keepItem)()
		time.Sleep(2 * time.Second)
		slow := func(context.Context, recipes.Owner) error { time.Sleep(3 * time.Second); return nil }
		if cost := spendOn(c.Member(0), func() { must(t, p.Route(ctx, "key", slow)) }); cost != (price{}) {
			t.Errorf("Route costs %+v, want nothing", cost)
		}
		if cost := spendOn(c.Member(0), func() { must(t, router.Route(ctx, "key", slow)) }); cost.Watches != 0 {
			t.Errorf("a router keeps %d watches, want none", cost.Watches)
		}
	})
}

// Only the elected instance judges who is flapping, so Deal gets one list of
// instances.
func TestDealLeavesNoShardOutBesideAFlappingInstance(t *testing.T) {
	onCrew(t, func(p *recipes.Partitioner) { p.Assign = recipes.Deal }, func(t *testing.T, ctx context.Context, c *crew) {
		c.start("a", 12)
		c.start("b", 12)
		for range 3 {
			c.start("c", 12)
			time.Sleep(3 * time.Second)
			c.stop("c")
		}
		c.start("c", 12)
		c.start("d", 12)
		c.shares(3*time.Second, 0, 4, 4, 4)
		c.shares(10*time.Second+shardTimeout, 3, 3, 3, 3)
	})
}

// PART-S8.
func TestPlannerWaitsForMembersThatFollowNoPlan(t *testing.T) {
	onCrew(t, even(12), func(t *testing.T, ctx context.Context, c *crew) {
		old := c.seat(c.session(), "old")
		a := c.start("a", 12)
		c.start("b", 12)
		time.Sleep(2 * time.Second)
		if got, want := a.Owned(), shareOf("a", "b", "old"); !slices.Equal(got, want) {
			t.Errorf("a owns %q, want %q", got, want)
		}
		began := time.Now()
		c.stop("b")
		synctest.Wait()
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("b took %v to stop, want it to leave immediately", took)
		}
		must(t, old.Stop(ctx))
		c.shares(100*time.Millisecond, 12)
	})
}
