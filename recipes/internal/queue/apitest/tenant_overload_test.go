// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The customers' reminders become due 5% faster than the worker can run them.
func TestScheduledJobsDoNotStarveASmallTenant(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		const customers, job = 21, 100 * time.Millisecond
		for i := range 10 * customers {
			delay := time.Second + time.Duration(i)*20*job/customers
			enqueue(t, ctx, q, "reminder", recipes.EnqueueOptions{Tenant: fmt.Sprint(i % customers), Delay: delay}, true)
		}
		var runs atomic.Int64
		started := make(chan int64, 1)
		defer startWork(t, ctx, q, 1, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
			if n := runs.Add(1); m.Tenant() == "s" {
				started <- n
			}
			time.Sleep(job)
			return nil
		})()
		time.Sleep(5 * time.Second) // about two reminders are waiting now
		before := runs.Load()
		enqueueFor(t, ctx, q, "s")
		if n := <-started - before; n > 6 {
			t.Errorf("the small tenant's job is number %d to start, want it before those that became due later", n)
		}
	})
}

func TestTenantsAreHeldAndSteeredAtAHardQuota(t *testing.T) {
	withTenants(t, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		_, err := s.Txn(ctx, zk.OpCreate("/jobs", nil, 0),
			zk.OpCreate("/zookeeper/quota/jobs/zookeeper_limits", []byte("countHardLimit=20"), zk.Parents),
			zk.OpCreate("/zookeeper/quota/jobs/zookeeper_stats", nil, 0))
		must(t, err)
		for i := 0; err == nil; i++ {
			_, err = q.Enqueue(ctx, fmt.Sprint(i), recipes.EnqueueOptions{Tenant: fmt.Sprint(i % 3)})
		}
		wants(t, err, zk.ErrQuotaExceeded)
		first := q.Tenant("0")
		must(t, errors.Join(q.SetTenantLimit(ctx, 1), q.SetLimit(ctx, 8), first.SetLimit(ctx, 1), first.SetPaused(ctx, true), first.SetPaused(ctx, false)))
		wants(t, q.Tenant("without jobs").Hold(ctx, time.Second), zk.ErrQuotaExceeded)

		// Each job meets one 429, and is paced when it runs again.
		var refused sync.Map
		defer startWork(t, ctx, q, 4, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			if err := q.Tenant(m.Tenant()).Hold(ctx, 20*time.Millisecond); err != nil && ctx.Err() == nil {
				t.Errorf("Hold: %v", err)
			}
			if _, again := refused.LoadOrStore(m.Value, true); !again {
				return m.Nack(ctx, 0)
			}
			return nil
		})()
		eventually(t, "the queue is not drained", func() bool {
			n, err := q.Len(ctx)
			return n == 0 && err == nil
		})
	})
}

func TestConcurrentHoldsCostAFewWritesEach(t *testing.T) {
	const callers = 200
	for name, step := range map[string]time.Duration{"equal": 0, "ever longer": time.Second} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(500*time.Microsecond, 500*time.Microsecond)
				for i := range 3 {
					c.SlowDisk(i, 2*time.Millisecond)
				}
				// The calls of one client keep their order, so the shortest hold wins.
				client, err := c.Client(ctx, "worker")
				must(t, err)
				defer client.Close()
				tenant := recipes.NewQueue[string](client, "/jobs").Tenant("a")
				wantTenantStats(t, ctx, tenant, recipes.TenantStats{})
				writes := func() int64 {
					return c.Member(0).Stats().Writes + c.Member(1).Stats().Writes + c.Member(2).Stats().Writes
				}
				before := writes()
				var calls sync.WaitGroup
				var end time.Time
				for i := range callers {
					time.Sleep(10 * time.Microsecond)
					d := time.Minute + time.Duration(i)*step
					end = time.Now().Add(d)
					calls.Go(func() {
						if err := tenant.Hold(ctx, d); err != nil {
							t.Error(err)
						}
					})
				}
				calls.Wait()
				n := writes() - before
				if t.Logf("%d writes", n); n > 6*callers {
					t.Errorf("%d calls cost %d writes, want at most 6 each", callers, n)
				}
				if st, err := tenant.Stats(ctx); st.HeldUntil.Before(end.Add(-5*time.Millisecond)) || err != nil {
					t.Errorf("got %+v, %v, want a hold until %v", st, err, end)
				}
			})
		})
	}
}
