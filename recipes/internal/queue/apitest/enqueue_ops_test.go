// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func enqueueOps[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T], job T, opt recipes.EnqueueOptions) []zk.Op {
	t.Helper()
	ops, err := q.EnqueueOps(ctx, job, opt)
	must(t, err)
	return ops
}

// Q-S20
func TestEnqueueOpsAddJobsToSeveralQueuesInOrder(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, other := newQueue(s), recipes.NewQueue[int](s, "/other/q")
		ops := enqueueOps(t, ctx, other, 9, recipes.EnqueueOptions{ID: "z"})
		for job, opt := range []recipes.EnqueueOptions{
			{Delay: time.Minute}, {ID: "z", Keep: time.Hour}, {OrderKey: "k"}, {}, {Key: "a", ID: "a"}, {Priority: -1},
		} {
			ops = append(ops, enqueueOps(t, ctx, q, job, opt)...)
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
		same(t, "the jobs", take(t, ctx, q, 5), 5, 1, 2, 3, 4)
		if n, err := q.Len(ctx); n != 1 {
			t.Errorf("got %d jobs, %v, want the delayed one", n, err)
		}
		same(t, "the jobs of the other queue", take(t, ctx, other, 1), 9)
		if job, err := q.Job(ctx, "z"); job.Status != recipes.JobDone {
			t.Errorf("got %+v, %v, want a job that is done", job, err)
		}
	})
}

// Q-S20
func TestEnqueueOpsFailTheirTransaction(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxTxnOps: 20}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := recipes.NewQueue[string](s, "/jobs")
		q.MaxItems = 3
		enqueue(t, ctx, q, "old", recipes.EnqueueOptions{ID: "old", Key: "old"}, true)
		for _, tc := range []struct {
			batch []recipes.EnqueueOptions // the last one fails
			want  error
		}{
			{[]recipes.EnqueueOptions{{}, {ID: "old"}}, zk.ErrNodeExists},
			{[]recipes.EnqueueOptions{{}, {Key: "old"}}, zk.ErrNodeExists},
			{[]recipes.EnqueueOptions{{ID: "a"}, {ID: "a"}}, zk.ErrNodeExists},
			{[]recipes.EnqueueOptions{{Key: "a"}, {Key: "a"}}, zk.ErrNodeExists},
			{[]recipes.EnqueueOptions{{}, {}, {ID: "old"}}, zk.ErrNodeExists},
			{[]recipes.EnqueueOptions{{}, {}, {}}, zk.ErrGuard},
			{make([]recipes.EnqueueOptions, 11), zk.ErrTooLarge},
		} {
			var ops []zk.Op
			last := 0
			for _, opt := range tc.batch {
				last = len(ops)
				ops = append(ops, enqueueOps(t, ctx, q, "new", opt)...)
			}
			_, err := s.Txn(ctx, ops...)
			wants(t, err, tc.want)
			if txn, ok := errors.AsType[*zk.TxnError](err); tc.want != zk.ErrTooLarge && (!ok || txn.Index < last) {
				t.Errorf("%+v: got %v, want an index of at least %d", tc.batch, err, last)
			}
			if n, err := q.Len(ctx); n != 1 {
				t.Fatalf("%+v: got %d jobs, %v, want only the old one", tc.batch, n, err)
			}
		}
		_, err := q.EnqueueOps(ctx, "new", recipes.EnqueueOptions{Keep: time.Hour})
		wants(t, err, zk.ErrBadArguments)
	})
}

// A job may enqueue its successor under its own id, which replaces its outcome.
func TestEnqueueOpsReplaceAKeptOutcome(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
		enqueue(t, ctx, q, "0", recipes.EnqueueOptions{ID: "a", Keep: time.Hour}, true)
		var ran []string
		workUntil(t, ctx, q, 0, func(ctx context.Context) error {
			return q.Work(ctx, 1, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
				ran = append(ran, m.Value)
				if len(ran) == 3 {
					return nil
				}
				opt := recipes.EnqueueOptions{ID: "a", Keep: time.Duration(2-len(ran)) * time.Hour}
				return m.AckWith(ctx, enqueueOps(t, ctx, q, fmt.Sprint(len(ran)), opt)...)
			})
		})
		if want := []string{"0", "1", "2"}; !slices.Equal(ran, want) {
			t.Errorf("got the jobs %q, want %q", ran, want)
		}
		wantNoJob(t, ctx, q, "a") // the last one keeps nothing
	})
}

// Q-S20
func TestPrepareEnqueueDropsDuplicatesAndReplacesLeftovers(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := newQueue(s)
		send := func(when string, want bool) {
			t.Helper()
			ops, err := q.PrepareEnqueue(ctx, 1, recipes.EnqueueOptions{Key: "k", Window: time.Minute, ID: "id", Keep: time.Hour})
			if err != nil || (len(ops) > 0) != want {
				t.Fatalf("%s: got %d operations, %v, want some: %v", when, len(ops), err, want)
			}
			if !want {
				return
			}
			_, err = s.Txn(ctx, ops...)
			must(t, err)
			if _, err := s.Txn(ctx, ops...); !errors.Is(err, zk.ErrNodeExists) && !errors.Is(err, zk.ErrGuard) {
				t.Errorf("%s: the same operations again: got %v, want a conflict", when, err)
			}
		}
		send("at first", true)
		must(t, c.Advance(ctx, 2*time.Minute))
		send("with the id in use", false)
		take(t, ctx, q, 1)
		send("with an old key and an outcome", true)
		must(t, s.DeleteTree(ctx, q.Path+"/entries")) // as kazoo would
		send("with the key in use", false)
		must(t, c.Advance(ctx, 2*time.Minute))
		send("with an old record", true)
	})
}

func TestCheckEnqueueNeedsNoSession(t *testing.T) {
	delayed := recipes.EnqueueOptions{Delay: time.Hour}
	must(t, (&recipes.Queue[int]{Path: "/q", Layout: recipes.CuratorDelay}).CheckEnqueue(delayed))
	for _, q := range []*recipes.Queue[int]{{Path: "q"}, {Path: "/q", Layout: 99}, {Path: "/q", MaxItems: -1}, {Path: "/q", Layout: recipes.Curator}} {
		if err := q.CheckEnqueue(delayed); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("%s in layout %v with MaxItems %d: got %v, want ErrBadArguments", q.Path, q.Layout, q.MaxItems, err)
		}
	}
}
