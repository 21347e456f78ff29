// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func itemNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("shard-", i))
	}
	return names
}

func routable(s zk.SessionSource, id string, items []string) *recipes.Partitioner {
	p := recipes.NewPartitioner(s, "/shards", id, items)
	p.Addr = id + ":80"
	return p
}

func keepItem(context.Context, string, *recipes.Held) error { return nil }

// runShards calls p.Run until stop is called, which waits for it.
func runShards(t *testing.T, ctx context.Context, p *recipes.Partitioner, own func(context.Context, string, *recipes.Held) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := started(1, func(int) error { return p.Run(ctx, own) })
	return sync.OnceFunc(func() {
		cancel()
		if err := <-done; !recipes.Ended(ctx, err) {
			t.Errorf("Run of %s: %v, want the end of its context", p.ID, err)
		}
	})
}

func ownerOf(t *testing.T, ctx context.Context, p *recipes.Partitioner, key string) recipes.Owner {
	t.Helper()
	o, err := p.Owner(ctx, key)
	must(t, err)
	return o
}

// Keys are spread evenly, stay where they are if they can, and belong to the
// same shards in every release (PART-S5).
func TestPartitionerKeys(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ten, eleven := routable(source(ctx, c.Member(0)), "a", itemNames(10)), routable(source(ctx, c.Member(0)), "b", itemNames(11))
		for key, want := range map[string]string{"shard-3": "shard-3", "": "shard-3", "alice": "shard-4", "a/ü\x00": "shard-1"} {
			if got := ownerOf(t, ctx, ten, key); got != (recipes.Owner{Item: want}) {
				t.Errorf("%q: %+v, want %s", key, got, want)
			}
		}
		keys := map[string]int{}
		for i := range 5500 {
			key := fmt.Sprint("user-", i)
			before, after := ownerOf(t, ctx, ten, key).Item, ownerOf(t, ctx, eleven, key).Item
			keys[after]++
			if before != after && after != "shard-10" {
				t.Fatalf("%s has moved from %s to %s, want moves only to shard-10", key, before, after)
			}
		}
		for _, item := range itemNames(11) {
			if keys[item] < 400 || keys[item] > 600 {
				t.Errorf("%s has %d keys, want 400 to 600", item, keys[item])
			}
		}
		if o := ownerOf(t, ctx, routable(source(ctx, c.Member(0)), "c", nil), "alice"); o != (recipes.Owner{}) {
			t.Errorf("without items: %+v, want no owner", o)
		}
	})
}

// Owner names the holder of the lock, even if that follows no plan.
func TestPartitionerOwner(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		seat := join(t, ctx, &recipes.Group{Session: sc.s[1], Path: "/shards/party", Layout: recipes.Shallow}, "old", "old")
		lock := &recipes.Lock{Session: sc.s[1], Path: "/shards/locks/a", Layout: recipes.Kazoo}
		old := acquire(t, ctx, lock)
		p, router := routable(sc.s[0], "new", []string{"a"}), routable(sc.s[1], "router", []string{"a"})
		p.Assign = recipes.Deal // which gives the shard to "new"
		defer runShards(t, ctx, p, keepItem)()
		eventually(t, "the new one does not wait", func() bool { return len(listContenders(t, ctx, lock)) == 2 })
		if o := ownerOf(t, ctx, router, "key"); o != (recipes.Owner{Item: "a", ID: "old", Token: old.Token()}) {
			t.Errorf(`got %+v, want shard a of "old", with its token`, o)
		}
		wants(t, p.Do(ctx, "key", keepItem), recipes.ErrNotOwner)
		must(t, old.Release(ctx))
		must(t, seat.Stop(ctx))
		o := ownerOf(t, ctx, router, "key")
		if o.ID != "new" || o.Addr != "new:80" || o.Token <= old.Token() {
			t.Errorf(`got %+v, want "new" at new:80, with a higher token`, o)
		}
		must(t, recipes.Revoke(ctx, sc.s[1], listContenders(t, ctx, lock)[0]))
		eventually(t, "Revoke has erased the address", func() bool {
			now := ownerOf(t, ctx, router, "key")
			return now.Addr == o.Addr && now.Token > o.Token
		})
	})
}

