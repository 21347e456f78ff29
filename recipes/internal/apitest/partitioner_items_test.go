// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Assign gets sorted, distinct lists that it may modify. Unknown shards in its
// result are ignored.
func TestPartitionerAssign(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		p := recipes.NewPartitioner(s, "/w", "me", []string{"b", "a", "c", "b"})
		given := make(chan [2][]string, 10)
		p.Assign = func(members, items []string) map[string]string {
			given <- [2][]string{slices.Clone(members), slices.Clone(items)}
			owners := map[string]string{"a": "me", "b": "you", "odd": "me"}
			for i := range items {
				items[i] = "odd"
			}
			clear(members)
			return owners
		}
		some, cancel := context.WithCancel(ctx)
		done := make(chan error, 1)
		begun := make(chan string, 10)
		go func() {
			done <- p.Run(some, func(_ context.Context, item string, _ *recipes.Held) error { begun <- item; return nil })
		}()
		g := &recipes.Group{Session: s, Path: "/w/party", Layout: recipes.Shallow}
		for _, members := range [][]string{{"me"}, {"me", "you"}} {
			got := soon(t, "nothing is assigned", given)
			if !slices.Equal(got[0], members) || !slices.Equal(got[1], []string{"a", "b", "c"}) {
				t.Errorf("it was given %q, want %q and the items a, b and c", got, members)
			}
			if len(members) == 1 {
				defer func(you *recipes.Presence) { must(t, you.Stop(ctx)) }(join(t, ctx, g, "you", ""))
			}
		}
		time.Sleep(time.Minute)
		if item := soon(t, "nothing is begun", begun); item != "a" || len(begun) > 0 || !slices.Equal(p.Owned(), []string{"a"}) {
			t.Errorf("%s and %d more are begun, %q owned, want only a", item, len(begun), p.Owned())
		}
		cancel()
		wants(t, soon(t, "Run does not return", done), context.Canceled)
	})
}

// A member whose znode an operator deletes from a shard's wait queue joins it
// again.
func TestPartitionerRejoinsAfterBreak(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		l := &recipes.Lock{Session: sc.s[1], Path: "/app/shards/locks/a", Layout: recipes.Kazoo}
		h := acquire(t, ctx, l)
		p := recipes.NewPartitioner(sc.s[0], "/app/shards", "me", []string{"a"})
		some, cancel := context.WithCancel(ctx)
		done, begun := make(chan error, 1), make(chan bool, 1)
		go func() {
			done <- p.Run(some, func(ctx context.Context, _ string, _ *recipes.Held) error { begun <- true; return nil })
		}()
		for range 3 {
			var line []recipes.Contender
			eventually(t, "it is not in the wait queue", func() bool { line = listContenders(t, ctx, l); return len(line) == 2 })
			must(t, sc.s[1].Delete(ctx, line[1].Path, zk.AnyVersion))
		}
		must(t, h.Release(ctx))
		soon(t, "not begun", begun)
		cancel()
		wants(t, soon(t, "Run does not return", done), context.Canceled)
		residue(t, ctx, sc.c, "/app")
	})
}

// If two releases have different lists of shards, every shard of both is
// served, and the log has a warning.
func TestPartitionerWithDifferentShardLists(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, cancel := context.WithCancel(ctx)
		var mu sync.Mutex
		at := map[string]int{}
		done := make(chan error, 4)
		for i, items := range [][]string{{"a", "b", "c", "d"}, {"a", "b", "c", "d"}, {"c", "d", "e", "f", "g", "h"}, {"c", "d", "e", "f", "g", "h"}} {
			p := recipes.NewPartitioner(source(ctx, c.Member(0)), "/shards", fmt.Sprint(i), items)
			go func() {
				done <- p.Run(some, func(ctx context.Context, item string, _ *recipes.Held) error {
					mu.Lock()
					at[item]++
					mu.Unlock()
					<-ctx.Done()
					return nil
				})
			}()
		}
		eventually(t, "some items are nobody's", func() bool { mu.Lock(); defer mu.Unlock(); return len(at) == 8 })
		eventually(t, "nobody is told", func() bool { return log.Has("different items") && log.Has("/shards") })
		cancel()
		for range cap(done) {
			wants(t, soon(t, "Run does not return", done), context.Canceled)
		}
	})
}
