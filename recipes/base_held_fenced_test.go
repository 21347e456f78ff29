// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Every recipe works on a fenced session. After the lock is lost, each write
// fails soon with ErrLost, and is not retried as a conflict. Reads still work
// (HELD-S6).
func TestFencedRecipesFailAfterLoss(t *testing.T) {
	reads := map[string]bool{"OpenQueue": true, "Atomically": true, "NewCache": true, "Follow": true, "NewValue": true, "Migrate": true, "NewLatch": true} // the latter two the second time
	for _, how := range []struct {
		name  string
		cause error
		lose  func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held)
	}{
		{"deleted", recipes.ErrLost, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) {
			must(t, session(t, ctx, c.Member(1)).Delete(ctx, h.Path(), zk.AnyVersion))
			must(t, c.Quiesce(ctx))
		}},
		{"expired", recipes.ErrLost, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) {
			must(t, c.Expire(ctx, h.Session()))
		}},
		{"released", recipes.ErrReleased, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) { must(t, h.Release(ctx)) }},
	} {
		t.Run(how.name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				h := acquire(t, ctx, recipes.NewLock(session(t, ctx, c.Member(0)), "/right"))
				fenced := h.Fenced()
				for name, use := range uses() {
					_, err := fenced.Create(ctx, "/"+name, []byte(`"x"`), zk.Persistent)
					must(t, err)
					if err := use(ctx, fenced, "/"+name); err != nil {
						t.Errorf("%s: got %v, want no error", name, err)
					}
				}
				how.lose(t, ctx, c, h)
				time.Sleep(time.Second)
				for name, use := range uses() {
					began, err := time.Now(), error(nil)
					cost := spend(t, ctx, c, func() { err = use(ctx, fenced, "/"+name) })
					if took := time.Since(began); cost.writes != 0 || took > 10*time.Second {
						t.Errorf("%s has cost %+v and %v, want no writes and at most 10s", name, cost, took)
					}
					if reads[name] && fenced.Err() == nil {
						must(t, err)
					} else if !errors.Is(err, how.cause) || errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("%s: got %v, want %v", name, err, how.cause)
					}
				}
			})
		})
	}
}

// A grant is force-released between its holder's writes. The first rejected
// write returns ErrLost, also if the grant has several znodes.
func TestFencedWriteDetectsLoss(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, far := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(1))
		written := int64(0)
		for i := range 60 {
			h, err := recipes.LockAll(ctx, s, "/a", "/b", "/c")
			must(t, err)
			must(t, far.Sync(ctx))
			line, err := recipes.NewLock(far, []string{"/a", "/b", "/c"}[i%3]).Contenders(ctx)
			must(t, err)
			broken := make(chan error, 1)
			go func() { broken <- recipes.NewLock(far, "/a").Break(ctx, line[0]) }()
			counter := recipes.NewCounter(h.Fenced(), "/n")
			for err == nil {
				if _, _, err = counter.Add(ctx, 1); err == nil {
					written++
				}
			}
			wants(t, err, recipes.ErrLost)
			must(t, <-broken)
			must(t, h.Close())
		}
		must(t, far.Sync(ctx))
		n, err := recipes.NewCounter(far, "/n").Get(ctx)
		must(t, err)
		if n != written {
			t.Errorf("%d were counted, and %d are there, want the same", written, n)
		}
	})
}

// Writes under nested grants depend on both. The inner grant can be released
// after the outer one is lost.
func TestNestedFencesNeedBothLocks(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, far := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(1))
		breaks := func(h *recipes.Held) {
			t.Helper()
			must(t, far.Delete(ctx, h.Path(), zk.AnyVersion))
			must(t, c.Quiesce(ctx))
		}
		for _, outer := range []bool{true, false} {
			h := acquire(t, ctx, recipes.NewLock(s, "/outer"))
			inner := acquire(t, ctx, recipes.NewLock(h.Fenced(), "/inner"))
			value := recipes.NewValue[int](inner.Fenced(), "/value")
			must(t, value.Set(ctx, 1))
			if outer {
				breaks(h)
				isHeld(t, inner)
			} else {
				breaks(inner)
				isHeld(t, h)
				must(t, recipes.NewValue[int](h.Fenced(), "/value").Set(ctx, 2))
			}
			wants(t, value.Set(ctx, 3), recipes.ErrLost)
			_, err := value.Update(ctx, func(n int) (int, error) { return n + 1, nil })
			wants(t, err, recipes.ErrLost)
			_, _, err = value.Get(ctx)
			must(t, err)
			must(t, inner.Release(ctx))
			must(t, acquire(t, ctx, recipes.NewLock(far, "/inner")).Release(ctx)) // nothing is left in its wait queue
			must(t, h.Release(ctx))
		}
		if names := below(t, ctx, c.Member(0), "/inner"); len(names) != 0 {
			t.Errorf("%q are left, want none", names)
		}
	})
}

// A queue's workers stop with the grant that fences them, and release their
// jobs. A presence under that grant can still be removed.
func TestFencedWorkStopsAfterLoss(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		h := acquire(t, ctx, recipes.NewLock(source(ctx, m), "/right"))
		presence := recipes.NewPresence(h.Fenced(), "/here", nil)
		must(t, presence.Start(ctx))
		queue := recipes.NewQueue[int](h.Fenced(), "/q")
		must(t, queue.Put(ctx, 1))
		begun, finish, done := make(chan int, 10), make(chan struct{}), make(chan error, 1)
		go func() {
			done <- queue.Work(ctx, 2, recipes.Retry[int]{}, func(_ context.Context, m *recipes.Message[int]) error {
				begun <- m.Value
				<-finish
				return nil
			})
		}()
		soon(t, "nobody works", begun)
		must(t, recipes.NewLock(source(ctx, c.Member(1)), "/right").Break(ctx, recipes.Contender{Path: h.Path(), Token: h.Token()}))
		close(finish)
		must(t, recipes.NewQueue[int](source(ctx, c.Member(1)), "/q").Put(ctx, 2)) // which wakes the other one
		wants(t, soon(t, "they work without the grant", done), recipes.ErrLost)
		for want := range 2 {
			item, err := recipes.NewQueue[int](source(ctx, c.Member(2)), "/q").Take(ctx)
			must(t, err)
			if item != want+1 {
				t.Errorf("received %d, want %d", item, want+1)
			}
		}
		wants(t, presence.Set(ctx, []byte("new")), recipes.ErrLost)
		must(t, presence.Stop(ctx))
		if names := below(t, ctx, m, "/"); slices.Contains(names, "/here") {
			t.Errorf("there are %q, want /here gone", names)
		}
	})
}
