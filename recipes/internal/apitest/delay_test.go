// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// oddDelay is no whole number of milliseconds.
const oddDelay = 20*time.Second + 500*time.Microsecond

// A delay that begins on a member with a slow disk does not end early on the leader.
func TestDelaysDoNotEndEarly(t *testing.T) {
	// Each of these delays a job, and returns when it has asked for that.
	type delayer func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) time.Time
	failing := func(failure error) delayer {
		return func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) (began time.Time) {
			must(t, q.Put(ctx, "job"))
			some, stop := context.WithCancel(ctx)
			defer stop()
			q.Work(some, 1, recipes.Retry[string]{After: oddDelay}, func(context.Context, *textMessage) error {
				began = time.Now()
				time.AfterFunc(oddDelay/4, stop)
				return failure
			})
			return began
		}
	}
	delayers := map[string]delayer{
		"Enqueue": func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) time.Time {
			began := time.Now()
			_, err := q.Enqueue(ctx, "job", recipes.EnqueueOptions{Delay: oddDelay})
			must(t, err)
			return began
		},
		"EnqueueOps": func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) time.Time {
			began := time.Now()
			ops, err := q.EnqueueOps(ctx, "job", recipes.EnqueueOptions{Delay: oddDelay})
			must(t, err)
			_, err = s.Txn(ctx, ops...)
			must(t, err)
			return began
		},
		"PutAfter": func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) time.Time {
			began := time.Now()
			must(t, putAfter(ctx, q, "job", oddDelay))
			return began
		},
		"Nack": func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) time.Time {
			must(t, q.Put(ctx, "job"))
			m, err := q.Receive(ctx)
			must(t, err)
			began := time.Now()
			must(t, m.Nack(ctx, oddDelay))
			return began
		},
		"RetryAfter": failing(recipes.RetryAfter(oddDelay, "no")),
	}
	for _, disk := range []time.Duration{100 * time.Millisecond, 1200 * time.Millisecond} {
		t.Run(disk.String(), func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				slow, quick := slowAndQuick(t, ctx, c, disk)
				for dir, layout := range map[string]recipes.Layout{"/kazoo": recipes.Kazoo, "/curator": recipes.CuratorDelay} {
					for name, delay := range delayers {
						applyLate(t, ctx, slow)
						began := delay(t, ctx, slow, &textQueue{Session: slow, Path: dir + name, Layout: layout})
						_, err := (&textQueue{Session: quick, Path: dir + name, Layout: layout}).Take(ctx)
						must(t, err)
						if took := time.Since(began); took < oddDelay {
							t.Errorf("%s: the job came after %v, want %v", dir+name, took, oddDelay)
						}
					}
				}
			})
		})
	}
}

// slowAndQuick returns a session on a distant follower with a slow disk, and one on the leader.
func slowAndQuick(t *testing.T, ctx context.Context, c *zktest.Cluster, disk time.Duration) (slow, quick *zk.Session) {
	leader, err := c.Leader(ctx)
	must(t, err)
	at := follower(t, ctx, c)
	slow, quick = session(t, ctx, c.Member(at)), session(t, ctx, c.Member(leader))
	c.SlowDisk(at, disk)
	c.Network().Slow(zktest.Name(leader), zktest.Name(at), 20*time.Millisecond)
	return slow, quick
}

func TestTimedLeaseDoesNotEndEarly(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		slow, quick := slowAndQuick(t, ctx, c, 100*time.Millisecond)
		applyLate(t, ctx, slow)
		// Just after a full second, rounding up does not hide a lag.
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + 500*time.Microsecond)))
		_, err := recipes.NewTimedLease(slow, "/lease", "a", 5*time.Second).Try(ctx)
		must(t, err)
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(5*time.Second + 499*time.Microsecond)))
		if _, err := recipes.NewTimedLease(quick, "/lease", "b", time.Second).Try(ctx); !errors.Is(err, recipes.ErrNotAcquired) {
			t.Errorf("just before the lease's end: got %v, want ErrNotAcquired", err)
		}
	})
}

func TestDelayIgnoresWrongLocalClock(t *testing.T) {
	for _, off := range []time.Duration{-2 * time.Second, 2 * time.Second} {
		cfg := zktest.Config{Base: zk.Config{Now: func() time.Time { return time.Now().Add(off) }}}
		t.Run(off.String(), func(t *testing.T) {
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
				began := time.Now()
				_, err := q.Enqueue(ctx, "job", recipes.EnqueueOptions{Delay: 5 * time.Second})
				must(t, err)
				_, err = q.Take(ctx)
				must(t, err)
				if took := time.Since(began); took.Round(time.Second) != 5*time.Second {
					t.Errorf("with the ensemble's time off by %v: the job came after %v, want 5s", off, took)
				}
			})
		})
	}
}

// applyLate makes a write, whose timestamp the slow member gets late.
func applyLate(t *testing.T, ctx context.Context, slow *zk.Session) {
	_, err := slow.Create(ctx, "/write", nil, zk.Sequential)
	must(t, err)
}
