// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A call with a canceled context does nothing, and does not report an unknown
// outcome. That also holds where a background goroutine would do the work. Each
// call is repeated, because a race could hide the fault.
func TestCanceledCallsChangeNothing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		presence, expiring := recipes.NewPresence(s, "/presence", nil), recipes.NewTTLPresence(s, "/expiring", time.Hour)
		must(t, presence.Start(ctx))
		must(t, expiring.Start(ctx))
		defer presence.Stop(ctx)
		defer expiring.Stop(ctx)
		registry := recipes.NewRegistry[int](s, "/registry")
		registered, err := registry.Register(ctx, recipes.Instance[int]{Name: "web"})
		must(t, err)
		defer registered.Deregister(ctx)
		held, err := recipes.NewLock(s, "/held").Acquire(ctx)
		must(t, err)
		defer held.Release(ctx)
		calls := map[string]func(ctx context.Context) error{
			"Atomically": func(ctx context.Context) error {
				return recipes.Atomically(ctx, s, func(tx *recipes.Tx) error { return tx.Create("/a", nil, zk.Persistent) })
			},
			"Backoff.Wait": func(ctx context.Context) error { return recipes.Backoff{Base: 1}.Wait(ctx, 0) },
			"Barrier.Set":  func(ctx context.Context) error { return recipes.NewBarrier(s, "/b").Set(ctx) },
			"Barrier.Wait": func(ctx context.Context) error { return recipes.NewBarrier(s, "/b").Wait(ctx) },
			"Cache.Start": func(ctx context.Context) error {
				k := recipes.NewCache(s, "/")
				defer k.Close()
				return k.Start(ctx)
			},
			"Counter.Add": func(ctx context.Context) error {
				_, _, err := recipes.NewCounter(s, "/c").Add(ctx, 1)
				return err
			},
			"Counter.Get": func(ctx context.Context) error {
				_, err := recipes.NewCounter(s, "/c").Get(ctx)
				return err
			},
			"Counter.Set": func(ctx context.Context) error { return recipes.NewCounter(s, "/c").Set(ctx, 1) },
			"Counter.CompareAndSwap": func(ctx context.Context) error {
				_, err := recipes.NewCounter(s, "/c").CompareAndSwap(ctx, 0, 1)
				return err
			},
			"DoubleBarrier.Enter": func(ctx context.Context) error {
				_, err := recipes.NewDoubleBarrier(s, "/d", 1).Enter(ctx)
				return err
			},
			"Election.Campaign": func(ctx context.Context) error {
				_, err := recipes.NewElection(s, "/e").Campaign(ctx, nil)
				return err
			},
			"Election.Run": func(ctx context.Context) error {
				return recipes.NewElection(s, "/e").Run(ctx, nil, func(context.Context, *recipes.Leadership) error { return nil })
			},
			"Election.Candidates": func(ctx context.Context) error {
				_, err := recipes.NewElection(s, "/e").Candidates(ctx)
				return err
			},
			"Group.Join": func(ctx context.Context) error {
				_, err := recipes.NewGroup(s, "/g").Join(ctx, "a", nil)
				return err
			},
			"Group.Members": func(ctx context.Context) error {
				_, err := recipes.NewGroup(s, "/g").Members(ctx)
				return err
			},
			"Held.Verify": held.Verify,
			"Latch.CountDown": func(ctx context.Context) error {
				_, err := recipes.NewLatch(s, "/l", 1).CountDown(ctx)
				return err
			},
			"Latch.Wait": func(ctx context.Context) error { return recipes.NewLatch(s, "/l", 1).Wait(ctx) },
			"Lock.Acquire": func(ctx context.Context) error {
				_, err := recipes.NewLock(s, "/lock").Acquire(ctx)
				return err
			},
			"Lock.TryAcquire": func(ctx context.Context) error {
				_, err := recipes.NewLock(s, "/lock").TryAcquire(ctx)
				return err
			},
			"Migrate": func(ctx context.Context) error { return recipes.Migrate(ctx, s, "/m") },
			"Partitioner.Run": func(ctx context.Context) error {
				return recipes.NewPartitioner(s, "/p", "a", []string{"x"}).Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
			},
			"Presence.Start":    func(ctx context.Context) error { return recipes.NewPresence(s, "/other", nil).Start(ctx) },
			"Presence.Set":      func(ctx context.Context) error { return presence.Set(ctx, []byte("new")) },
			"TTLPresence.Start": func(ctx context.Context) error { return recipes.NewTTLPresence(s, "/more", time.Hour).Start(ctx) },
			"TTLPresence.Set":   func(ctx context.Context) error { return expiring.Set(ctx, []byte("new")) },
			"Provider.Pick": func(ctx context.Context) error {
				p := registry.Provider("web", recipes.Random[int]())
				defer p.Close()
				_, err := p.Pick(ctx)
				return err
			},
			"Queue.Put": func(ctx context.Context) error { return recipes.NewQueue[int](s, "/q").Put(ctx, 1) },
			"Queue.Receive": func(ctx context.Context) error {
				_, err := recipes.NewQueue[int](s, "/q").Receive(ctx)
				return err
			},
			"Queue.TryTake": func(ctx context.Context) error {
				_, _, err := recipes.NewQueue[int](s, "/q").TryTake(ctx)
				return err
			},
			"Registration.Update": func(ctx context.Context) error {
				return registered.Update(ctx, recipes.Instance[int]{Payload: 1})
			},
			"Registry.Register": func(ctx context.Context) error {
				_, err := registry.Register(ctx, recipes.Instance[int]{Name: "web"})
				return err
			},
			"Registry.Instances": func(ctx context.Context) error {
				_, err := registry.Instances(ctx, "web")
				return err
			},
			"RWLock.Lock": func(ctx context.Context) error {
				_, err := recipes.NewRWLock(s, "/rw").Lock(ctx)
				return err
			},
			"RWLock.TryRLock": func(ctx context.Context) error {
				_, err := recipes.NewRWLock(s, "/rw").TryRLock(ctx)
				return err
			},
			"SchemaSession.DeleteTree": func(ctx context.Context) error { return new(recipes.Schema).On(s).DeleteTree(ctx, "/held") },
			"Semaphore.Acquire": func(ctx context.Context) error {
				_, err := recipes.NewSemaphore(s, "/s", 1).Acquire(ctx)
				return err
			},
			"Semaphore.SetLimit": func(ctx context.Context) error {
				return (&recipes.Semaphore{Session: s, Path: "/s", Limit: 1, SharedLimit: true}).SetLimit(ctx, 2)
			},
			"ShardedQueue.Put": func(ctx context.Context) error { return recipes.NewShardedQueue[int](s, "/sq").Put(ctx, 1) },
			"ShardedQueue.Receive": func(ctx context.Context) error {
				_, err := recipes.NewShardedQueue[int](s, "/sq").Receive(ctx)
				return err
			},
			"TimedLease.Try": func(ctx context.Context) error {
				_, err := recipes.NewTimedLease(s, "/tl", "a", time.Hour).Try(ctx)
				return err
			},
			"TwoPhase.Propose": func(ctx context.Context) error {
				_, err := recipes.NewTwoPhase(s, "/tp").Propose(ctx, "p", nil, "a")
				return err
			},
			"Value.Get": func(ctx context.Context) error {
				_, _, err := recipes.NewValue[int](s, "/v").Get(ctx)
				return err
			},
			"Value.Set": func(ctx context.Context) error { return recipes.NewValue[int](s, "/v").Set(ctx, 1) },
			"Value.Update": func(ctx context.Context) error {
				_, err := recipes.NewValue[int](s, "/v").Update(ctx, func(int) (int, error) { return 1, nil })
				return err
			},
		}
		why := errors.New("enough")
		over, cancel := context.WithCancelCause(ctx)
		cancel(why)
		holdClients(c)
		for name, call := range calls {
			before := c.Member(0).Stats().Applied
			for range 20 {
				err := call(over)
				synctest.Wait()
				if !errors.Is(err, context.Canceled) || !errors.Is(err, why) || zk.MaybeApplied(err) {
					t.Errorf("%s: error is %v, want Canceled with the cause %v, and not MaybeApplied", name, err, why)
					break
				}
			}
			if after := c.Member(0).Stats().Applied; after != before {
				t.Errorf("%s wrote: the zxid is %v, want %v", name, after, before)
			}
		}
	})
}

