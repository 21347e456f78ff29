// SPDX-License-Identifier: Apache-2.0

package contention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const (
	callers       = 200
	writesPerCall = 10
	diskTime      = 2 * time.Millisecond
)

// A caller is one of the concurrent callers. It shares nothing with the others,
// as if it ran in a process of its own.
type caller struct {
	ctx context.Context
	m   *zk.Member
	s   *zk.Session
	i   int
}

type step func(c caller) error

func errOf[T any](_ T, err error) error { return err }

func errOf2[T, U any](_ T, _ U, err error) error { return err }

func unless(expected, err error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// times returns a step that runs the given step as the first n callers.
func times(n int, each step) step {
	return func(c caller) (err error) {
		for c.i = 0; c.i < n && err == nil; c.i++ {
			err = each(c)
		}
		return err
	}
}

func (c caller) name() string { return "caller-" + strconv.Itoa(c.i) }

func (c caller) queue() *recipes.Queue[int] { return recipes.NewQueue[int](c.s, "/q") }

func (c caller) curatorQueue() *recipes.Queue[int] {
	return &recipes.Queue[int]{Session: c.s, Path: "/q", Layout: recipes.Curator}
}

func (c caller) shardedQueue() *recipes.ShardedQueue[int] {
	return &recipes.ShardedQueue[int]{Session: c.s, Path: "/q", Threshold: 10}
}

func (c caller) sharedSemaphore() *recipes.Semaphore {
	return &recipes.Semaphore{Session: c.s, Path: "/s", Limit: 100, SharedLimit: true}
}

func (c caller) cron() *recipes.Cron { return recipes.NewCron(c.s, "/cron", recipes.Every(time.Hour)) }

func (c caller) put(target string, headers ...string) error {
	r := httptest.NewRequestWithContext(c.ctx, "PUT", "/api/v1/"+target, strings.NewReader(c.name()))
	r.Host, r.RemoteAddr = "localhost", "127.0.0.1:40000"
	for h := range slices.Chunk(headers, 2) {
		r.Header.Set(h[0], h[1])
	}
	w := httptest.NewRecorder()
	(&admin.Handler{Member: c.m, Auth: admin.Local(admin.Write)}).ServeHTTP(w, r)
	if w.Code >= 300 && w.Code != 412 {
		return fmt.Errorf("status %d: %s", w.Code, w.Body)
	}
	return nil
}

func enqueue(opt recipes.EnqueueOptions) step {
	return func(c caller) error { return errOf(c.queue().Enqueue(c.ctx, c.i, opt)) }
}

func createZnode(c caller) error {
	return errOf(c.s.Create(c.ctx, "/z/"+c.name(), nil, zk.Parents))
}

func startCron(c caller) error {
	brief, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	return unless(context.DeadlineExceeded, c.cron().Run(brief, func(context.Context, *recipes.Tick) error { return nil }))
}

func addToCounter(c caller) error { return errOf2(recipes.NewCounter(c.s, "/n").Add(c.ctx, 1)) }

// denyWaitQueue returns a step that keeps writers out of the wait queue at dir.
func denyWaitQueue(dir string) step {
	return func(c caller) error {
		return errOf(c.s.Txn(c.ctx, zk.OpCreate(dir, nil, zk.Parents), zk.OpSetACL(dir, zk.ReadACL(), zk.AnyVersion)))
	}
}

var (
	replaceJob  = enqueue(recipes.EnqueueOptions{ID: "a", Replace: true, Delay: time.Minute})
	jobWithID   = enqueue(recipes.EnqueueOptions{ID: "a", Keep: time.Hour})
	jobs        = times(callers, enqueue(recipes.EnqueueOptions{}))
	tenantJobs  = times(callers, enqueue(recipes.EnqueueOptions{Tenant: "a", Delay: time.Hour}))
	curatorJobs = times(callers, func(c caller) error { return c.curatorQueue().Put(c.ctx, c.i) })
	shardedJobs = times(callers, func(c caller) error { return recipes.NewShardedQueue[int](c.s, "/q").Put(c.ctx, c.i) })
)

var calls = []struct {
	name        string
	setup, call step
}{
	{"Counter.Add", nil, addToCounter},
	{"Counter.Add without a wait queue", denyWaitQueue("/n-lock"), addToCounter},
	{"Counter.Set", nil, func(c caller) error { return recipes.NewCounter(c.s, "/n").Set(c.ctx, int64(c.i)) }},
	{"Counter.CompareAndSwap", nil, func(c caller) error {
		return errOf(recipes.NewCounter(c.s, "/n").CompareAndSwap(c.ctx, 0, 1))
	}},
	{"Value.Update", nil, func(c caller) error {
		return errOf(recipes.NewValue[int](c.s, "/v").Update(c.ctx, func(n int) (int, error) { return n + 1, nil }))
	}},
	{"Latch.CountDown", nil, func(c caller) error { return errOf(recipes.NewLatch(c.s, "/l", callers).CountDown(c.ctx)) }},
	{"Rate.Take", nil, func(c caller) error { return errOf(recipes.NewRate(c.s, "/r", callers, time.Hour).Take(c.ctx, 1)) }},
	{"Rate.Wait", nil, func(c caller) error { return recipes.NewRate(c.s, "/r", 50, time.Second).Wait(c.ctx, 1) }},
	{"Atomically", createZnode, func(c caller) error {
		return recipes.Atomically(c.ctx, c.s, func(tx *recipes.Tx) error {
			return errors.Join(errOf2(tx.Get("/z")), tx.Set("/z", []byte(c.name())))
		})
	}},
	{"Tree.Put", nil, func(c caller) error { return recipes.NewTree(c.s, "/t").Put(c.ctx, "/a", []byte(c.name())) }},
	{"Cron.SetPaused", startCron, func(c caller) error { return c.cron().SetPaused(c.ctx, c.i%2 == 0) }},
	{"Cron.RunNow", startCron, func(c caller) error { return c.cron().RunNow(c.ctx) }},

	{"Lock.Do", nil, func(c caller) error {
		return recipes.NewLock(c.s, "/l").Do(c.ctx, func(context.Context, *recipes.Held) error { return nil })
	}},
	{"Lock.TryAcquire", nil, func(c caller) error {
		return unless(recipes.ErrNotAcquired, errOf(recipes.NewLock(c.s, "/l").TryAcquire(c.ctx)))
	}},
	{"RWLock.TryRLock", nil, func(c caller) error { return errOf(recipes.NewRWLock(c.s, "/l").TryRLock(c.ctx)) }},
	{"Semaphore.Acquire", nil, func(c caller) error {
		h, err := recipes.NewSemaphore(c.s, "/s", 20).Acquire(c.ctx)
		if err != nil {
			return err
		}
		return h.Release(c.ctx)
	}},
	{"Semaphore.TryAcquire", nil, func(c caller) error {
		return unless(recipes.ErrNotAcquired, errOf(c.sharedSemaphore().TryAcquire(c.ctx)))
	}},
	{"Semaphore.SetLimit", nil, func(c caller) error { return c.sharedSemaphore().SetLimit(c.ctx, c.i) }},
	{"TimedLease.Try", nil, func(c caller) error {
		return unless(recipes.ErrNotAcquired, errOf(recipes.NewTimedLease(c.s, "/l", c.name(), time.Hour).Try(c.ctx)))
	}},
	{"TimedLease.Try with one holder", nil, func(c caller) error {
		return errOf(recipes.NewTimedLease(c.s, "/l", "all", time.Hour).Try(c.ctx))
	}},
	{"TimedLease.Try with slots", nil, func(c caller) error {
		l := &recipes.TimedLease{Session: c.s, Path: "/l", Holder: c.name(), For: time.Hour, Slots: 50}
		return unless(recipes.ErrNotAcquired, errOf(l.Try(c.ctx)))
	}},

	{"Barrier.Set", nil, func(c caller) error { return recipes.NewBarrier(c.s, "/b").Set(c.ctx) }},
	{"Barrier.Do", nil, func(c caller) error {
		return recipes.NewBarrier(c.s, "/b").Do(c.ctx, func(context.Context) error {
			time.Sleep(time.Duration(c.i) * 10 * time.Millisecond)
			return nil
		})
	}},
	{"DoubleBarrier.Do", nil, func(c caller) error {
		return recipes.NewDoubleBarrier(c.s, "/b", callers).Do(c.ctx, func(context.Context) error { return nil })
	}},
	{"Proposal.Vote", func(c caller) error {
		var sites []string
		for c.i = range callers {
			sites = append(sites, c.name())
		}
		return errOf(recipes.NewTwoPhase(c.s, "/p").Propose(c.ctx, "a", nil, sites...))
	}, func(c caller) error {
		for p, err := range recipes.NewTwoPhase(c.s, "/p").Proposals(c.ctx, c.name()) {
			if err != nil {
				return err
			}
			return p.Vote(c.ctx, true)
		}
		return errors.New("no proposal")
	}},

	{"Queue.Enqueue with Key", nil, enqueue(recipes.EnqueueOptions{Key: "a"})},
	{"Queue.Enqueue with ID", nil, jobWithID},
	{"Queue.Enqueue with Replace", nil, replaceJob},
	{"Queue.Enqueue with Replace without a wait queue", denyWaitQueue("/q/zk-replacing"), replaceJob},
	{"Queue.Cancel", jobWithID, func(c caller) error { return errOf(c.queue().Cancel(c.ctx, "a")) }},
	{"Queue.Remove", func(c caller) error { return c.queue().PutID(c.ctx, 0, "a") },
		func(c caller) error { return errOf(c.queue().Remove(c.ctx, "a")) }},
	{"Queue.SetLimit", nil, func(c caller) error { return c.queue().SetLimit(c.ctx, c.i) }},
	{"Queue.SetPaused", nil, func(c caller) error { return c.queue().SetPaused(c.ctx, true) }},
	{"Queue.SetTenantLimit", nil, func(c caller) error { return c.queue().SetTenantLimit(c.ctx, 4) }},
	{"Tenant.SetLimit", nil, func(c caller) error { return c.queue().Tenant("a").SetLimit(c.ctx, c.i) }},
	{"Tenant.SetPaused", nil, func(c caller) error { return c.queue().Tenant("a").SetPaused(c.ctx, c.i%2 == 0) }},
	{"Tenant.Hold", nil, func(c caller) error {
		return c.queue().Tenant("a").Hold(c.ctx, time.Minute+time.Duration(c.i)*time.Second)
	}},
	{"Tenant.Cancel", tenantJobs, func(c caller) error { return errOf(c.queue().Tenant("a").Cancel(c.ctx)) }},
	{"Tenant.Delete", tenantJobs, func(c caller) error { return errOf(c.queue().Tenant("a").Delete(c.ctx)) }},
	{"Queue.RunNow", tenantJobs, func(c caller) error { return errOf(c.queue().RunNow(c.ctx, recipes.JobDelayed)) }},
	{"Queue.Purge beside a running job", func(c caller) error { return errors.Join(jobs(c), errOf(c.queue().Receive(c.ctx))) },
		func(c caller) error { return errOf(c.queue().Purge(c.ctx, recipes.JobWaiting)) }},
	{"Queue.Redrive", jobs, func(c caller) error { return errOf(c.queue().Redrive(c.ctx, recipes.NewQueue[int](c.s, "/to"))) }},
	{"Queue.Take", jobs, func(c caller) error { return errOf(c.queue().Take(c.ctx)) }},
	{"Queue.TryTake", jobs, func(c caller) error { return errOf2(c.queue().TryTake(c.ctx)) }},
	{"Queue.Receive", jobs, func(c caller) error { return errOf(c.queue().Receive(c.ctx)) }},
	{"Queue.Take in layout Curator", curatorJobs, func(c caller) error { return errOf(c.curatorQueue().Take(c.ctx)) }},
	{"Queue.Receive in layout Curator", curatorJobs, func(c caller) error { return errOf(c.curatorQueue().Receive(c.ctx)) }},
	{"Queue.Take in layout Curator without places", func(c caller) error { return errors.Join(curatorJobs(c), denyWaitQueue("/q-locks")(c)) },
		func(c caller) error { return errOf(c.curatorQueue().Take(c.ctx)) }},
	{"Queue.TryTake in layout Curator", curatorJobs, func(c caller) error { return errOf2(c.curatorQueue().TryTake(c.ctx)) }},
	{"Queue.Receive in layout Curator with some IDs", times(callers/2, func(c caller) error {
		return errors.Join(c.curatorQueue().PutID(c.ctx, c.i, c.name()), c.curatorQueue().Put(c.ctx, c.i))
	}), func(c caller) error { return errOf(c.curatorQueue().Receive(c.ctx)) }},
	{"ShardedQueue.Put", nil, func(c caller) error { return c.shardedQueue().Put(c.ctx, c.i) }},
	{"ShardedQueue.Receive", shardedJobs, func(c caller) error { return errOf(c.shardedQueue().Receive(c.ctx)) }},

	{"Session.DeleteTree with a guard", times(50, createZnode), func(c caller) error {
		return unless(zk.ErrNoNode, c.s.Guarded(nil, zk.OpCheckAbsent("/absent")).DeleteTree(c.ctx, "/z"))
	}},
	{"PUT with create", nil, func(c caller) error { return c.put("znodes/z?create") }},
	{"PUT with If-Match", createZnode, func(c caller) error { return c.put("znodes/z", "If-Match", `"0"`) }},
	{"PUT with If-None-Match", createZnode, func(c caller) error { return c.put("znodes/z", "If-None-Match", `"999"`) }},
}

// onEnsemble runs fn on three members whose writes take a few milliseconds, so
// that concurrent calls overlap.
func onEnsemble(t *testing.T, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Parallel()
	cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(500*time.Microsecond, 500*time.Microsecond)
		for i := range c.Len() {
			c.SlowDisk(i, diskTime)
		}
		fn(t, ctx, c)
	})
}

