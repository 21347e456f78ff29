// SPDX-License-Identifier: Apache-2.0

package apitest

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

// atHardQuota runs test with the queue /jobs, once at a quota of znodes and once
// at one of bytes. full sets the quota to the usage.
func atHardQuota(t *testing.T, test func(t *testing.T, ctx context.Context, jobs *recipes.Queue[string], full func())) {
	const quota = "/zookeeper/quota/jobs"
	for _, limit := range []string{"countHardLimit=%[1]d", "byteHardLimit=%[2]d"} {
		t.Run(limit[:4], func(t *testing.T) {
			cfg := logTo(&logged{})
			cfg.Base.EnforceQuota = true
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				test(t, ctx, recipes.NewQueue[string](s, "/jobs"), func() {
					_, err := s.Create(ctx, quota+"/zookeeper_stats", nil, zk.Parents)
					must(t, err)
					usage, _, err := s.GetString(ctx, quota+"/zookeeper_stats")
					must(t, err)
					var count, bytes int
					_, err = fmt.Sscanf(usage, "count=%d,bytes=%d", &count, &bytes)
					must(t, err)
					_, err = s.Create(ctx, quota+"/zookeeper_limits", fmt.Appendf(nil, limit, count, bytes), 0)
					must(t, err)
					if _, err := s.Create(ctx, "/jobs/more", []byte("x"), 0); !errors.Is(err, zk.ErrQuotaExceeded) {
						t.Fatalf("got %v, want ErrQuotaExceeded", err)
					}
				})
			})
		})
	}
}

// Q-S18: every job is retried and snoozed before the first one makes room.
func TestQueueDrainsAtAHardQuota(t *testing.T) {
	atHardQuota(t, func(t *testing.T, ctx context.Context, jobs *recipes.Queue[string], full func()) {
		for _, opt := range []recipes.EnqueueOptions{
			{}, {ID: "a"}, {ID: "b", Keep: time.Hour}, {OrderKey: "k"}, {OrderKey: "k", ID: "c"}, {Delay: time.Second},
		} {
			enqueue(t, ctx, jobs, "x", opt, true)
		}
		full()
		began := time.Now()
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			return jobs.Work(ctx, 8, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
				switch n := m.Deliveries(); {
				case n == 1:
					return errors.New("down")
				case n < 5:
					return m.Nack(ctx, 10*time.Second)
				}
				if waited := time.Since(began); waited < 30*time.Second {
					t.Errorf("got the last delivery after %v, want it after three snoozes of 10s", waited)
				}
				return nil
			})
		})
	})
}

// Q-S18: a job that has no room as a dead letter does not hold up the others,
// and moves once they have made room.
func TestDeadLettersWaitForRoomAtAHardQuota(t *testing.T) {
	atHardQuota(t, func(t *testing.T, ctx context.Context, jobs *recipes.Queue[string], full func()) {
		dead := recipes.NewQueue[string](jobs.Session, "/jobs/dead")
		must(t, jobs.PutAll(ctx, "bad", "bad"))
		for range 8 {
			must(t, jobs.Put(ctx, strings.Repeat("x", 100)))
		}
		full()
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(_ context.Context, m *textMessage) error {
				if m.Value == "bad" {
					return errors.New("down")
				}
				return nil
			})
		})
		if n, err := dead.Len(ctx); n != 2 || err != nil {
			t.Errorf("got %d dead letters, %v, want 2", n, err)
		}
	})
}

// Q-S18: a job ends although its result or its error has no room, whichever call
// ends it.
func TestJobEndsWithoutItsResultAtAHardQuota(t *testing.T) {
	for name, end := range map[string]func(context.Context, *textMessage) error{
		"return": func(context.Context, *textMessage) error { return nil },
		"Ack":    func(ctx context.Context, m *textMessage) error { return m.Ack(ctx) },
		"AckWith": func(ctx context.Context, m *textMessage) error {
			return m.AckWith(ctx, zk.OpCreate("/effect", nil, zk.Persistent))
		},
		"dead letter": func(context.Context, *textMessage) error {
			return fmt.Errorf("%w: %s", recipes.ErrGiveUp, strings.Repeat("x", 1000))
		},
	} {
		t.Run(name, func(t *testing.T) {
			atHardQuota(t, func(t *testing.T, ctx context.Context, jobs *recipes.Queue[string], full func()) {
				enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
				full()
				var runs atomic.Int32
				retry := recipes.Retry[string]{Failed: recipes.NewQueue[string](jobs.Session, "/dead")}
				workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
					return jobs.Work(ctx, 1, retry, func(ctx context.Context, m *textMessage) error {
						runs.Add(1)
						m.Result = make([]byte, 1000)
						return end(ctx, m)
					})
				})
				if n := runs.Load(); n != 1 {
					t.Errorf("the job ran %d times, want 1", n)
				}
			})
		})
	}
}

