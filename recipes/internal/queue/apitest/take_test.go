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

// takeScene is a queue with one job, and a consumer of that queue.
type takeScene struct {
	cluster *zktest.Cluster
	queue   *recipes.Queue[int]
	take    func(ctx context.Context, q *recipes.Queue[int]) (int, error)
}

// takeWithin takes a job with a timeout, and returns how long after the
// deadline the call has returned. onDecode runs just before the removal.
func (sc takeScene) takeWithin(ctx context.Context, timeout time.Duration, onDecode func()) (int, time.Duration, error) {
	q := &recipes.Queue[int]{Session: sc.queue.Session, Path: sc.queue.Path, Layout: sc.queue.Layout}
	q.Codec = hookedCodec{onDecode: onDecode}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	began := time.Now()
	job, err := sc.take(ctx, q)
	return job, time.Since(began) - timeout, err
}

// onEachWayToTake runs fn for Take and TryTake, in every layout, and in a queue
// whose jobs must be claimed before they are removed.
func onEachWayToTake(t *testing.T, fn func(t *testing.T, ctx context.Context, sc takeScene)) {
	calls := map[string]func(context.Context, *recipes.Queue[int]) (int, error){
		"Take": func(ctx context.Context, q *recipes.Queue[int]) (int, error) { return q.Take(ctx) },
		"TryTake": func(ctx context.Context, q *recipes.Queue[int]) (int, error) {
			job, _, err := q.TryTake(ctx)
			return job, err
		},
	}
	for way, row := range map[string]struct {
		layout recipes.Layout
		opt    recipes.EnqueueOptions
	}{
		"Kazoo":        {layout: recipes.Kazoo},
		"order key":    {layout: recipes.Kazoo, opt: recipes.EnqueueOptions{OrderKey: "key"}},
		"Curator":      {layout: recipes.Curator},
		"CuratorDelay": {layout: recipes.CuratorDelay},
	} {
		for name, take := range calls {
			t.Run(way+"/"+name, func(t *testing.T) {
				bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					holdClients(c)
					q := &recipes.Queue[int]{Session: session(t, ctx, c.Member(0)), Path: "/jobs", Layout: row.layout}
					_, err := q.Enqueue(ctx, 7, row.opt)
					must(t, err)
					fn(t, ctx, takeScene{c, q, take})
				})
			})
		}
	}
}

// Q-S3
func TestTakeFinishesARemovalAfterItsDeadline(t *testing.T) {
	onEachWayToTake(t, func(t *testing.T, ctx context.Context, sc takeScene) {
		job, late, err := sc.takeWithin(ctx, 100*time.Millisecond, func() { sc.cluster.StallDisk(0, 500*time.Millisecond) })
		if job != 7 || err != nil || late <= 0 {
			t.Errorf("got %d, %v, %v after the deadline; want job 7 after the deadline", job, err, late)
		}
	})
}

// Q-S3
func TestTakeBeginsNoRemovalAfterItsDeadline(t *testing.T) {
	onEachWayToTake(t, func(t *testing.T, ctx context.Context, sc takeScene) {
		_, _, err := sc.takeWithin(ctx, 100*time.Millisecond, func() { time.Sleep(200 * time.Millisecond) })
		if !errors.Is(err, context.DeadlineExceeded) || zk.MaybeApplied(err) {
			t.Fatalf("got %v, want a deadline that has changed nothing", err)
		}
		m := received(t, receiving(ctx, sc.queue), 7)
		if m.Attempt() != 1 {
			t.Errorf("the next consumer has attempt %d, want 1", m.Attempt())
		}
	})
}

// Q-S3
func TestTakeGivesUpARemovalThatHangs(t *testing.T) {
	onEachWayToTake(t, func(t *testing.T, ctx context.Context, sc takeScene) {
		_, late, err := sc.takeWithin(ctx, 100*time.Millisecond, func() { sc.cluster.StallDisk(0, 3*time.Second) })
		if late != time.Second {
			t.Errorf("it returned %v after the deadline, want 1s", late)
		}
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || !zk.MaybeApplied(err) {
			t.Errorf("got %v, want a deadline with an unknown outcome", err)
		}
	})
}

func TestOnlyARemovalOutlivesItsDeadline(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		idle, jobs := recipes.NewQueue[int](s, "/idle"), recipes.NewQueue[int](s, "/jobs")
		rate := recipes.NewRate(s, "/rate", 10, time.Second)
		must(t, jobs.Put(ctx, 1))
		c.StallDisk(0, 3*time.Second)
		for name, call := range map[string]func(ctx context.Context) error{
			"an idle Take":  func(ctx context.Context) error { _, err := idle.Take(ctx); return err },
			"Queue.Receive": func(ctx context.Context) error { _, err := jobs.Receive(ctx); return err },
			"Rate.Allow":    func(ctx context.Context) error { _, err := rate.Allow(ctx, 1); return err },
			"Rate.Take":     func(ctx context.Context) error { _, err := rate.Take(ctx, 1); return err },
			"Counter.Add":   func(ctx context.Context) error { _, _, err := recipes.NewCounter(s, "/n").Add(ctx, 1); return err },
		} {
			request, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			began := time.Now()
			err := call(request)
			cancel()
			if took := time.Since(began); took != 100*time.Millisecond || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s returned %v after %v, want its deadline of 100ms", name, err, took)
			}
		}
	})
}
