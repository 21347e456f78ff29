// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// shardWorld is one member, on which instances with sessions of their own share
// twelve shards.
type shardWorld struct {
	t   *testing.T
	ctx context.Context
	c   *zktest.Cluster
	log logged
}

const shardTimeout = 4 * time.Second // of the sessions

func onShardWorld(t *testing.T, fn func(t *testing.T, ctx context.Context, w *shardWorld)) {
	t.Helper()
	w := &shardWorld{}
	bubble(t, 1, logTo(&w.log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		w.t, w.ctx, w.c = t, ctx, c
		fn(t, ctx, w)
	})
}

func (w *shardWorld) session() *zk.Session {
	s, err := newSession(w.ctx, w.c.Member(0), zk.SessionConfig{Timeout: shardTimeout})
	must(w.t, err)
	return s
}

func (w *shardWorld) instance(id string) *recipes.Partitioner {
	return routable(w.session(), id, itemNames(12))
}

// seat joins the group as an instance that never takes a shard.
func (w *shardWorld) seat(s *zk.Session, id string) *recipes.Presence {
	return join(w.t, w.ctx, &recipes.Group{Session: s, Path: "/shards/party", Layout: recipes.Shallow}, id, id)
}

// owns checks how many shards p has after a while.
func (w *shardWorld) owns(p *recipes.Partitioner, after time.Duration, want int) {
	w.t.Helper()
	time.Sleep(after)
	if len(p.Owned()) != want {
		w.t.Errorf("%s owns %q, want %d shards", p.ID, p.Owned(), want)
	}
}

// shareOf returns the shards of the first id, sorted.
func shareOf(ids ...string) (items []string) {
	for item, id := range recipes.Rendezvous(ids, itemNames(12)) {
		if id == ids[0] {
			items = append(items, item)
		}
	}
	slices.Sort(items)
	return items
}

// PART-L5, however Run comes to stop.
func TestPartitionerSlowShardDelaysOnlyItself(t *testing.T) {
	for _, how := range []string{"shutdown", "error"} {
		t.Run(how, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				a, b := w.instance("a"), w.instance("b")
				running, shutdown := context.WithCancel(ctx)
				defer shutdown()
				mine, fail, saved := shareOf("a", "b"), make(chan struct{}), make(chan struct{})
				ran := started(1, func(int) error {
					return a.Run(running, func(_ context.Context, item string, _ *recipes.Held) error {
						if item == mine[0] {
							<-saved
						} else if item == mine[1] && how == "error" {
							<-fail
							return errEnough
						}
						return nil
					})
				})
				defer runShards(t, ctx, b, keepItem)()
				w.owns(a, 2*time.Second, len(mine))
				close(fail)
				if how == "shutdown" {
					shutdown()
				}
				w.owns(b, 1200*time.Millisecond, 11)
				close(saved)
				w.owns(b, 100*time.Millisecond, 12)
				soon(t, "Run does not return", ran)
			})
		})
	}
}

// Both sides name the shard, and no other.
func TestPartitionerLogsAStuckHandover(t *testing.T) {
	for _, what := range []string{"function", "Do"} {
		t.Run(what, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				a, b, moving := w.instance("a"), w.instance("b"), shareOf("b", "a")
				free := make(chan struct{})
				hang := func(_ context.Context, item string, _ *recipes.Held) error {
					if item == moving[0] {
						<-free
					}
					return nil
				}
				own := hang
				if what == "Do" {
					own = keepItem
				}
				defer runShards(t, ctx, a, own)()
				w.owns(a, time.Minute, 12)
				if what == "Do" {
					go a.Do(ctx, moving[0], hang)
				}
				defer runShards(t, ctx, b, keepItem)()
				time.Sleep(shardTimeout)
				if w.log.Has("shard=") {
					t.Error("it warns early")
				}
				w.owns(b, 3*shardTimeout, len(moving)-1)
				for text, want := range map[string]bool{
					"handover is stuck":                true,
					"shard=" + moving[0] + "\n":        true,
					"shard=" + moving[0] + " holder=a": true,
					"shard=" + moving[1]:               false,
				} {
					if w.log.Has(text) != want {
						t.Errorf("%q in the log: %v, want %v", text, !want, want)
					}
				}
				close(free)
				w.owns(b, 100*time.Millisecond, len(moving))
			})
		})
	}
}

// PART-L8.
func TestPartitionerRetriesAFailingShard(t *testing.T) {
	for text, fail := range map[string]func() error{
		"cannot load": func() error { return errors.New("cannot load") },
		"panic: oh":   func() error { panic("oh") },
		"Goexit":      func() error { runtime.Goexit(); return nil },
	} {
		t.Run(text, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				p := w.instance("a")
				p.Retry = &recipes.Backoff{Base: 10 * time.Millisecond, Max: 10 * time.Second}
				var attempts, others atomic.Int32
				var repaired atomic.Bool
				relapse := make(chan struct{})
				stop := runShards(t, ctx, p, func(ctx context.Context, item string, _ *recipes.Held) error {
					if item != "shard-3" {
						others.Add(1)
						return nil
					}
					attempts.Add(1)
					if repaired.Load() {
						select {
						case <-relapse:
						case <-ctx.Done(): // failing at the shutdown does not fail Run either
						}
					}
					return fail()
				})
				defer stop()
				time.Sleep(30 * time.Second)
				if n := attempts.Load(); n < 5 || n > 40 || !w.log.Has(text) || !w.log.Has("shard=shard-3") {
					t.Errorf("%d attempts, want 5 to 40, and %q and shard=shard-3 in the log", n, text)
				}
				repaired.Store(true)
				w.owns(p, 10*time.Second, 12)
				time.Sleep(time.Minute)
				before := attempts.Load()
				relapse <- struct{}{}
				w.owns(p, 100*time.Millisecond, 12) // the backoff has started over
				if attempts.Load() != before+1 || others.Load() != 11 {
					t.Errorf("%d attempts after %d, and %d starts of the others, want one more attempt and 11 starts", attempts.Load(), before, others.Load())
				}
			})
		})
	}
	t.Run("its lock is blocked", func(t *testing.T) {
		onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
			s := w.session()
			name := strings.Repeat("0", 32) + "__lock__"
			stray, err := s.Create(ctx, "/shards/locks/shard-3/"+name, nil, zk.Sequential|zk.Parents)
			must(t, err)
			wants(t, w.instance("a").Run(ctx, keepItem), recipes.ErrMismatch)
			p := routable(s, "a", itemNames(12))
			p.Retry = &recipes.Backoff{}
			ran := started(1, func(int) error { return p.Run(ctx, keepItem) })
			w.owns(p, 3*time.Second, 11)
			must(t, s.Delete(ctx, stray.Path, zk.AnyVersion))
			w.owns(p, 1100*time.Millisecond, 12)
			must(t, w.c.Expire(ctx, s))
			wants(t, soon(t, "Run outlives its session", ran), zk.ErrSessionExpired)
		})
	})
}
