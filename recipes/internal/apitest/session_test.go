// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A call on a member that acquires no grant survives an expiry during a
// partition: it takes effect once, on the next session.
func TestCallsRetryOnNextSession(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for name, call := range map[string]func(ctx context.Context, src zk.SessionSource) error{
		"Value.Set": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewValue[int](src, "/one").Set(ctx, 1)
		},
		"Value.SetIf": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewValue[int](src, "/one").SetIf(ctx, 1, zk.Stat{})
		},
		"Value.Update": func(ctx context.Context, src zk.SessionSource) error {
			_, err := recipes.NewValue[int](src, "/one").Update(ctx, func(n int) (int, error) { return n + 1, nil })
			return err
		},
		"Model.Put": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewModel[int](src, "/{a}").Put(ctx, "/one", 1)
		},
		"Counter.Add": func(ctx context.Context, src zk.SessionSource) error {
			_, n, err := (&recipes.Counter{Session: src, Path: "/one", Encoding: recipes.ASCII}).Add(ctx, 1)
			if err == nil && n != 1 {
				err = errors.New("it has counted twice")
			}
			return err
		},
		"Counter.Set": func(ctx context.Context, src zk.SessionSource) error {
			return (&recipes.Counter{Session: src, Path: "/one", Encoding: recipes.ASCII}).Set(ctx, 1)
		},
		"Counter.CompareAndSwap": func(ctx context.Context, src zk.SessionSource) error {
			_, err := (&recipes.Counter{Session: src, Path: "/one", Encoding: recipes.ASCII}).CompareAndSwap(ctx, 0, 1)
			return err
		},
		"Latch.CountDown": func(ctx context.Context, src zk.SessionSource) error {
			n, err := recipes.NewLatch(src, "/latch", 2).CountDown(ctx)
			if err == nil && n != 1 {
				err = errors.New("it has counted twice")
			}
			return err
		},
		"Barrier.Set": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewBarrier(src, "/gate").Set(ctx)
		},
		"Barrier.Lift": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewBarrier(src, "/gate").Lift(ctx)
		},
		"Barrier.Wait": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewBarrier(src, "/gate").Wait(ctx)
		},
		"Latch.Wait": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewLatch(src, "/latch", 0).Wait(ctx)
		},
		"Rate.Wait": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewRate(src, "/rate", 1, time.Second).Wait(ctx, 1)
		},
		"Semaphore.SetLimit": func(ctx context.Context, src zk.SessionSource) error {
			return (&recipes.Semaphore{Session: src, Path: "/sem", SharedLimit: true}).SetLimit(ctx, 1)
		},
		"Queue.Put": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewQueue[int](src, "/q").Put(ctx, 1)
		},
		"Queue.Take": func(ctx context.Context, src zk.SessionSource) error {
			_, err := recipes.NewQueue[int](src, "/full").Take(ctx)
			return err
		},
		"Queue.TryTake": func(ctx context.Context, src zk.SessionSource) error {
			_, _, err := recipes.NewQueue[int](src, "/full").TryTake(ctx)
			return err
		},
		"Queue.Receive": func(ctx context.Context, src zk.SessionSource) error {
			m, err := recipes.NewQueue[int](src, "/full").Receive(ctx)
			if err == nil {
				err = m.Ack(ctx)
			}
			return err
		},
		"ShardedQueue.Put": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewShardedQueue[int](src, "/s").Put(ctx, 1)
		},
		"Atomically": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.Atomically(ctx, src, func(tx *recipes.Tx) error { return tx.Create("/one", []byte("1"), zk.Persistent) })
		},
		"Migrate": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.Migrate(ctx, src, "/migrations", recipes.Step{Name: "one", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) {
				return []zk.Op{zk.OpCreate("/one", []byte("1"), zk.Persistent)}, nil
			}})
		},
		"TwoPhase": func(ctx context.Context, src zk.SessionSource) error {
			_, err := recipes.NewTwoPhase(src, "/2pc").Propose(ctx, "a", nil, "here")
			return err
		},
		"Revoke": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.Revoke(ctx, src, recipes.Contender{Path: "/gone", Token: 1})
		},
		"Lock.Break": func(ctx context.Context, src zk.SessionSource) error {
			return recipes.NewLock(src, "/lock").Break(ctx, recipes.Contender{Path: "/gone", Token: 1})
		},
		"Tree.Txn": func(ctx context.Context, src zk.SessionSource) error {
			_, err := recipes.NewTree(src, "/").Txn(ctx, zk.OpCreate("/one", []byte("1"), zk.Persistent))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at := follower(t, ctx, c)
				must(t, recipes.NewQueue[int](source(ctx, c.Member(at)), "/full").PutAll(ctx, 1, 2))
				shared := sessionOf(t, source(ctx, c.Member(at)))
				isolateMember(c, at)
				done := make(chan error, 1)
				go func() { done <- call(ctx, source(ctx, c.Member(at))) }()
				time.Sleep(3 * shared.Timeout())
				healCluster(c)
				// A client does not learn the outcome of a write whose session has expired.
				if err := soon(t, "it waits", done); !*onClients || !zk.MaybeApplied(err) {
					must(t, err)
				}
				wants(t, shared.Err(), zk.ErrSessionExpired)
			})
		})
	}
}