// The loss of a grant is not mistaken for the cancellation of the caller's
// context.
func TestLossIsNoCancellation(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		real := errors.New("real")
		lock := recipes.NewLock(source(ctx, c.Member(0)), "/app/job")
		err := lock.Do(ctx, func(holding context.Context, _ *recipes.Held) error {
			must(t, lock.Break(ctx, listContenders(t, ctx, lock)[0])) // holding may end before the answer
			<-holding.Done()
			return fmt.Errorf("%w: %w", real, holding.Err())
		})
		wants(t, err, recipes.ErrLost, real)
		if errors.Is(err, context.Canceled) {
			t.Errorf("%v passes for an ended context", err)
		}
	})
}

// Acknowledging and lifting work with a canceled context, so a shutdown needs
// no other.
func TestCleanupWorksWithCanceledContext(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		jobs, gate := recipes.NewQueue[string](source(ctx, c.Member(at)), "/app/jobs"), recipes.NewBarrier(source(ctx, c.Member(at)), "/app/gate")
		must(t, jobs.PutAll(ctx, "a", "b"))
		must(t, gate.Set(ctx))
		a, err := jobs.Receive(ctx)
		must(t, err)
		b, err := jobs.Receive(ctx)
		must(t, err)
		stopped, stop := context.WithCancel(ctx)
		stop()
		must(t, a.Ack(stopped))
		must(t, gate.Lift(stopped))
		must(t, gate.Wait(ctx))
		isolateMember(c, at)
		began := time.Now()
		err = b.Ack(stopped)
		if took := time.Since(began); !recipes.Ended(stopped, err) || !zk.MaybeApplied(err) || took > 2*time.Second {
			t.Errorf("%v, after %v, want the context's end, with MaybeApplied, within 2s", err, took)
		}
		healCluster(c)
		must(t, b.Ack(ctx)) // tells
		if n, err := jobs.Len(ctx); n != 0 || err != nil {
			t.Errorf("%d are left, %v, want 0 and no error", n, err)
		}
	})
}

