// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// each runs a test for both layouts, and for jobs without and with ids.
func each(t *testing.T, test func(t *testing.T, layout recipes.Layout, ids bool)) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator} {
		t.Run(layout.String(), func(t *testing.T) { test(t, layout, false) })
		t.Run(layout.String()+" ids", func(t *testing.T) { test(t, layout, true) })
	}
}

// put puts a job, with an id if asked. The ids sort differently from the
// numbers.
func put(ctx context.Context, q *recipes.Queue[int], ids bool, i int) error {
	if ids {
		return q.PutID(ctx, i, fmt.Sprint("id", (i+1)*7919%1000))
	}
	return q.Put(ctx, i)
}

// claimed fills a queue with n jobs, claims them on another session, and
// returns those messages.
func claimed(t *testing.T, ctx context.Context, m *zk.Member, layout recipes.Layout, ids bool, n int) (theirs []*recipes.Message[int]) {
	t.Helper()
	q := &recipes.Queue[int]{Session: session(t, ctx, m), Path: "/q", Layout: layout}
	for i := 0; ids && i < n; i++ {
		must(t, put(ctx, q, ids, i))
	}
	for begun := 0; !ids && begun < n; begun += 100 {
		var items []int
		for i := range min(100, n-begun) {
			items = append(items, begun+i)
		}
		must(t, q.PutAll(ctx, items...))
	}
	for i := range n {
		msg, err := q.Receive(ctx)
		must(t, err)
		if msg.Value != i {
			t.Fatalf("%d, want %d", msg.Value, i)
		}
		theirs = append(theirs, msg)
	}
	return theirs
}

// A receive scans as few entries with many claimed jobs as with none (Q-L3). So
// claiming all jobs takes linear time.
func TestQueueClaimedCost(t *testing.T) {
	testsize.SkipByDefault(t, "it takes thousands of jobs")
	each(t, func(t *testing.T, layout recipes.Layout, ids bool) {
		const items = 50
		cost := func(n int) (claiming, receiving price) {
			t.Run("", func(t *testing.T) {
				quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					claiming = spend(t, ctx, c, func() { claimed(t, ctx, c.Member(0), layout, ids, n) })
					q := &recipes.Queue[int]{Session: session(t, ctx, c.Member(0)), Path: "/q", Layout: layout}
					work := func() {
						must(t, put(ctx, q, ids, -1))
						m, err := q.Receive(ctx)
						must(t, err)
						must(t, m.Ack(ctx))
					}
					for range 3 { // it has to look at all of them once
						work()
					}
					receiving = spend(t, ctx, c, func() {
						for range items {
							work()
						}
					})
				})
			})
			return claiming, receiving
		}
		_, none := cost(1)
		claiming, many := cost(1000)
		t.Logf("%d items: %+v where one is claimed, %+v where 1000 are; to claim those %+v", items, none, many, claiming)
		if many.Writes != none.Writes || many.Reads > none.Reads+items || many.Scanned > none.Scanned+20*items { // a page or two of names more
			t.Errorf("%d items cost %+v, and %+v where 1000 are claimed, want the same writes, and at most 1 read and 20 scanned more for each", items, none, many)
		}
		if claiming.Reads > 25*1000 || claiming.Scanned > 40*1000 {
			t.Errorf("to claim 1000 cost %+v, want at most 25 reads and 40 scanned for each", claiming)
		}
	})
}

// A released job is received again at once and in order, even among many
// skipped ones. So is a new job that sorts before them.
func TestQueueClaimedOrder(t *testing.T) {
	each(t, func(t *testing.T, layout recipes.Layout, ids bool) {
		testsize.LongUnless(t, layout == recipes.Curator && !ids)
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			theirs := claimed(t, ctx, c.Member(1), layout, ids, 300)
			q := &recipes.Queue[int]{Session: source(ctx, c.Member(0)), Path: "/q", Layout: layout}
			receives := func(want ...int) {
				t.Helper()
				must(t, c.Quiesce(ctx))
				for _, want := range want {
					m, err := q.Receive(ctx)
					must(t, err)
					if m.Value != want {
						t.Fatalf("received %d, want %d", m.Value, want)
					}
					must(t, m.Ack(ctx))
				}
			}
			for i := range 5 {
				must(t, put(ctx, q, ids, 300+i))
			}
			receives(300, 301)
			for _, i := range []int{200, 7, 100} {
				must(t, theirs[i].Release(ctx))
			}
			must(t, theirs[50].Ack(ctx))
			receives(7, 100)
			if layout == recipes.Kazoo {
				must(t, recipes.NewQueue[int](source(ctx, c.Member(2)), "/q").PutPriority(ctx, -1, 5))
				receives(-1)
			}
			m, err := q.Receive(ctx) // which is released here
			must(t, err)
			if m.Value != 200 {
				t.Fatalf("received %d, want 200", m.Value)
			}
			must(t, m.Release(ctx))
			receives(200, 302, 303)

			waiting := make(chan int, 1)
			receives(304)
			go func() {
				m, err := q.Receive(ctx)
				if err != nil {
					t.Error(err)
					return
				}
				waiting <- m.Value
				m.Ack(ctx)
			}()
			time.Sleep(70 * time.Second) // the skip cache expires after a minute
			must(t, theirs[120].Release(ctx))
			if v := soon(t, "nobody receives it", waiting); v != 120 {
				t.Errorf("received %d, want 120", v)
			}
			must(t, theirs[0].Session().Close()) // and all others with it
			for i := range 300 {
				if i != 7 && i != 50 && i != 100 && i != 120 && i != 200 {
					receives(i)
				}
			}
			if n, err := q.Len(ctx); n != 0 || err != nil {
				t.Errorf("%d are left, %v, want 0 and no error", n, err)
			}
			eventually(t, "watches are left", func() bool { return c.Member(0).Stats().Watches == 0 })
		})
	})
}