// A handover refuses new calls, waits for running ones, and only then stops the
// shard's function (PART-S4).
func TestPartitionerDo(t *testing.T) {
	for _, how := range []string{"finishes", "hangs", "lost"} {
		t.Run(how, func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				p, owning := routable(sc.s[0], "me", []string{"a"}), make(chan context.Context, 10)
				running, stop := context.WithCancel(ctx)
				defer stop()
				ran := started(1, func(int) error {
					return p.Run(running, func(ctx context.Context, _ string, _ *recipes.Held) error { owning <- ctx; return nil })
				})
				own := soon(t, "it does not get the item", owning)
				serving, finish := make(chan context.Context), make(chan struct{})
				served := started(1, func(int) error {
					return p.Do(ctx, "key", func(ctx context.Context, _ string, _ *recipes.Held) error {
						serving <- ctx
						<-finish
						return nil
					})
				})
				request := soon(t, "Do does not call its function", serving)
				stop()
				time.Sleep(time.Second)
				wants(t, p.Do(ctx, "key", keepItem), recipes.ErrNotOwner)
				if own.Err() != nil || request.Err() != nil {
					t.Fatal("the handover does not wait")
				}
				var want error
				switch how {
				case "hangs":
					soon(t, "the call is not canceled", request.Done())
					time.Sleep(time.Second)
					if ownerOf(t, ctx, p, "key").Token == 0 {
						t.Error("the lock was released under a call")
					}
				case "lost":
					must(t, sc.s[0].DeleteTree(ctx, "/shards/locks"))
					synctest.Wait()
					if request.Err() == nil {
						t.Error("the call continues without the lock")
					}
					want = recipes.ErrLost
				}
				close(finish)
				wants(t, soon(t, "Do does not return", served), want)
				wants(t, soon(t, "Run does not return", ran), context.Canceled)
			})
		})
	}
}

// Route repeats only what has had no effect.
func TestPartitionerRouteErrors(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		p := routable(sc.s[0], "me", []string{"a"})
		reset := &net.OpError{Op: "read", Err: errors.New("reset")}
		results := []error{recipes.ErrNotOwner, fmt.Errorf("post: %w", &net.OpError{Op: "dial", Err: errors.New("refused")}), reset, nil}
		send := func(context.Context, recipes.Owner) (err error) { err, results = results[0], results[1:]; return err }
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, p.Route(brief, "key", send), recipes.ErrNotOwner, context.DeadlineExceeded)
		defer runShards(t, ctx, p, keepItem)()
		wants(t, p.Route(ctx, "key", send), reset)
		wants(t, p.Route(ctx, "key", nil), zk.ErrBadArguments)
		wants(t, p.Do(ctx, "key", nil), zk.ErrBadArguments)
		wants(t, routable(sc.s[0], "bad", []string{"a/b"}).Route(ctx, "key", send), zk.ErrBadArguments)
	})
}

// Members restart one after the other under requests that take a while. None
// fails, and no shard is served in two places (PART-L3, PART-S4).
func TestPartitionerRollingRestart(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		items := itemNames(size(1000, 100))
		var members, serving sync.Map // by address; by item
		var stops [3]func()
		start := func(i int) {
			p := routable(sc.s[i], fmt.Sprint("m", i), items)
			members.Store(p.Addr, p)
			stops[i] = runShards(t, ctx, p, keepItem)
			eventually(t, "it gets no shard", func() bool { return len(p.Owned()) > 0 })
		}
		serve := func(ctx context.Context, item string, h *recipes.Held) error {
			serving.Store(item, h.Token())
			time.Sleep(200 * time.Millisecond)
			if token, _ := serving.Load(item); token != h.Token() {
				return fmt.Errorf("%s has moved under a request", item)
			}
			return ctx.Err()
		}
		for i := range stops {
			start(i)
		}
		var clients sync.WaitGroup
		var over atomic.Bool
		for client := range 20 {
			router := routable(sc.s[client%3], "router", items)
			clients.Go(func() {
				for n := 0; !over.Load(); n++ {
					key := fmt.Sprint(client, "-", n)
					bounded, cancel := context.WithTimeout(ctx, 5*time.Second)
					err := router.Route(bounded, key, func(ctx context.Context, o recipes.Owner) error {
						p, _ := members.Load(o.Addr)
						return p.(*recipes.Partitioner).Do(ctx, key, serve)
					})
					cancel()
					if err != nil {
						t.Errorf("%s: got %v, want no error", key, err)
						return
					}
				}
			})
		}
		for i := range stops {
			time.Sleep(time.Second + 50*time.Millisecond)
			stops[i]()
			time.Sleep(2 * time.Second)
			start(i)
		}
		over.Store(true)
		clients.Wait()
		for _, stop := range stops {
			stop()
		}
	})
}

