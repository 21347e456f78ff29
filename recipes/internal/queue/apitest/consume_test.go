// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// hookedCodec lets a test act between the read and the write of a race.
type hookedCodec struct {
	recipes.JSON[int]
	onDecode func()
}

func (c hookedCodec) Decode(data []byte) (int, error) {
	c.onDecode()
	return c.JSON.Decode(data)
}

// Q-S4: the consumer's member has not yet heard of the urgent job.
func TestAllConsumersKeepTheOrderOnAMemberThatLags(t *testing.T) {
	ways := map[string]func(*intQueue, context.Context) (int, error){
		"Take": (*intQueue).Take,
		"TryTake": func(q *intQueue, ctx context.Context) (int, error) {
			job, _, err := q.TryTake(ctx)
			return job, err
		},
		"Receive": func(q *intQueue, ctx context.Context) (int, error) {
			m, err := q.Receive(ctx)
			if err != nil {
				return 0, err
			}
			return m.Value, m.Ack(ctx)
		},
		"Work": func(q *intQueue, ctx context.Context) (job int, _ error) {
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			q.Work(ctx, 1, intRetry{}, func(_ context.Context, m *intJob) error {
				job = m.Value
				stop()
				return nil
			})
			return job, nil
		},
	}
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		ahead, behind := leader(t, ctx, c), follower(t, ctx, c)
		near, far := session(t, ctx, c.Member(ahead)), session(t, ctx, c.Member(behind))
		c.Network().Slow(zktest.Name(ahead), zktest.Name(behind), 20*time.Millisecond)
		for name, take := range ways {
			for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator} {
				const urgent, usual = 1, 2
				q := &intQueue{Session: near, Path: fmt.Sprint("/", name, "-", layout), Layout: layout}
				must(t, q.Put(ctx, 0))
				must(t, receive(t, ctx, q, 0).Ack(ctx)) // Creating a directory would let the member catch up.
				must(t, q.PutPriority(ctx, usual, usual))
				must(t, far.Sync(ctx))
				must(t, q.PutPriority(ctx, urgent, urgent))
				if job, err := take(&intQueue{Session: far, Path: q.Path, Layout: layout}, ctx); job != urgent || err != nil {
					t.Errorf("%s in layout %v: got job %d, %v, want the urgent one", name, layout, job, err)
				}
			}
		}
	})
}

// Take and TryTake see what was put anywhere before they were called.
func TestQueueTryTake(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l, f := leader(t, ctx, c), follower(t, ctx, c)
		q, far := newQueue(session(t, ctx, c.Member(l))), newQueue(session(t, ctx, c.Member(f)))
		for i := range 50 {
			must(t, q.Put(ctx, i))
			same(t, "put elsewhere", take(t, ctx, far, 1), i)
			empty(t, ctx, q)
			empty(t, ctx, far)
		}
		isolateMember(c, f)
		must(t, q.Put(ctx, 50))
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if v, ok, err := far.TryTake(some); err == nil {
			t.Errorf("partitioned, it says %d, %v, want an error", v, ok)
		}
		healCluster(c)
		same(t, "healed", take(t, ctx, far, 1), 50)
		claimed := receiving(ctx, q)
		must(t, far.Put(ctx, 51))
		m := received(t, claimed, 51)
		empty(t, ctx, far)
		must(t, m.Release(ctx))
		same(t, "given back", take(t, ctx, far, 1), 51)
	})
}

// A consumer that gives up leaves the job that it was about to claim to the
// other waiters.
func TestCanceledConsumerLeavesJobToOthers(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		s, far := session(t, ctx, c.Member(f)), newQueue(session(t, ctx, c.Member((f+1)%3)))
		for _, kind := range []string{"receive", "take", "try"} {
			q := newQueue(s)
			must(t, far.Put(ctx, 1))
			must(t, s.Sync(ctx))
			isolateMember(c, f)
			// A write that is under way keeps those behind it in the queue of the member.
			busy := started(1, func(int) error { _, err := s.Create(ctx, "/busy-", nil, zk.Sequential); return err })
			time.Sleep(100 * time.Millisecond) // it may first wait for a second write to go with
			some, cancel := context.WithTimeout(ctx, time.Second)
			first := started(1, func(int) (err error) {
				switch kind {
				case "receive":
					_, err = q.Receive(some)
				case "take":
					_, err = q.Take(some)
				case "try":
					_, _, err = q.TryTake(some)
				}
				return err
			})
			second := receiving(ctx, q)
			err := soon(t, "ended", first)
			cancel()
			wants(t, err, context.DeadlineExceeded)
			healCluster(c)
			all(t, "healed", 1, busy)
			if zk.MaybeApplied(err) {
				t.Fatalf("got %v, want an error that is not MaybeApplied: it was to be withdrawn", err)
			}
			must(t, received(t, second, 1).Ack(ctx))
		}
	})
}

// Each job is taken exactly once, by any consumer.
func TestQueueTakeOnce(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const items = 300
		var mu sync.Mutex
		taken := map[int]int{}
		l := leader(t, ctx, c)
		done := started(12, func(i int) error {
			q := newQueue(source(ctx, c.Member((l+1+i%2)%3))) // not shared: they are in each other's way
			for {
				v, err := q.Take(ctx)
				if err != nil || v < 0 {
					return err
				}
				mu.Lock()
				taken[v]++
				mu.Unlock()
			}
		})
		q := newQueue(source(ctx, c.Member((l+1)%3)))
		for i := range items {
			if i == items/2 {
				must(t, crashMember(c, l))
			}
			c.DropForwards((l+2)%3, i%2)
			must(t, q.Put(ctx, i))
		}
		for range 12 {
			must(t, q.Put(ctx, -1))
		}
		all(t, "taken", 12, done)
		for i := range items {
			if taken[i] != 1 { // Q-S3, Q-S2
				t.Errorf("item %d was taken %d times, want once", i, taken[i])
			}
		}
	})
}

// Consumers of one kind that share a Queue do not collide: none of their writes is
// rejected.
func TestConsumersOfOneQueueDoNotCollide(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const items = 200
		m := c.Member(follower(t, ctx, c))
		q := newQueue(session(t, ctx, m))
		take := func() error { _, err := q.Take(ctx); return err }
		receive := func() error {
			m, err := q.Receive(ctx)
			if err != nil {
				return err
			}
			return m.Ack(ctx)
		}
		for writes, consume := range map[int64]func() error{items: take, 2 * items: receive} {
			must(t, q.PutAll(ctx, make([]int, items)...))
			before := m.Stats()
			all(t, "consumed", 20, started(20, func(int) (err error) {
				for i := 0; i < items/20 && err == nil; i++ {
					err = consume()
				}
				return err
			}))
			after := m.Stats()
			if w, f := after.Writes-before.Writes, after.Failures-before.Failures; w != writes || f != 0 {
				t.Errorf("%d writes, %d of them refused; want %d", w, f, writes)
			}
		}
		empty(t, ctx, q)
	})
}
