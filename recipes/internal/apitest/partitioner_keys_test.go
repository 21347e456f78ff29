// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// keysBetween returns keys that move when a list of so many shards changes to
// another, and keys that stay.
func keysBetween(t *testing.T, ctx context.Context, m *zk.Member, from, to int) (moving, staying []string) {
	before, after := recipes.NewPartitioner(m, "/unused", "a", itemNames(from)), recipes.NewPartitioner(m, "/unused", "a", itemNames(to))
	for i := range 40 {
		if key := fmt.Sprint("key-", i); ownerOf(t, ctx, before, key).Item == ownerOf(t, ctx, after, key).Item {
			staying = append(staying, key)
		} else {
			moving = append(moving, key)
		}
	}
	return moving, staying
}

// servers returns the shards under which the instances would serve a key now.
func servers(ctx context.Context, key string, all ...*recipes.Partitioner) (items []string) {
	for _, p := range all {
		p.Do(ctx, key, func(_ context.Context, item string, _ *recipes.Held) error { items = append(items, item); return nil })
	}
	return items
}

// PART-S6. Each step of a rollout, and of its rollback, serves every key once
// and every shard that any instance has, and nobody gets much more than a share.
func TestRolloutOfAListGivesEachKeyOneOwner(t *testing.T) {
	for name, setUp := range map[string]func(*recipes.Partitioner){"Assign": nil, "Even": even(4)} {
		t.Run(name, func(t *testing.T) {
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				moving, staying := keysBetween(t, ctx, c.c.Member(0), 30, 36)
				ids := []string{"a", "b", "c"}
				for _, id := range ids {
					c.start(id, 30)
				}
				time.Sleep(15 * time.Second)
				router := routable(c.session(), "router", itemNames(3))
				for step, shards := range []int{36, 36, 36, 30, 30, 30} {
					c.stop(ids[step%3])
					c.start(ids[step%3], shards)
					time.Sleep(15 * time.Second)
					all, owned := []*recipes.Partitioner{c.get("a"), c.get("b"), c.get("c")}, 0
					for _, p := range all {
						mine := p.Owned()
						owned += len(mine)
						if len(mine) > 20 || slices.ContainsFunc(mine, func(item string) bool { return !slices.Contains(p.Items, item) }) {
							t.Errorf("step %d: %s owns %q, want a share of its own list", step, p.ID, mine)
						}
					}
					if want := map[bool]int{true: 36, false: 30}[step < 5]; owned != want {
						t.Errorf("step %d: %d shards are owned, want %d", step, owned, want)
					}
					for _, key := range slices.Concat(moving, staying) {
						if got, want := servers(ctx, key, all...), ownerOf(t, ctx, router, key).Item; !slices.Equal(got, []string{want}) {
							t.Fatalf("step %d: %s is served under %q, want %s", step, key, got, want)
						}
					}
					moved := !slices.Contains(itemNames(30), ownerOf(t, ctx, router, moving[0]).Item)
					if want := step >= 2 && step < 5; moved != want {
						t.Errorf("step %d: keys follow the longer list: %t, want %t", step, moved, want)
					}
				}
			})
		})
	}
}

// A request for a key that moves holds up only its own shard and the keys that
// move, even if the elected instance dies between its two writes.
func TestKeysWaitForRunningRequests(t *testing.T) {
	onCrew(t, even(4), func(t *testing.T, ctx context.Context, c *crew) {
		moving, staying := keysBetween(t, ctx, c.c.Member(0), 4, 8)
		a, b, d := c.start("a", 4), c.start("b", 4), c.start("d", 4)
		time.Sleep(2 * time.Second)
		key := moving[slices.IndexFunc(moving, func(key string) bool { return ownerOf(t, ctx, b, key).ID == "b" })]
		hung, finish := ownerOf(t, ctx, b, key).Item, make(chan struct{})
		canceled := make(chan struct{})
		served := started(1, func(int) error {
			return b.Do(ctx, key, func(ctx context.Context, _ string, _ *recipes.Held) error {
				<-ctx.Done()
				close(canceled)
				<-finish
				return nil
			})
		})
		time.Sleep(time.Millisecond)
		for _, p := range []*recipes.Partitioner{a, b, d} {
			must(t, p.SetItems(itemNames(8)))
		}
		time.Sleep(time.Second)
		c.crash("a")
		soon(t, "the request is not canceled", canceled)
		time.Sleep(4 * shardTimeout)
		if got := servers(ctx, key, b, d); got != nil || !c.log.Has("has not acknowledged") || !c.log.Has("holder=b") {
			t.Errorf("%s is served under %q beside the running request, want it to wait, and a warning", key, got)
		}
		for _, key := range staying {
			if got := servers(ctx, key, b, d); len(got) != 1 && ownerOf(t, ctx, b, key).Item != hung {
				t.Errorf("%s does not move and is served under %q, want one shard", key, got)
			}
		}
		close(finish)
		wants(t, <-served, recipes.ErrLost)
		time.Sleep(100 * time.Millisecond)
		if got := servers(ctx, key, b, d); len(got) != 1 || slices.Contains(itemNames(4), got[0]) {
			t.Errorf("%s is served under %q, want one of the new shards", key, got)
		}
	})
}