func writes(c *zktest.Cluster) (n int64) {
	for i := range c.Len() {
		n += c.Member(i).Stats().Writes
	}
	return n
}

// together runs fn for each caller at the same time.
func together(t *testing.T, fn func(i int) error) {
	t.Helper()
	errs := make([]error, callers)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { errs[i] = fn(i) })
	}
	all.Wait()
	for _, err := range errs {
		testkit.Must(t, err)
	}
}

func TestConcurrentCallersCostFewWritesEach(t *testing.T) {
	for _, row := range calls {
		t.Run(row.name, func(t *testing.T) {
			onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				all := make([]caller, callers)
				together(t, func(i int) error {
					m := c.Member(i % c.Len())
					s, err := m.NewSession(ctx, zk.SessionConfig{})
					all[i] = caller{ctx, m, s, i}
					return err
				})
				if row.setup != nil {
					testkit.Must(t, row.setup(all[0]))
				}
				testkit.Must(t, c.Quiesce(ctx))
				before, began := writes(c), time.Now()
				together(t, func(i int) error { return row.call(all[i]) })
				took := time.Since(began)
				time.Sleep(time.Second) // include what the calls do in the background
				each := float64(writes(c)-before) / callers
				t.Logf("%.1f writes for each caller, in %v", each, took.Round(time.Millisecond))
				if each > writesPerCall {
					t.Errorf("want at most %d writes for each caller", writesPerCall)
				}
			})
		})
	}
}

