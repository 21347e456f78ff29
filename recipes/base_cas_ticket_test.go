// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// changes are the ways in which goroutines update shared data.
var changes = map[string]func(src zk.SessionSource) func(ctx context.Context) error{
	"Counter.Add": func(src zk.SessionSource) func(ctx context.Context) error {
		c := recipes.NewCounter(src, "/app/counter")
		return func(ctx context.Context) error { _, _, err := c.Add(ctx, 1); return err }
	},
	"Value.Update": func(src zk.SessionSource) func(ctx context.Context) error {
		v := recipes.NewValue[int](src, "/app/value")
		return func(ctx context.Context) error {
			_, err := v.Update(ctx, func(n int) (int, error) { return n + 1, nil })
			return err
		}
	},
	"Atomically": func(src zk.SessionSource) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return recipes.Atomically(ctx, src, func(tx *recipes.Tx) error {
				data, _, err := tx.Get("/app")
				if err != nil {
					return err
				}
				return tx.Set("/app", append(data[:0], 'x'))
			})
		}
	},
}

// busy runs change on several goroutines per source for a while, and returns
// each source's count.
func busy(t *testing.T, ctx context.Context, sources []zk.SessionSource, change func(src zk.SessionSource) func(ctx context.Context) error) []int64 {
	t.Helper()
	during, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	done := make([]atomic.Int64, len(sources))
	var all sync.WaitGroup
	for i, src := range sources {
		one := change(src)
		for range 4 {
			all.Go(func() {
				for during.Err() == nil {
					if err := one(during); err == nil {
						done[i].Add(1)
					} else if !recipes.Ended(during, err) {
						t.Error(err)
					}
				}
			})
		}
	}
	all.Wait()
	var n []int64
	for i := range done {
		n = append(n, done[i].Load())
	}
	return n
}

// Every writer of the same data gets a turn, however far it is from the leader
// (CNT-L1).
func TestConcurrentUpdatesAreFair(t *testing.T) {
	testsize.SkipByDefault(t, "it takes thousands of updates")
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 2*time.Millisecond)
		_, err := session(t, ctx, c.Member(0)).Create(ctx, "/app", nil, zk.Persistent)
		must(t, err)
		must(t, c.Quiesce(ctx))
		one := c.Member(0)
		for name, change := range changes {
			for where, sources := range map[string][]zk.SessionSource{
				"three members": {source(ctx, c.Member(0)), source(ctx, c.Member(1)), source(ctx, c.Member(2))}, "one member": {source(ctx, one), source(ctx, one), source(ctx, one)},
			} {
				n := busy(t, ctx, sources, change)
				t.Logf("%s on %s: %v", name, where, n)
				if slices.Min(n) < 5 || slices.Min(n) < slices.Max(n)/3 {
					t.Errorf("%s on %s: %v, want at least 5 for each, and at least a third of the most", name, where, n)
				}
			}
		}
	})
}

// A writer that dies or hangs during a change delays the others briefly, not
// until its session ends. A writer that may not join the wait queue writes
// without it.
func TestCrashedUpdaterDelaysOthersBriefly(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.SlowDisk(0, time.Millisecond) // or time would stand still
		s, dead := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		_, err := dead.Create(ctx, "/app/value-lock/_c_00000000-0000-4000-8000-000000000000-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
		must(t, err)
		began := time.Now()
		for range 10 {
			must(t, changes["Value.Update"](s)(ctx))
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("ten changes took %v, want at most 2s", took)
		}
		_, err = dead.Do(ctx, zk.OpCreate("/app/counter-lock", nil, zk.Persistent).WithACL(zk.ReadACL()...))
		must(t, err)
		if n := busy(t, ctx, []zk.SessionSource{s, dead}, changes["Counter.Add"]); n[0]+n[1] < 10 {
			t.Errorf("%d times counted, want at least 10", n)
		}
	})
}

// A change takes effect once, even if an operator deletes its znode in the wait
// queue.
func TestUpdateSurvivesDeletedQueueZnode(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/app/value", []byte("5"), zk.Persistent|zk.Parents)
		must(t, err)
		first, err := other.Create(ctx, "/app/value-lock/_c_00000000-0000-4000-8000-000000000000-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
		must(t, err)
		calls := 0
		done := make(chan error, 1)
		go func() {
			_, err := recipes.NewValue[int](s, "/app/value").Update(ctx, func(n int) (int, error) {
				calls++
				if calls == 1 {
					names, _, err := other.Children(ctx, "/app/value-lock")
					if err == nil && len(names) == 1 {
						err = other.Delete(ctx, "/app/value-lock/"+names[0], zk.AnyVersion)
					}
					must(t, err)
				}
				return n + 1, nil
			})
			done <- err
		}()
		eventually(t, "it is not in the wait queue", func() bool { st, _, _ := other.Exists(ctx, "/app/value-lock"); return st.NumChildren == 2 })
		must(t, other.Delete(ctx, first.Path, zk.AnyVersion))
		must(t, soon(t, "it waits forever", done))
		if data, _, err := s.GetString(ctx, "/app/value"); data != "6" || err != nil {
			t.Errorf("got %q, %v, want 6", data, err)
		}
	})
}
