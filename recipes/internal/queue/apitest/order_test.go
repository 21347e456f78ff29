// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// drainCost runs the n jobs of q, and returns how many writes and how much time
// that takes on a disk that needs a millisecond for each flush.
func drainCost(t *testing.T, ctx context.Context, c *zktest.Cluster, q *intQueue, n, workers, prefetch int) (writes int64, took time.Duration) {
	t.Helper()
	c.SlowDisk(0, time.Millisecond)
	defer c.SlowDisk(0, 0)
	var runs atomic.Int32
	before, began, last := writesOf(c), time.Now(), make(chan bool, 1)
	defer startWork(t, ctx, q, workers, intRetry{Prefetch: prefetch}, func(context.Context, *intJob) error {
		if int(runs.Add(1)) == n {
			writes, took = writesOf(c)-before, time.Since(began)
			last <- true
		}
		return nil
	})()
	soon(t, "the last job", last)
	return writes, took
}

func TestJobWithOrderKeyCostsOneWrite(t *testing.T) {
	const jobs = 240
	for _, k := range []struct {
		keys, workers int
		batched       bool // whether Prefetch has jobs to claim in advance
	}{{1, 1, false}, {1, 8, false}, {4, 4, false}, {4, 8, false}, {60, 4, true}} {
		t.Run(fmt.Sprintf("%d keys, %d workers", k.keys, k.workers), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s := session(t, ctx, c.Member(0))
				cost := func(prefetch int) (int64, time.Duration) {
					q := recipes.NewQueue[int](s, fmt.Sprint("/q", prefetch))
					var ops []zk.Op
					for job := range jobs {
						ops = append(ops, enqueueOps(t, ctx, q, job, recipes.EnqueueOptions{OrderKey: fmt.Sprint(job % k.keys)})...)
					}
					_, err := s.Txn(ctx, ops...)
					must(t, err)
					return drainCost(t, ctx, c, q, jobs, k.workers, prefetch)
				}
				writes, took := cost(0)
				if writes > jobs*12/10 {
					t.Errorf("got %d writes for %d jobs, want about one for each", writes, jobs)
				}
				batchWrites, batchTook := cost(100)
				if batchWrites > jobs*12/10 || batchTook > took*12/10 || k.batched && batchWrites > jobs/4 {
					t.Errorf("got %d writes in %v with Prefetch, and %d in %v without", batchWrites, batchTook, writes, took)
				}
			})
		})
	}
}

// Q-S4: the write that ends a job does not prefer the job that it frees.
func TestBusyOrderKeyStarvesNoOtherJob(t *testing.T) {
	for _, prefetch := range []int{0, 50} {
		t.Run(fmt.Sprint("prefetch=", prefetch), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
				busy := recipes.EnqueueOptions{OrderKey: "busy"}
				arrivals := map[int]recipes.EnqueueOptions{ // by the number of busy jobs that have run
					10: {OrderKey: "other"}, 20: {}, 30: {Priority: -1}, 40: {OrderKey: "fails"},
				}
				for range 5 {
					enqueue(t, ctx, q, "busy", busy, true)
				}
				ran, waited := 0, []int{}
				var since int
				workUntil(t, ctx, q, 0, func(ctx context.Context) error {
					retry := recipes.Retry[string]{Prefetch: prefetch, After: time.Millisecond}
					return q.Work(ctx, 1, retry, func(ctx context.Context, m *recipes.Message[string]) (err error) {
						time.Sleep(2 * time.Millisecond)
						if m.Value != "busy" {
							waited, since = append(waited, ran-since), ran
							if m.OrderKey() == "fails" && m.Attempt() == 1 {
								return errors.New("down")
							}
							return nil
						}
						ran++
						if opt, ok := arrivals[ran]; ok {
							_, err = q.Enqueue(ctx, "other", opt)
							since = ran
						}
						if err == nil && ran <= 60 {
							_, err = q.Enqueue(ctx, "busy", busy)
						}
						return err
					})
				})
				// Four busy jobs are older than a new job, and one may be as old.
				if len(waited) != 5 || slices.Max(waited) > 6 || waited[2] != 0 {
					t.Errorf("the other jobs wait for %v busy jobs, want 5 waits of at most 6, and none for the urgent third", waited)
				}
			})
		})
	}
}

// The instance that starts first does not keep all the keys.
func TestBusyOrderKeysSpreadToIdleInstances(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs, keys, instances, each = 360, 6, 3, 200 * time.Millisecond
		q := recipes.NewQueue[int](session(t, ctx, c.Member(0)), "/q")
		var ops []zk.Op
		for job := range jobs {
			ops = append(ops, enqueueOps(t, ctx, q, job, recipes.EnqueueOptions{OrderKey: fmt.Sprint(job % keys)})...)
		}
		_, err := sessionOf(t, q.Session).Txn(ctx, ops...)
		must(t, err)
		c.SlowDisk(0, time.Millisecond)
		var ran [instances]atomic.Int32
		before := writesOf(c)
		for i := range ran {
			own := recipes.NewQueue[int](session(t, ctx, c.Member(0)), "/q")
			defer startWork(t, ctx, own, 8, intRetry{}, func(_ context.Context, m *intJob) error {
				time.Sleep(each + time.Duration(m.Value%keys)*7*time.Millisecond)
				ran[i].Add(1)
				return nil
			})()
			time.Sleep(each)
		}
		time.Sleep(2 * jobs / keys * each)
		for i := range ran {
			if got := ran[i].Load(); got < jobs/instances/2 {
				t.Errorf("instance %d ran %d of %d jobs, want about a third", i, got, jobs)
			}
		}
		if got := writesOf(c) - before; got > jobs*3/2 {
			t.Errorf("got %d writes for %d jobs, want at most 1.5 for each", got, jobs)
		}
	})
}
