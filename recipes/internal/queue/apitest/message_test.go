// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The test of a handler may make a Message itself, with a lock in place of the claim.
func TestHandMadeMessage(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := &recipes.Message[int]{Value: 1}
		if got := m.ID() + m.OrderKey() + m.Tenant() + m.LastError(); got != "" || m.Attempt()+m.Deliveries() != 0 {
			t.Errorf("got %q, attempt %d and %d deliveries, want zero values", got, m.Attempt(), m.Deliveries())
		}
		h, err := recipes.NewLock(session(t, ctx, c.Member(0)), "/lock").Acquire(ctx)
		must(t, err)
		m.Held = h
		wants(t, m.Ack(ctx), zk.ErrBadArguments)
		must(t, m.Nack(ctx, 0))
		wants(t, h.Err(), recipes.ErrReleased)
	})
}

func TestQueueMessage(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, far := newQueue(s), newQueue(session(t, ctx, c.Member(1)))
		put := func(items ...int) { t.Helper(); must(t, q.PutAll(ctx, items...)) }
		put(1, 2, 3)
		m := receive(t, ctx, q, 1)
		if m.Deliveries() > 1 || !m.Valid() || m.Session() != s {
			t.Errorf("redelivered %v, valid %v, want false, true and the consumer's session", m.Deliveries() > 1, m.Valid())
		}
		must(t, session(t, ctx, c.Member(1)).Sync(ctx))
		other := receive(t, ctx, far, 2) // not what is claimed
		if n, err := q.Len(ctx); n != 3 || err != nil {
			t.Errorf("%d entries, %v, want 3 and no error", n, err)
		}
		if v, ok, err := q.Peek(ctx); v != 3 || !ok || err != nil {
			t.Errorf("peek: %d, %v, %v, want 3, true and no error", v, ok, err)
		}
		must(t, m.Ack(ctx))
		wants(t, m.Ack(ctx), recipes.ErrReleased) // Q-S1
		wants(t, m.Err(), recipes.ErrReleased)
		// If one of the caller's operations fails, nothing changes, and its
		// error is returned.
		_, err := other.Session().Create(ctx, "/there", nil, zk.Persistent)
		must(t, err)
		err = other.AckWith(ctx, zk.OpSet("/there", []byte("done"), zk.AnyVersion), zk.OpCreate("/there", nil, zk.Persistent))
		wants(t, err, zk.ErrNodeExists)
		if txn, ok := errors.AsType[*zk.TxnError](err); !ok || txn.Index != 1 || len(txn.Steps) != 2 {
			t.Errorf("error %#v, want a TxnError at index 1 of 2 steps", txn)
		}
		if other.Err() != nil || len(names(t, ctx, s, "/q/entries")) != 2 {
			t.Errorf("got %v, want a valid claim and two entries", other.Err())
		}
		must(t, other.AckWith(ctx, zk.OpSet("/there", []byte("done"), zk.AnyVersion)))
		if data, _, _ := s.Get(ctx, "/there", zk.Linearizable); string(data) != "done" {
			t.Errorf("got %q, want done", data)
		}
		// Once released, it is the next job again, and counts as redelivered.
		m = receive(t, ctx, q, 3)
		put(4)
		must(t, m.Release(ctx))
		m = receive(t, ctx, q, 3)
		if m.Deliveries() == 1 {
			t.Error("Redelivered is false for a job that was claimed before, want true")
		}
		must(t, m.Nack(ctx, 0))
		must(t, m.Nack(ctx, 0))
		wants(t, m.Ack(ctx), recipes.ErrReleased)
		m = receive(t, ctx, q, 3)
		must(t, m.Nack(ctx, time.Minute))
		must(t, receive(t, ctx, q, 4).Ack(ctx))
		ch := receiving(ctx, q)
		still(t, "it is not due", ch)
		began := time.Now()
		must(t, received(t, ch, 3).Ack(ctx))
		if took := time.Since(began); took < 50*time.Second {
			t.Errorf("it was back after %v, want at least 50s", took)
		}
		wants(t, m.Ack(nil), zk.ErrBadArguments)
		wants(t, m.Nack(nil, 0), zk.ErrBadArguments)
		eventually(t, "something is left", func() bool { return len(names(t, ctx, s, "/q/taken"))+len(names(t, ctx, s, "/q/entries")) == 0 })
	})
}