// Q-S18: a dead letter that has room moves, although its error has none.
func TestDeadLetterMovesWithoutItsErrorAtAHardQuota(t *testing.T) {
	atHardQuota(t, func(t *testing.T, ctx context.Context, dead *recipes.Queue[string], full func()) {
		for range 4 {
			must(t, dead.Put(ctx, strings.Repeat("x", 100)))
		}
		full()
		for range 3 {
			_, err := dead.Take(ctx)
			must(t, err)
		}
		jobs := recipes.NewQueue[string](dead.Session, "/other")
		must(t, jobs.Put(ctx, "bad"))
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error {
				return errors.New(strings.Repeat("x", 3000))
			})
		})
		if n, err := dead.Len(ctx); n != 2 || err != nil {
			t.Errorf("got %d dead letters, %v, want 2", n, err)
		}
	})
}

// Q-S18: an operator can remove a job whose outcome takes more room than the job.
func TestKeptJobIsRemovedAtAHardQuota(t *testing.T) {
	for _, how := range []string{"Cancel", "Delete"} {
		t.Run(how, func(t *testing.T) {
			atHardQuota(t, func(t *testing.T, ctx context.Context, jobs *recipes.Queue[string], full func()) {
				enqueue(t, ctx, jobs, "", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
				m, err := jobs.Receive(ctx) // the outcome then counts an attempt
				must(t, err)
				must(t, m.Release(ctx))
				job, err := jobs.Job(ctx, "a")
				must(t, err)
				full()
				if how == "Cancel" {
					_, err = jobs.Cancel(ctx, "a")
				} else {
					err = jobs.Delete(ctx, job.Name)
				}
				must(t, err)
				if n, err := jobs.Len(ctx); n != 0 || err != nil {
					t.Errorf("got %d jobs, %v, want none", n, err)
				}
			})
		})
	}
}

// Q-S18: only the job's own outcome gives way. What the caller has asked for is
// stored whole, or refused.
func TestAckWithIsRefusedIfItsOperationsHaveNoRoom(t *testing.T) {
	var log logged
	cfg := logTo(&log)
	cfg.Base.MaxDataBytes = 10_000
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
		m, err := jobs.Receive(ctx)
		must(t, err)
		m.Result = []byte("small")
		if err := m.AckWith(ctx, zk.OpCreate("/effect", make([]byte, 20_000), 0)); !errors.Is(err, zk.ErrNoSpace) {
			t.Errorf("with an operation that has no room: %v, want ErrNoSpace", err)
		}
		m.Result = make([]byte, 2<<20)
		if err := m.Ack(ctx); !errors.Is(err, zk.ErrTooLarge) {
			t.Errorf("with a result above MaxValueSize: %v, want ErrTooLarge", err)
		}
		m.Result = make([]byte, 20_000)
		must(t, m.AckWith(ctx, zk.OpCreate("/effect", nil, 0)))
		job, err := jobs.Job(ctx, "a")
		if err != nil || job.Status != recipes.JobDone || !strings.Contains(job.Error, "the result was not stored") {
			t.Errorf("got %+v, %v, want a job that is done, and says that its result was not stored", job, err)
		}
		if want := "result or outcome cannot be stored"; !log.Has(want) {
			t.Errorf("got no log line, want %q", want)
		}
	})
}

// Q-S18: a consumer of an empty queue has no room to wait.
func TestWorkOutlastsAHardQuota(t *testing.T) {
	log := &logged{}
	cfg := logTo(log)
	cfg.Base.EnforceQuota = true
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const quota = "/zookeeper/quota/jobs"
		s := session(t, ctx, c.Member(0))
		jobs := recipes.NewQueue[string](s, "/jobs")
		must(t, jobs.SetLimit(ctx, 1)) // so that its consumers do not race
		_, err := s.Txn(ctx, zk.OpCreate(quota+"/zookeeper_limits", []byte("countHardLimit=1"), zk.Parents),
			zk.OpCreate(quota+"/zookeeper_stats", nil, 0))
		must(t, err)
		defer startWork(t, ctx, jobs, 1, recipes.Retry[string]{}, func(context.Context, *textMessage) error { return nil })()
		eventually(t, "the refused claim is not logged", func() bool { return log.Has("no room to claim a job") })
		must(t, s.Delete(ctx, quota+"/zookeeper_limits", zk.AnyVersion))
		must(t, jobs.Put(ctx, "x"))
		eventually(t, "the job stays", func() bool { return len(names(t, ctx, s, "/jobs/entries")) == 0 })
	})
}