// Close needs no context, and has removed its znode when it returns.
func TestCloseNeedsNoContext(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		h, err := recipes.NewLock(source(ctx, m), "/app/lock").Acquire(ctx)
		must(t, err)
		here, kept := recipes.NewPresence(source(ctx, m), "/app/here", nil), recipes.NewTTLPresence(source(ctx, m), "/app/kept", time.Minute)
		must(t, here.Start(ctx))
		must(t, kept.Start(ctx))
		web, err := recipes.NewRegistry[string](source(ctx, m), "/app/services").Offer(ctx, "web", "[::1]:80", "")
		must(t, err)
		for range 2 {
			for _, end := range []func() error{h.Close, here.Close, kept.Close, web.Close} {
				must(t, end())
			}
		}
		for _, path := range below(t, ctx, m, "/app") {
			if path != "/app/lock" && path != "/app/kept" && path != "/app/services" && path != "/app/services/web" {
				t.Errorf("%s is left", path)
			}
		}
	})
}

// Ended accepts only errors that report nothing but the canceled context.
func TestEndedRecognisesOnlyCancellation(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		h, err := recipes.NewLock(source(ctx, m), "/app/lock").Acquire(ctx)
		must(t, err)
		defer h.Release(ctx)
		real := errors.New("real")
		stopped, stop := context.WithCancelCause(ctx)
		live, cancel := context.WithCancel(ctx)
		defer cancel()
		waits := make(chan error, 1)
		go func() { _, err := recipes.NewLock(source(ctx, m), "/app/lock").Acquire(stopped); waits <- err }()
		time.Sleep(time.Second)
		stop(errors.New("told to stop"))
		waited := soon(t, "it waits", waits)
		wants(t, waited, recipes.ErrNotAcquired, context.Canceled) // somebody else had it all the time
		_, late := recipes.NewLock(source(ctx, m), "/app/lock").Acquire(stopped)
		for _, tc := range []struct {
			ctx  context.Context
			err  error
			want bool
		}{
			{stopped, waited, true}, {stopped, late, true}, {stopped, stopped.Err(), true}, {stopped, errors.Join(waited, late), true},
			{stopped, &zk.Error{Op: "job", Code: zk.ErrUnavailable, Err: context.Canceled}, true},
			{stopped, nil, false}, {stopped, real, false}, {stopped, errors.Join(waited, real), false}, {stopped, recipes.ErrNotAcquired, false},
			{stopped, context.DeadlineExceeded, false}, {stopped, errors.Join(context.Canceled, recipes.ErrLost), false},
			{live, context.Canceled, false}, {live, waited, false}, {nil, context.Canceled, false},
		} {
			if recipes.Ended(tc.ctx, tc.err) != tc.want {
				t.Errorf("%v: want %v", tc.err, tc.want)
			}
		}
	})
}
