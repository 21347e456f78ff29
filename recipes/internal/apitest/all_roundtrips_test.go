// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The round trips of each recipe's common call on a client: those of its writes,
// and those of its reads, watches and syncs.
// The ensemble has one member, so only the way to that member takes time.
func TestRoundTripsOnClient(t *testing.T) {
	const roundTrip = 2 * time.Millisecond
	type env struct {
		*testing.T
		ctx  context.Context
		s    *zk.Session
		path string
	}
	held := func(e env, acquire func(context.Context) (*recipes.Held, error)) func() error {
		return func() error { return failureOf(acquire(e.ctx)) }
	}
	again := func(e env, call func() error) func() error { // the first call creates the znodes
		must(e.T, call())
		return call
	}
	jobs := func(e env, waiting, claimed int) *recipes.Queue[int] {
		q := recipes.NewQueue[int](e.s, e.path)
		must(e.T, q.PutAll(e.ctx, make([]int, 1+waiting+claimed)...))
		must(e.T, failureOf(q.Take(e.ctx)))
		for range claimed {
			must(e.T, failureOf(q.Receive(e.ctx)))
		}
		return q
	}
	stats := func(e env, q *recipes.Queue[int]) func() error {
		return func() error { return failureOf(q.Stats(e.ctx)) }
	}
	idleCron := func(e env) *recipes.Cron { // it has been started, but no instance runs it
		c := recipes.NewCron(e.s, e.path, recipes.Every(time.Hour))
		brief, cancel := context.WithTimeout(e.ctx, time.Second)
		defer cancel()
		if err := c.Run(brief, func(context.Context, *recipes.Tick) error { return nil }); !errors.Is(err, context.DeadlineExceeded) {
			e.Fatalf("Run: got %v, want the end of its context", err)
		}
		return c
	}
	for _, row := range []struct {
		name          string
		writes, reads int
		prepare       func(env) (call func() error)
	}{
		{"Lock.Acquire", 1, 1, func(e env) func() error { return held(e, recipes.NewLock(e.s, e.path).Acquire) }},
		{"Lock.Acquire below a prefix", 1, 1, func(e env) func() error {
			return held(e, recipes.NewLock(e.s.Sub("/prefix"), e.path).Acquire)
		}},
		{"Lock.TryAcquire", 1, 2, func(e env) func() error { return held(e, recipes.NewLock(e.s, e.path).TryAcquire) }},
		{"Held.Release", 1, 0, func(e env) func() error {
			h := acquire(e.T, e.ctx, recipes.NewLock(e.s, e.path))
			return func() error { return h.Release(e.ctx) }
		}},
		{"RWLock.Lock", 1, 1, func(e env) func() error { return held(e, recipes.NewRWLock(e.s, e.path).Lock) }},
		{"RWLock.RLock", 1, 1, func(e env) func() error { return held(e, recipes.NewRWLock(e.s, e.path).RLock) }},
		{"RWLock.RLock beside a reader", 1, 1, func(e env) func() error {
			return again(e, held(e, recipes.NewRWLock(e.s, e.path).RLock))
		}},
		{"RWLock.TryRLock", 1, 2, func(e env) func() error { return held(e, recipes.NewRWLock(e.s, e.path).TryRLock) }},
		{"Election.Campaign", 1, 1, func(e env) func() error {
			return func() error { return failureOf(recipes.NewElection(e.s, e.path).Campaign(e.ctx, nil)) }
		}},
		{"LockAll", 1, 3, func(e env) func() error {
			return func() error { return failureOf(recipes.LockAll(e.ctx, e.s, "/a", "/b")) }
		}},
		{"KeyedLock.Lock", 1, 1, func(e env) func() error {
			return func() error { return recipes.NewKeyedLock(e.s, e.path).Lock(e.ctx, "key") }
		}},
		{"Semaphore.Acquire", 1, 4, func(e env) func() error { return held(e, recipes.NewSemaphore(e.s, e.path, 2).Acquire) }},
		{"TimedLease.Try", 1, 3, func(e env) func() error {
			return held(e, recipes.NewTimedLease(e.s, e.path, "me", time.Minute).Try)
		}},
		{"Barrier.Set", 1, 0, func(e env) func() error {
			return func() error { return recipes.NewBarrier(e.s, e.path).Set(e.ctx) }
		}},
		{"Barrier.Wait when it is lifted", 0, 2, func(e env) func() error {
			return func() error { return recipes.NewBarrier(e.s, e.path).Wait(e.ctx) }
		}},
		{"DoubleBarrier.Enter of the last to arrive", 2, 8, func(e env) func() error {
			entering(e.ctx, recipes.NewDoubleBarrier(e.s, e.path, 2))
			return func() error { return failureOf(recipes.NewDoubleBarrier(e.s, e.path, 2).Enter(e.ctx)) }
		}},
		{"Membership.Leave of the last to leave", 1, 5, func(e env) func() error {
			m := admitted(e.T, entering(e.ctx, recipes.NewDoubleBarrier(e.s, e.path, 1)))
			return func() error { return m.Leave(e.ctx) }
		}},
		{"Latch.CountDown", 1, 2, func(e env) func() error {
			l := recipes.NewLatch(e.s, e.path, 3)
			return again(e, func() error { return failureOf(l.CountDown(e.ctx)) })
		}},
		{"Counter.Add", 1, 2, func(e env) func() error {
			c := recipes.NewCounter(e.s, e.path)
			return again(e, func() error { _, _, err := c.Add(e.ctx, 1); return err })
		}},
		{"Rate.Take", 1, 2, func(e env) func() error {
			r := recipes.NewRate(e.s, e.path, 10, time.Second)
			return again(e, func() error { return failureOf(r.Take(e.ctx, 1)) })
		}},
		{"Value.Get", 0, 1, func(e env) func() error {
			v := recipes.NewValue[int](e.s, e.path)
			must(e.T, v.Set(e.ctx, 1))
			return func() error { _, _, err := v.Get(e.ctx); return err }
		}},
		{"Value.Update", 1, 2, func(e env) func() error {
			v := recipes.NewValue[int](e.s, e.path)
			return again(e, func() error { return failureOf(v.Update(e.ctx, func(n int) (int, error) { return n + 1, nil })) })
		}},
		{"Model.Get", 0, 1, func(e env) func() error {
			m := recipes.NewModel[int](e.s, e.path+"/{name}")
			must(e.T, m.Put(e.ctx, e.path+"/a", 1))
			return func() error { _, _, err := m.Get(e.ctx, e.path+"/a"); return err }
		}},
		{"Model.Put", 1, 1, func(e env) func() error {
			return again(e, func() error { return recipes.NewModel[int](e.s, e.path+"/{name}").Put(e.ctx, e.path+"/a", 1) })
		}},
		{"SchemaSession.Create", 1, 0, func(e env) func() error {
			schema := &recipes.Schema{Rules: []recipes.Rule{{Pattern: e.path, NoDelete: true}}}
			return func() error { return failureOf(schema.On(e.s).Create(e.ctx, e.path, nil, zk.Persistent)) }
		}},
		{"Migrate with nothing left to do", 0, 2, func(e env) func() error {
			step := recipes.Step{Name: "first", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) {
				return []zk.Op{zk.OpCreate("/app", nil, zk.Persistent)}, nil
			}}
			return again(e, func() error { return recipes.Migrate(e.ctx, e.s, e.path, step) })
		}},
		{"Cron.RunNow", 1, 3, func(e env) func() error {
			c := idleCron(e)
			return func() error { return c.RunNow(e.ctx) }
		}},
		{"Cron.Status", 0, 3, func(e env) func() error {
			c := idleCron(e)
			return func() error { return failureOf(c.Status(e.ctx)) }
		}},
		{"Partitioner.Route in a gateway", 0, 1, func(e env) func() error {
			running, stop := context.WithCancel(e.ctx)
			var owner sync.WaitGroup
			e.Cleanup(func() { stop(); owner.Wait() })
			owner.Go(func() {
				recipes.NewPartitioner(e.s, e.path, "owner", []string{"a", "b"}).Run(running,
					func(context.Context, string, *recipes.Held) error { return nil })
			})
			time.Sleep(5 * time.Second) // until the plan has settled
			gateway := recipes.NewPartitioner(e.s, e.path, "", nil)
			return again(e, func() error {
				return gateway.Route(e.ctx, "key", func(context.Context, recipes.Owner) error { return nil })
			})
		}},
		{"Atomically", 1, 3, func(e env) func() error {
			return func() error {
				return recipes.Atomically(e.ctx, e.s, func(tx *recipes.Tx) error {
					data, _, err := tx.Get("/")
					return cmp.Or(err, tx.Set("/", data))
				})
			}
		}},
		{"Tree.Put", 1, 1, func(e env) func() error {
			return again(e, func() error { return recipes.NewTree(e.s, e.path).Put(e.ctx, "/leaf", nil) })
		}},
		{"Presence.Set", 1, 1, func(e env) func() error {
			p := recipes.NewPresence(e.s, e.path, nil)
			must(e.T, p.Start(e.ctx))
			e.Cleanup(func() { p.Close() })
			return func() error { return p.Set(e.ctx, []byte("new")) }
		}},
		{"Group.Members", 0, 2, func(e env) func() error {
			must(e.T, failureOf(e.s.Create(e.ctx, e.path+"/a", nil, zk.Ephemeral|zk.Parents)))
			return func() error { return failureOf(recipes.NewGroup(e.s, e.path).Members(e.ctx)) }
		}},
		{"Registry.Instances", 0, 2, func(e env) func() error {
			return func() error { return failureOf(recipes.NewRegistry[int](e.s, e.path).Instances(e.ctx, "service")) }
		}},
		{"Cache.Start", 0, 3, func(e env) func() error {
			must(e.T, failureOf(e.s.Create(e.ctx, e.path+"/a", nil, zk.Parents)))
			c := recipes.NewCache(e.s, e.path)
			e.Cleanup(c.Close)
			return func() error { return c.Start(e.ctx) }
		}},
		{"TwoPhase.Propose", 1, 0, func(e env) func() error {
			return func() error { return failureOf(recipes.NewTwoPhase(e.s, e.path).Propose(e.ctx, "id", nil, "site")) }
		}},
		{"ShardedQueue.Put", 1, 2, func(e env) func() error {
			q := recipes.NewShardedQueue[int](e.s, e.path)
			return again(e, func() error { return q.Put(e.ctx, 1) })
		}},
		{"Queue.Put", 1, 0, func(e env) func() error {
			q := jobs(e, 0, 0)
			return func() error { return q.Put(e.ctx, 1) }
		}},
		{"Queue.Take", 1, 3, func(e env) func() error {
			q := jobs(e, 1, 0)
			return func() error { return failureOf(q.Take(e.ctx)) }
		}},
		{"Queue.Take from a backlog", 1, 3, func(e env) func() error {
			q := jobs(e, 100, 0)
			return func() error { return failureOf(q.Take(e.ctx)) }
		}},
		{"Queue.Receive", 1, 1, func(e env) func() error {
			q := jobs(e, 1, 1)
			return func() error { return failureOf(q.Receive(e.ctx)) }
		}},
		{"Queue.Stats", 0, 4, func(e env) func() error { return stats(e, jobs(e, 100, 0)) }},
		{"Queue.Stats with running jobs", 0, 4, func(e env) func() error { return stats(e, jobs(e, 100, 5)) }},
	} {
		t.Run(row.name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s, err := client(t, ctx, c).Session(ctx)
				must(t, err)
				call := row.prepare(env{t, ctx, s, "/recipe"})
				c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
				synctest.Wait()
				before, began := c.Member(0).Stats().Writes, time.Now()
				must(t, call())
				writes := int(c.Member(0).Stats().Writes - before)
				if reads := int(time.Since(began).Round(roundTrip)/roundTrip) - writes; writes != row.writes || reads != row.reads {
					t.Errorf("%d writes and %d more round trips, want %d and %d", writes, reads, row.writes, row.reads)
				}
			})
		})
	}
}