// New shards get an owner, removed ones are released, and the others are not
// disturbed, even if the list never stops changing (PART-L4).
func TestPartitionerSetItems(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		a, b := routable(sc.s[0], "a", nil), routable(sc.s[1], "b", nil)
		set := func(items []string) {
			must(t, a.SetItems(items))
			must(t, b.SetItems(items))
		}
		owned := func() []string { return slices.Sorted(slices.Values(append(a.Owned(), b.Owned()...))) }
		await := func(items []string) {
			t.Helper()
			eventually(t, "the items are not owned", func() bool { return slices.Equal(owned(), slices.Sorted(slices.Values(items))) })
		}
		var starts atomic.Int64
		count := func(context.Context, string, *recipes.Held) error { starts.Add(1); return nil }
		set(itemNames(10))
		defer runShards(t, ctx, a, count)()
		defer runShards(t, ctx, b, count)()
		await(itemNames(10))
		wants(t, a.SetItems([]string{"a/b"}), zk.ErrBadArguments)
		must(t, a.SetItems(itemNames(15)[5:]))
		time.Sleep(500 * time.Millisecond) // less than Quiet
		must(t, b.SetItems(itemNames(15)[5:]))
		await(itemNames(15)[5:])
		time.Sleep(3 * time.Second)
		if starts.Load() != 15 {
			t.Errorf("%d starts for 15 items, want 15", starts.Load())
		}
		for n := 16; !slices.Contains(owned(), "shard-15"); n++ {
			if n > 16+30 {
				t.Fatal("changing items are never assigned")
			}
			set(itemNames(n))
			time.Sleep(400 * time.Millisecond)
		}
		set(nil)
		await(nil)
	})
}

// PART-L7.
func TestPartitionerRouteGivesUpOnADepartedOwner(t *testing.T) {
	for name, answer := range map[string]func(ctx context.Context) error{
		"idempotent": func(ctx context.Context) error { return fmt.Errorf("%w: %w", recipes.ErrNotOwner, ctx.Err()) },
		"ctx's":      context.Context.Err,
		"its cause":  context.Cause,
	} {
		t.Run(name, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				frozen, b := w.session(), w.instance("b")
				ran := started(1, func(int) error { return routable(frozen, "a", b.Items).Run(ctx, keepItem) })
				defer runShards(t, ctx, b, keepItem)()
				time.Sleep(2 * time.Second)
				routed := started(1, func(int) error {
					return b.Route(ctx, shareOf("a", "b")[0], func(ctx context.Context, o recipes.Owner) error {
						if o.ID == "b" {
							return nil
						}
						<-ctx.Done()
						return answer(ctx)
					})
				})
				still(t, "Route gives up on an owner that is only slow", routed)
				must(t, w.c.Expire(ctx, frozen))
				began := time.Now()
				err := soon(t, "Route waits", routed)
				if took := time.Since(began); took > 2100*time.Millisecond {
					t.Errorf("it took %v, want at most 2.1s", took)
				}
				if name == "idempotent" {
					must(t, err)
				} else if !zk.MaybeApplied(err) || errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "leader") {
					t.Errorf("it returned %v, want an error that is MaybeApplied, not Canceled, and blames no leader", err)
				}
				soon(t, "Run does not return", ran)
			})
		})
	}
}

// An answer may come after the shard has moved, and be read after Route has
// returned.
func TestPartitionerRouteAwaitsALateAnswer(t *testing.T) {
	for _, how := range []string{"handover", "shutdown", "slow shutdown"} {
		t.Run(how, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				a, b, key := w.instance("a"), w.instance("b"), shareOf("b", "a")[0]
				stop := runShards(t, ctx, a, keepItem)
				defer stop()
				var kept context.Context
				must(t, b.Route(ctx, key, func(sending context.Context, _ recipes.Owner) error {
					kept = sending
					switch how {
					case "handover":
						defer runShards(t, ctx, b, keepItem)()
						time.Sleep(10 * time.Second)
					case "shutdown":
						time.Sleep(900 * time.Millisecond)
						stop()
						time.Sleep(900 * time.Millisecond)
					case "slow shutdown":
						must(t, a.Do(ctx, key, func(context.Context, string, *recipes.Held) error {
							go stop()
							time.Sleep(3500 * time.Millisecond)
							return nil
						}))
					}
					return nil
				}))
				time.Sleep(5 * time.Second)
				must(t, kept.Err())
			})
		})
	}
}
