// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// With entries of every kind, finding the next one takes as many reads for many
// as for few.
func TestMixedBacklogCostsNoMoreReads(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		q := newQueue(s)
		fill := func(n int) {
			for i := range n {
				must(t, putAfter(ctx, q, 1, time.Duration(i+1)*time.Hour))
				must(t, q.PutPriority(ctx, 2, 50))
				must(t, q.PutPriority(ctx, 3, 500))
				must(t, q.Put(ctx, 4))
			}
		}
		steps := func() int64 {
			time.Sleep(time.Second) // Take looks for tenants once a second
			before := m.Stats().Reads
			for range 5 {
				same(t, "the first priority", take(t, ctx, q, 1), 2)
			}
			return m.Stats().Reads - before
		}
		fill(10)
		few := steps()
		fill(1000)
		if many := steps(); many != few || many > 5*10 { // Q-L3
			t.Errorf("%d reads for five takes with 4,000 entries, %d with 40, want the same, and at most 50", many, few)
		}
		// Claimed entries are skipped one by one, and the scan stops after
		// them.
		var held []*recipes.Message[int]
		for range 20 {
			held = append(held, receive(t, ctx, q, 2))
		}
		before := m.Stats().Reads
		same(t, "behind the claimed", take(t, ctx, q, 1), 2)
		if n := m.Stats().Reads - before; n > 20+10 {
			t.Errorf("%d reads, want at most 30", n)
		}
		for _, m := range held {
			must(t, m.Ack(ctx))
		}
	})
}

// A consumer whose member catches up from a snapshot gets the jobs that were
// put meanwhile.
//
// Bug to avoid: a consumer misses new items after a partition (CURATOR-623).
func TestConsumerCatchesUpFromSnapshot(t *testing.T) {
	for _, kind := range []string{"healed in time", "healed late", "by a snapshot"} {
		t.Run(kind, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l, f := leader(t, ctx, c), follower(t, ctx, c)
				s := session(t, ctx, c.Member(l))
				far, q := newQueue(s), newQueue(source(ctx, c.Member(f)))
				must(t, far.Put(ctx, 0))
				same(t, "before", take(t, ctx, q, 1), 0)
				ch := receiving(ctx, q)
				put := func() { must(t, far.PutAll(ctx, 1, 2)) }
				if kind == "by a snapshot" {
					leaveBehind(t, ctx, c, f, s, put)
				} else {
					isolateMember(c, f)
					time.Sleep(time.Second)
					put()
				}
				if kind == "healed late" {
					time.Sleep(time.Minute)
				}
				healCluster(c)
				must(t, received(t, ch, 1).Ack(ctx)) // Q-L2, on the next session if healed late
				ch = receiving(ctx, q)
				must(t, received(t, ch, 2).Ack(ctx))
				ch = receiving(ctx, q)
				must(t, far.Put(ctx, 3))
				must(t, received(t, ch, 3).Ack(ctx)) // Q-L2
			})
		})
	}
}

