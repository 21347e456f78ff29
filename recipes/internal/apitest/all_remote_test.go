// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func client(t *testing.T, ctx context.Context, c *zktest.Cluster) *zk.Remote {
	t.Helper()
	r, err := c.Client(ctx, "client")
	must(t, err)
	return r
}

// A consumer remembers the claimed jobs that it has skipped. It must check them
// again if it was offline when one was released.
func TestClientSeesItemReleasedWhileOffline(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r := client(t, ctx, c)
		near, far := recipes.NewQueue[int](c.Member(0), "/q"), recipes.NewQueue[int](r, "/q")
		var claimed []*recipes.Message[int]
		for i := range 100 {
			must(t, near.Put(ctx, i))
			m, err := near.Receive(ctx)
			must(t, err)
			claimed = append(claimed, m)
		}
		for range 2 { // the first scan starts the cache, and the second fills it
			if _, ok, err := far.TryTake(ctx); ok || err != nil {
				t.Fatalf("got %v, %v, want no job", ok, err)
			}
		}
		c.ClientNetwork().Isolate("client")
		c.ClientNetwork().Crash("client")
		must(t, claimed[7].Release(ctx))
		healCluster(c)
		if got, err := far.Take(ctx); got != 7 || err != nil {
			t.Errorf("got %d, %v, want 7", got, err)
		}
	})
}

// Wherever a client loses its member, each call returns at its own deadline,
// and leaves nothing behind.
func TestClientCallsKeepTheirDeadlines(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r := client(t, ctx, c)
		lock, queue := recipes.NewLock(r, "/app/lock"), recipes.NewQueue[int](r, "/q")
		must(t, queue.Put(ctx, 1))
		receive := func(ctx context.Context) (*recipes.Held, error) {
			m, err := queue.Receive(ctx)
			if err != nil {
				return nil, err
			}
			return m.Held, nil
		}
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		for cut := time.Duration(0); cut < 16*time.Millisecond; cut += time.Millisecond {
			var calls sync.WaitGroup
			for i, call := range []func(context.Context) (*recipes.Held, error){receive, receive, lock.Acquire} {
				calls.Go(func() {
					limit, began := time.Duration(3-i)*100*time.Millisecond, time.Now()
					brief, cancel := context.WithTimeout(ctx, limit)
					defer cancel()
					h, err := call(brief)
					if took := time.Since(began); took > limit {
						t.Errorf("cut after %v: call %d took %v, want at most %v", cut, i, took, limit)
					}
					if err == nil {
						h.Release(ctx)
					}
				})
				synctest.Wait()
			}
			time.Sleep(cut)
			c.ClientNetwork().Isolate("client")
			time.Sleep(time.Second)
			healCluster(c)
			calls.Wait()
			for _, call := range []func(context.Context) (*recipes.Held, error){receive, lock.Acquire} {
				h, err := call(ctx)
				must(t, err)
				must(t, h.Release(ctx))
			}
		}
	})
}

// Recipes that read through a View read again when a move ends it.
func TestViewsOfRecipesSurviveMoves(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.MoveClients(true)
		r := client(t, ctx, c)
		s, err := r.Session(ctx)
		must(t, err)
		const users = 8
		for range 10 {
			must(t, recipes.Atomically(ctx, r, func(tx *recipes.Tx) error {
				for i := range users {
					if err := tx.Create(fmt.Sprint("/users/", i, "/name"), []byte(`"x"`), zk.Parents); err != nil {
						return err
					}
				}
				return nil
			}))
			found := 0
			for _, err := range recipes.NewModel[string](r, "/users/{id}/name").All(ctx) {
				must(t, err)
				found++
			}
			if found != users {
				t.Fatalf("%d users, want %d", found, users)
			}
			must(t, s.Guarded(nil, zk.OpCheck("/", zk.AnyVersion)).DeleteTree(ctx, "/users"))
		}
	})
}

// A client that is next in the wait queue gets the lock with the event of the
// release, and needs no round trip for it.
func TestLockReachesClientWithoutRoundTrip(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo} {
		t.Run(layout.String(), func(t *testing.T) { lockReachesClient(t, layout) })
	}
}

func lockReachesClient(t *testing.T, layout recipes.Layout) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const oneWay, waiters = 10 * time.Millisecond, 4
		h, err := (&recipes.Lock{Session: c.Member(0), Path: "/lock", Layout: layout}).Acquire(ctx)
		must(t, err)
		c.ClientNetwork().Latency(oneWay, 0)
		granted := make(chan *recipes.Held)
		for range waiters {
			lock := &recipes.Lock{Session: client(t, ctx, c), Path: "/lock", Layout: layout}
			go func() {
				h, err := lock.Acquire(ctx)
				if err != nil {
					t.Error(err)
				}
				granted <- h
			}()
		}
		for i := range waiters {
			time.Sleep(time.Second)
			began, token := time.Now(), h.Token()
			go h.Release(ctx)
			h = <-granted
			if time.Since(began) >= 3*oneWay || h.Token() <= token {
				t.Errorf("handoff %d took %v, from token %d to %d, want less than %v and a greater token", i, time.Since(began), token, h.Token(), 3*oneWay)
			}
		}
	})
}

// A client that has looked ahead still waits for the holder when a waiter between
// them gives up, and for a grace that the holder recorded later.
func TestClientLooksAheadSafely(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const grace = time.Minute
		m, r := c.Member(0), client(t, ctx, c)
		first, err := recipes.NewLock(m, "/lock").Acquire(ctx)
		must(t, err)
		impatient, giveUp := context.WithCancel(ctx)
		go recipes.NewLock(m, "/lock").Acquire(impatient)
		time.Sleep(time.Second)
		granted := make(chan error, 1)
		go func() {
			granted <- recipes.NewLock(r, "/lock").Do(ctx, func(context.Context, *recipes.Held) error { return nil })
		}()
		time.Sleep(time.Second)
		giveUp()
		time.Sleep(time.Second)
		if len(granted) > 0 {
			t.Fatal("there are two holders")
		}
		s, err := m.Session(ctx)
		must(t, err)
		record := fmt.Appendf(nil, `{"holder":%d,"millis":%d}`, first.Token(), grace.Milliseconds())
		_, err = s.Txn(ctx, zk.OpCreate("/lock-grace", record, 0), zk.OpDelete(first.Path(), zk.AnyVersion))
		must(t, err)
		began := time.Now()
		must(t, <-granted)
		if time.Since(began) < grace-time.Second {
			t.Errorf("the grace lasted %v, want at least %v", time.Since(began), grace-time.Second)
		}
	})
}
