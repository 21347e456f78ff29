// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Q-S18
func TestQueueDrainsAFullTree(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 1 << 20}}
	for name, failure := range map[string]error{"retry": errors.New("down"), "give up": recipes.ErrGiveUp} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				jobs := recipes.NewQueue[string](s, "/jobs")
				for i := range 5 {
					enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: fmt.Sprint(i), Keep: time.Hour}, true)
				}
				for size := 1 << 18; size > 0; size /= 4 {
					for err := error(nil); err == nil; {
						_, err = s.Create(ctx, "/fill-", make([]byte, size), zk.Sequential)
					}
				}
				began := time.Now()
				workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
					return jobs.Work(ctx, 2, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
						if m.Deliveries() == 1 {
							return fmt.Errorf("%w: %s", failure, strings.Repeat("x", 4000))
						}
						if waited := time.Since(began); waited < 900*time.Millisecond {
							t.Errorf("got a retry after %v, want it after a second", waited)
						}
						return nil
					})
				})
				_, err := jobs.Job(ctx, "0")
				must(t, err)
			})
		})
	}
}

// Q-S18: a delayed job needs operations for each of its deliveries.
func TestJobIsSnoozedMoreOftenThanATransactionCanCount(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxTxnOps: 24}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](source(ctx, c.Member(0)), "/jobs")
		must(t, jobs.Put(ctx, "poll"))
		var runs atomic.Int32
		began := time.Now()
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			return jobs.Work(ctx, 2, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
				if runs.Add(1) > 20 {
					return nil
				}
				return m.Nack(ctx, time.Second)
			})
		})
		if took := time.Since(began); took < 19*time.Second {
			t.Errorf("20 snoozes of a second took %v, want 20s", took)
		}
	})
}

// Q-S18: first there is no room for a claim, and then for nothing else.
func TestWorkOutlastsAHardQuota(t *testing.T) {
	log := &logged{}
	cfg := logTo(log)
	cfg.Base.EnforceQuota = true
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const quota, znodes = "/zookeeper/quota/jobs", 7
		limit := func(n int) []byte { return fmt.Append(nil, "countHardLimit=", n) }
		s := session(t, ctx, c.Member(0))
		for _, dir := range []string{"", "/entries", "/taken", "/ids", "/outcomes"} {
			_, err := s.Create(ctx, "/jobs"+dir, nil, zk.Persistent)
			must(t, err)
		}
		jobs := recipes.NewQueue[string](s, "/jobs")
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
		_, err := s.Txn(ctx, zk.OpCreate(quota, nil, 0), zk.OpCreate(quota+"/zookeeper_limits", limit(znodes), 0),
			zk.OpCreate(quota+"/zookeeper_stats", nil, 0))
		must(t, err)
		defer startWork(t, ctx, jobs, 1, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
			if m.Deliveries() == 1 {
				return errors.New("down")
			}
			return nil
		})()
		eventually(t, "the refused claim is not logged", func() bool { return log.has("no room to claim a job") })
		_, err = s.Set(ctx, quota+"/zookeeper_limits", limit(znodes+1), zk.AnyVersion)
		must(t, err)
		eventually(t, "the job stays", func() bool { return len(names(t, ctx, s, "/jobs/entries")) == 0 })
		for _, want := range []string{"without its delay", "outcome cannot be stored"} {
			if !log.has(want) {
				t.Errorf("%q is not logged", want)
			}
		}
	})
}