// A canceled write of a Tree reports whether it may have happened.
func TestTreeReportsUnknownOutcome(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		app := recipes.NewTree(source(ctx, c.Member(at)), "/app")
		must(t, app.Put(ctx, "/a", nil))
		isolateMember(c, at)
		some, enough := context.WithTimeout(ctx, time.Second)
		defer enough()
		_, err := app.Create(some, "/b-", nil, zk.Sequential)
		wants(t, err, context.DeadlineExceeded, zk.ErrUnavailable)
		if !zk.MaybeApplied(err) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}

// A call that is canceled between two sessions returns an error that Ended
// recognises.
func TestCancelBetweenSessionsIsGraceful(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	idle := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	runs := map[string]func(t *testing.T, ctx context.Context, m *zk.Member) error{
		"Election.Run, leading": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewElection(source(ctx, m), "/free").Run(ctx, nil, func(ctx context.Context, _ *recipes.Leadership) error { return idle(ctx) })
		},
		"Election.Run, waiting": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewElection(source(ctx, m), "/taken").Run(ctx, nil, func(ctx context.Context, _ *recipes.Leadership) error { return idle(ctx) })
		},
		"Partitioner.Run, working": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewPartitioner(source(ctx, m), "/parts", "a", []string{"free"}).Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error { return idle(ctx) })
		},
		"Partitioner.Run, waiting": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewPartitioner(source(ctx, m), "/parts", "a", []string{"taken"}).Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error { return idle(ctx) })
		},
		"Queue.Work": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewQueue[int](source(ctx, m), "/q").Work(ctx, 2, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error { return nil })
		},
		"Again": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.Again(ctx, func(ctx context.Context) error {
				return recipes.NewLock(source(ctx, m), "/lock").Do(ctx, func(ctx context.Context, _ *recipes.Held) error { return idle(ctx) })
			})
		},
		"Again, waiting": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.Again(ctx, func(ctx context.Context) error {
				_, err := recipes.NewLock(source(ctx, m), "/taken").Acquire(ctx)
				return err
			})
		},
		"Barrier.Wait": func(_ *testing.T, ctx context.Context, m *zk.Member) error {
			return recipes.NewBarrier(source(ctx, m), "/taken").Wait(ctx)
		},
	}
	for _, stream := range streams {
		if stream.source {
			runs[stream.name] = func(t *testing.T, ctx context.Context, m *zk.Member) error {
				seq, _ := stream.start(t, ctx, source(ctx, m))
				return (<-ending(seq))[0]
			}
		}
	}
	for name, run := range runs {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at, other := follower(t, ctx, c), session(t, ctx, c.Member(leader(t, ctx, c)))
				for _, path := range []string{"/taken", "/parts/locks/taken"} {
					_, err := (&recipes.Lock{Session: other, Path: path, Layout: recipes.Kazoo}).Acquire(ctx)
					must(t, err)
				}
				c.Network().Latency(5*time.Millisecond, 5*time.Millisecond) // no session is open at once
				some, cancel := context.WithCancel(ctx)
				defer cancel()
				done := make(chan error, 1)
				go func() { done <- run(t, some, c.Member(at)) }()
				time.Sleep(3 * time.Second)
				shared := sessionOf(t, source(ctx, c.Member(at)))
				must(t, c.Expire(ctx, shared))
				for range shared.States(ctx) {
				}
				isolateMember(c, at)
				time.Sleep(time.Second)
				cancel()
				if err := soon(t, "it does not stop", done); !recipes.Ended(some, err) {
					t.Errorf("got %v, want the context's error", err)
				}
			})
		})
	}
}

// A restarted service gets its locks and presences back at once, because only
// its successor can prove that it died.
func TestRestartTakesOver(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			h, err := recipes.NewLock(source(ctx, c.Member(0)), "/app/lock").Acquire(ctx)
			must(t, err)
			must(t, recipes.NewPresence(source(ctx, c.Member(0)), "/app/here", nil).Start(ctx))
			own := session(t, ctx, c.Member(0)) // of a client that may come back
			must(t, crashMember(c, 0))
			must(t, c.Restart(ctx, 0))
			must(t, c.Member(0).Ready(ctx))
			began := time.Now()
			again, err := recipes.NewLock(source(ctx, c.Member(0)), "/app/lock").Acquire(ctx)
			must(t, err)
			here := recipes.NewPresence(source(ctx, c.Member(0)), "/app/here", nil)
			must(t, here.Start(ctx))
			if took := time.Since(began); took > time.Second || again.Token() <= h.Token() {
				t.Errorf("it took %v, with token %v after %v, want at most 1s and a greater token", took, again.Token(), h.Token())
			}
			list, err := c.Member(0).Sessions(ctx)
			must(t, err)
			lives := false
			for _, s := range list {
				lives = lives || s.ID == own.ID()
			}
			if !lives {
				t.Error("a session of its own was ended too")
			}
			must(t, here.Stop(ctx))
			must(t, again.Release(ctx))
		}
	})
}