// An acknowledgement continues after its caller stops waiting, and the next
// call gets its result.
func TestQueueAckAgain(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		q := newQueue(session(t, ctx, c.Member(f)))
		must(t, q.PutAll(ctx, 1, 2))
		m, other := receive(t, ctx, q, 1), receive(t, ctx, q, 2)
		isolateMember(c, f)
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := m.Ack(some)
		wants(t, err, context.DeadlineExceeded)
		if !zk.MaybeApplied(err) {
			t.Errorf("got %v, want an error that says the outcome is unknown", err)
		}
		again := started(1, func(int) error { return m.Ack(ctx) })
		some, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := m.Ack(some); !zk.MaybeApplied(err) {
			t.Errorf("got %v, want an error that says the outcome is unknown", err)
		}
		healCluster(c)
		all(t, "acknowledged", 1, again) // Q-S1
		must(t, other.Ack(ctx))
		empty(t, ctx, q)
	})
}

// Leaving the loop of Messages leaves no claim but the last message's.
func TestQueueMessages(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := newQueue(s)
		must(t, q.PutAll(ctx, 1, 2, 3))
		for m, err := range q.Messages(ctx) {
			must(t, err)
			if m.Value == 2 {
				break
			}
			must(t, m.Ack(ctx))
		}
		same(t, "entries and claims", []int{len(names(t, ctx, s, "/q/entries")), len(names(t, ctx, s, "/q/taken"))}, 2, 1)
		must(t, c.Expire(ctx, s))
		for m, err := range q.Messages(ctx) {
			wants(t, err, zk.ErrSessionExpired)
			if m != nil {
				t.Errorf("got %v, want no job", m.Value)
			}
		}
	})
}

// Cversion counts the deliveries twice, so it turns negative at 2^30 of them.
func TestDeliveriesAroundTheirEnd(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := recipes.NewQueue[string](s, "/q")
		for _, nth := range []int64{1<<30 - 1, 1 << 30, 1<<31 - 1, 1 << 31, 1<<31 + 1} {
			must(t, q.Put(ctx, "job"))
			names, _, err := s.Children(ctx, "/q/entries")
			must(t, err)
			_, err = s.Do(ctx, zk.OpAdvanceSequence("/q/entries/"+names[0], nth-1))
			must(t, err)
			job, err := q.Receive(ctx)
			must(t, err)
			if got, want := int64(job.Deliveries()), nth%(1<<31); got != want {
				t.Errorf("delivery %d counts as %d, want %d", nth, got, want)
			}
			must(t, job.Ack(ctx))
		}
	})
}

func TestJobEndsItselfWithItsOwnContext(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		n := testsize.Pick(60, 1000)
		for i := range n {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: fmt.Sprint(i)}, true)
		}
		errs := make(chan error, 3*n)
		retry := recipes.Retry[string]{Timeout: time.Second}
		defer startWork(t, ctx, jobs, 4, retry, func(ctx context.Context, m *textMessage) (err error) {
			switch m.Deliveries() {
			case 1:
				err = m.Nack(ctx, time.Millisecond)
			case 2:
				<-ctx.Done()
				err = m.Nack(ctx, 0)
			default:
				err = m.AckWith(ctx, zk.OpCreate("/results/"+m.ID(), nil, zk.Parents))
			}
			errs <- err
			return err
		})()
		all(t, "Nack and AckWith", 3*n, errs)
	})
}