// If another consumer takes a job between the scan and the claim, no claim is
// left, and the next job is taken.
//
// Bug to avoid: stale claims block the consumers (kazoo #366, PR #501).
func TestLostClaimRaceLeavesNoClaim(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		s, other := session(t, ctx, c.Member(f)), session(t, ctx, c.Member((f+1)%3))
		far := newQueue(other)
		for _, kind := range []string{"taken", "claimed", "deleted", "put again"} {
			// Queues that know nothing of each other look at the same entry.
			a, b := newQueue(s), newQueue(s)
			must(t, far.PutAll(ctx, 1, 2, 3))
			must(t, s.Sync(ctx))
			isolateMember(c, f)
			first := receiving(ctx, a)
			second := started(1, func(int) error {
				_, err := b.Take(ctx)
				return err
			})
			entry := "/q/entries/" + names(t, ctx, other, "/q/entries")[0]
			var m *recipes.Message[int]
			switch kind {
			case "taken":
				same(t, "the other is first", take(t, ctx, far, 1), 1)
			case "claimed":
				m = receive(t, ctx, far, 1)
			case "deleted":
				must(t, other.Delete(ctx, entry, zk.AnyVersion))
			case "put again": // under the same name
				must(t, other.Delete(ctx, entry, zk.AnyVersion))
				_, err := other.Create(ctx, entry, []byte("5"), zk.Persistent)
				must(t, err)
			}
			healCluster(c)
			r := soon(t, "blocked", first)
			must(t, r.err)
			all(t, "blocked", 1, second)
			if got := r.m.Value; got != 2 && got != 3 && (got != 5 || kind != "put again") {
				t.Errorf("%s: received %d, want a job that is still in the queue", kind, got)
			}
			must(t, r.m.Ack(ctx))
			if m != nil {
				must(t, m.Ack(ctx))
			}
			for n := len(names(t, ctx, other, "/q/entries")); n > 0; n-- {
				take(t, ctx, far, 1)
			}
			if left := names(t, ctx, other, "/q/taken"); len(left) != 0 {
				t.Errorf("%s: claims %q are left, want none", kind, left)
			}
		}
		// A claim that others left without an entry stops nobody.
		_, err := other.Create(ctx, "/q/taken/entry-100-0000009999", nil, zk.Parents)
		must(t, err)
		must(t, far.Put(ctx, 6))
		must(t, receive(t, ctx, far, 6).Ack(ctx))
	})
}

// Two jobs that are put while a consumer waits come in their order, and a watch
// that ends is an error.
//
// Bug to avoid: items come out of order, and a closed watch causes a nil
// dereference (etcd's Dequeue).
func TestWaitingConsumerKeepsOrder(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(1))
		q, far := newQueue(s), newQueue(session(t, ctx, c.Member(0)))
		for i := range 20 {
			ch := receiving(ctx, q)
			if i%2 == 0 {
				must(t, far.PutAll(ctx, 1, 2))
			} else {
				// Both are applied before the consumer can look; the one with
				// the better priority comes later.
				put := started(2, func(k int) error { return far.PutPriority(ctx, 2-k, 100-k) })
				all(t, "put", 2, put)
				r := soon(t, "nothing received", ch)
				must(t, r.err)
				must(t, r.m.Nack(ctx, 0))
				must(t, s.Sync(ctx))
				ch = receiving(ctx, q)
			}
			must(t, received(t, ch, 1).Ack(ctx)) // Q-S4
			must(t, receive(t, ctx, q, 2).Ack(ctx))
		}
		ch := receiving(ctx, q)
		must(t, s.Close())
		r := soon(t, "it waits forever", ch)
		wants(t, r.err, zk.ErrClosed)
		if r.m != nil {
			t.Errorf("got %v, want no job", r.m.Value)
		}
		ch = receiving(ctx, newQueue(source(ctx, c.Member(2))))
		must(t, crashMember(c, 2))
		if r := soon(t, "it waits forever", ch); r.err == nil || r.m != nil {
			t.Errorf("got %+v, want an error and no job", r)
		}
	})
}

// Consumers that wait on an empty queue and give up leave no watch, mark or
// goroutine.
func TestCanceledConsumersLeakNothing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		q := newQueue(session(t, ctx, m))
		why := errors.New("enough")
		for range size(10_000, 300) {
			some, cancel := context.WithCancelCause(ctx)
			done := started(3, func(int) error { _, err := q.Receive(some); return err })
			cancel(why)
			for range 3 {
				wants(t, soon(t, "ended", done), why)
			}
		}
		synctest.Wait()
		if st := m.Stats(); st.Watches != 0 || st.Ephemerals != 0 {
			t.Errorf("%d watches, %d ephemerals, want none", st.Watches, st.Ephemerals)
		}
	})
}