// A distant client needs many times as long for an attempt as a member does, so
// each of its attempts fails for as long as the members do not let it have a turn.
func TestDistantClientReplacesABusyJob(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "distant", 0)
		testkit.Must(t, err)
		distant, err := client.Session(ctx)
		testkit.Must(t, err)
		c.ClientNetwork().Latency(20*time.Millisecond, 20*time.Millisecond)
		near, err := c.Member(0).Session(ctx)
		testkit.Must(t, err)

		busy, stop := context.WithTimeout(ctx, 5*time.Second)
		defer stop()
		done := make(chan error, 1)
		go func() {
			defer stop()
			done <- replaceJob(caller{ctx: busy, s: distant})
		}()
		for busy.Err() == nil {
			testkit.Must(t, replaceJob(caller{ctx: ctx, s: near}))
		}
		testkit.Must(t, <-done)
	})
}

// A pause that depended only on the size of a large value would be too short for
// the slow attempts of distant clients.
func TestDistantWritersOfALargeValueCostFewWritesEach(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		values := make([]*recipes.Value[string], callers)
		together(t, func(i int) error {
			client, err := c.Client(ctx, fmt.Sprint("client-", i), i%c.Len())
			values[i] = recipes.NewValue[string](client, "/v")
			return err
		})
		c.ClientNetwork().Latency(20*time.Millisecond, 20*time.Millisecond)
		before := writes(c)
		together(t, func(i int) error {
			return errOf(values[i].Update(ctx, func(string) (string, error) { return fmt.Sprintf("%3000d", i), nil }))
		})
		each := float64(writes(c)-before) / callers
		if t.Logf("%.1f writes for each caller", each); each > writesPerCall {
			t.Errorf("want at most %d writes for each caller", writesPerCall)
		}
	})
}

