// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Concurrent producers never exceed MaxItems, and all of them get room
// eventually.
func TestQueueBounded(t *testing.T) {
	for dir, layout := range map[string]recipes.Layout{"/q/entries": recipes.Kazoo, "/q": recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			testsize.LongUnless(t, layout == recipes.Kazoo)
			bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 1 << 12}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				queueBounded(t, ctx, c, layout, dir)
			})
		})
	}
}

// The jobs of PutAll are adjacent, whoever else puts, and are added all or
// none.
func TestQueuePutAll(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		done := started(3, func(i int) error {
			q := newQueue(source(ctx, c.Member(i)))
			for range 30 {
				if i == f {
					c.DropForwards(i, 1)
				}
				if err := q.PutAll(ctx, 10*i, 10*i+1, 10*i+2); err != nil {
					return err
				}
			}
			return nil
		})
		all(t, "put", 3, done)
		q := newQueue(source(ctx, c.Member(0)))
		items := take(t, ctx, q, 270)
		for i := 0; i < len(items); i += 3 {
			same(t, "put together", items[i:i+3], items[i], items[i]+1, items[i]+2)
		}
		empty(t, ctx, q)
		q.Codec = unencodable{}
		if err := q.PutAll(ctx, 1, -1); err == nil || !strings.Contains(err.Error(), "negative") {
			t.Errorf("error %v, want one that says \"negative\"", err)
		}
		must(t, q.PutAll(ctx))
		s := session(t, ctx, c.Member(1))
		ops, err := newQueue(s).PutOps(1, 2)
		must(t, err)
		_, err = s.Txn(ctx, append(ops, zk.OpCheck("/missing", 0))...)
		wants(t, err, zk.ErrNoNode)
		if n, _ := newQueue(s).Len(ctx); n != 0 {
			t.Errorf("%d entries of a transaction that failed, want none", n)
		}
		_, err = s.Txn(ctx, append(ops, zk.OpCreate("/with", nil, zk.Persistent))...)
		must(t, err)
		same(t, "with another step", take(t, ctx, newQueue(s), 2), 1, 2)
	})
}

func TestDelayInThePastMeansNow(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, _ *textQueue) {
		s, err := jobs.Session.Session(ctx)
		must(t, err)
		for _, delay := range []time.Duration{-1, time.Until(time.Time{})} {
			opt := recipes.EnqueueOptions{Delay: delay}
			must(t, jobs.CheckEnqueue(opt))
			must(t, jobs.Put(ctx, "first"))
			enqueue(t, ctx, jobs, "second", opt, true)
			ops, err := jobs.EnqueueOps(ctx, "third", opt)
			must(t, err)
			_, err = s.Txn(ctx, ops...)
			must(t, err)
			for _, want := range []string{"first", "second", "third"} {
				if got, _, err := jobs.TryTake(ctx); got != want || err != nil {
					t.Errorf("with a delay of %v: got %q, %v, want %q", delay, got, err, want)
				}
			}
			_, err = recipes.NewShardedQueue[string](s, "/sharded").Enqueue(ctx, "job", opt)
			must(t, err)
		}
	})
}