// A holder that is cut off cannot acknowledge the list, and serves by the old
// one until its lease ends.
func TestKeysWaitForAHolderThatIsCutOff(t *testing.T) {
	bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		moving, _ := keysBetween(t, ctx, c.Member(0), 4, 16)
		client, err := c.Client(ctx, "far")
		must(t, err)
		a, far := routable(c.Member(0), "a", itemNames(4)), routable(client, "far", itemNames(4))
		var paused atomic.Bool // keys do not move before there is a plan for the new list
		a.Planner = func(_ context.Context, f recipes.Fleet) (recipes.Plan, error) {
			if paused.Load() {
				return nil, errEnough
			}
			for _, item := range f.Items {
				f.Plan[item] = []string{"a"}
				if slices.Contains(itemNames(4), item) {
					f.Plan[item] = []string{"far"}
				}
			}
			return f.Plan, nil
		}
		defer runShards(t, ctx, a, keepItem)()
		time.Sleep(100 * time.Millisecond)
		defer runShards(t, ctx, far, keepItem)()
		time.Sleep(2 * time.Second)
		paused.Store(true)
		must(t, far.SetItems(itemNames(16)))
		must(t, a.SetItems(itemNames(16)))
		time.Sleep(time.Second)
		c.ClientNetwork().Isolate("far")
		defer c.ClientNetwork().Heal()
		paused.Store(false)
		for range 150 {
			time.Sleep(100 * time.Millisecond)
			for _, key := range moving {
				if got := servers(ctx, key, a, far); len(got) > 1 {
					t.Fatalf("%s is served under %q, want one shard", key, got)
				}
			}
		}
		if got := servers(ctx, moving[0], a); len(got) != 1 || slices.Contains(itemNames(4), got[0]) {
			t.Errorf("%s is served under %q, want one of the new shards", moving[0], got)
		}
	})
}

// An instance that has left the group still acknowledges lists while one of its
// shards is stuck.
func TestStuckShardHoldsUpNoKeys(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		free := make(chan struct{})
		defer close(free)
		c.startWith("a", 1, func(context.Context, string, *recipes.Held) error { <-free; return nil })
		time.Sleep(2 * time.Second)
		go c.stops["a"]()
		b := c.start("b", 2)
		time.Sleep(3 * time.Second)
		if got := servers(ctx, "shard-1", b); !slices.Equal(got, []string{"shard-1"}) {
			t.Errorf("the new shard's key is served under %q, want shard-1", got)
		}
	})
}

// An instance that cannot read which list is in effect serves no key under a lock
// that it takes afterwards, because the list may have changed without it.
func TestNewLockServesNoKeysByAnOldList(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		operator, err := c.c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ops:secret")}}})
		must(t, err)
		a := c.start("a", 12)
		c.start("b", 12)
		time.Sleep(2 * time.Second)
		_, err = operator.SetACL(ctx, "/shards/plan/keys", zk.CreatorACL(), zk.AnyVersion)
		must(t, err)
		c.stop("b")
		c.shares(time.Minute, 12)
		must(t, a.Do(ctx, shareOf("a", "b")[0], keepItem))
		wants(t, a.Do(ctx, shareOf("b", "a")[0], keepItem), recipes.ErrNotOwner)
		if !c.log.Has("cannot store the plan") {
			t.Error("the log has no warning")
		}
		_, err = operator.SetACL(ctx, "/shards/plan/keys", zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		must(t, c.request(ctx, a, shareOf("b", "a")[0]))
	})
}

func TestRouteDoesNotRepeatAServedRequest(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		p, applied := c.start("a", 1), 0
		refused := &net.OpError{Op: "dial", Err: errors.New("refused")}
		brief, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		wants(t, p.Route(brief, "key", func(ctx context.Context, _ recipes.Owner) error {
			return p.Do(ctx, "key", func(context.Context, string, *recipes.Held) error {
				applied++
				return fmt.Errorf("replicate: %w", refused)
			})
		}), refused)
		if applied != 1 {
			t.Errorf("applied %d times, want once", applied)
		}
	})
}