// These calls give up waiting for each other, because each takes over a second.
func TestFewSlowCallsLeaveNoTimeUnused(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const calls, each = 8, 1500 * time.Millisecond
		testkit.Must(t, recipes.NewTree(c.Member(0), "/").Put(ctx, "/z", nil))
		began := time.Now()
		var wg sync.WaitGroup
		for range calls {
			wg.Go(func() {
				err := recipes.Atomically(ctx, c.Member(0), func(tx *recipes.Tx) error {
					time.Sleep(each)
					return errors.Join(errOf2(tx.Get("/z")), tx.Set("/z", nil))
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if took := time.Since(began); took > (calls+4)*each { // with pauses, they take at least twice as long as in turn
			t.Errorf("%d calls of %v each took %v", calls, each, took)
		}
	})
}

func TestReplaceWithoutCompetitorsCostsTwoWrites(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		testkit.Must(t, err)
		testkit.Must(t, replaceJob(caller{ctx: ctx, s: s}))
		before := writes(c)
		testkit.Must(t, times(5, replaceJob)(caller{ctx: ctx, s: s}))
		if n := writes(c) - before; n != 10 {
			t.Errorf("five calls cost %d writes, want 10", n)
		}
	})
}

// Most of these calls have a conflict when they take the barrier over.
func TestSimultaneousCallsKeepABarrierSetAndLiftIt(t *testing.T) {
	onEnsemble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		wantBarrier := func(m *zk.Member, want bool) error {
			_, set, err := recipes.NewTree(m, "/").Exists(ctx, "/b", zk.Linearizable)
			if err == nil && set != want {
				err = fmt.Errorf("the barrier is set: %v, want %v", set, want)
			}
			return err
		}
		together(t, func(i int) error {
			m := c.Member(i % c.Len())
			return recipes.NewBarrier(m, "/b").Do(ctx, func(context.Context) error {
				time.Sleep(time.Duration(i%10) * 10 * time.Millisecond)
				return wantBarrier(m, true)
			})
		})
		testkit.Must(t, wantBarrier(c.Member(0), false))
	})
}
