// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type intQueue = recipes.Queue[int]

// take takes n jobs that are already in the queue.
func take(t *testing.T, ctx context.Context, q *intQueue, n int) (items []int) {
	t.Helper()
	for range n {
		v, ok, err := q.TryTake(ctx)
		must(t, err)
		if !ok {
			t.Fatalf("empty after %v, want %d items", items, n)
		}
		items = append(items, v)
	}
	return items
}

func empty(t *testing.T, ctx context.Context, q *intQueue) {
	t.Helper()
	if v, ok, err := q.TryTake(ctx); ok || err != nil {
		t.Fatalf("there is %d, %v, want an empty queue", v, err)
	}
}

type receipt struct {
	m   *recipes.Message[int]
	err error
}

// receiving starts a Receive and returns when it waits, or has something.
func receiving(ctx context.Context, q interface {
	Receive(context.Context) (*recipes.Message[int], error)
}) <-chan receipt {
	ch := make(chan receipt, 1)
	go func() {
		m, err := q.Receive(ctx)
		ch <- receipt{m, err}
	}()
	synctest.Wait()
	return ch
}

func received(t *testing.T, ch <-chan receipt, want int) *recipes.Message[int] {
	t.Helper()
	r := soon(t, "nothing received", ch)
	must(t, r.err)
	if r.m.Value != want {
		t.Fatalf("received %d, want %d", r.m.Value, want)
	}
	return r.m
}

func receive(t *testing.T, ctx context.Context, q *intQueue, want int) *recipes.Message[int] {
	t.Helper()
	return received(t, receiving(ctx, q), want)
}

func TestQueueOrder(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, far := newQueue(s), newQueue(session(t, ctx, c.Member(1)))
		empty(t, ctx, q)
		for i := range 20 {
			must(t, []*intQueue{q, far}[i%2].Put(ctx, i))
		}
		for i := range 10 { // Q-S4
			must(t, receive(t, ctx, []*intQueue{q, far}[i/5], i).Ack(ctx))
		}
		same(t, "first in, first out", take(t, ctx, q, 10), 10, 11, 12, 13, 14, 15, 16, 17, 18, 19) // Q-S4
		for i, prio := range []int{100, 0, 999, 101, 99, 0, 100} {
			must(t, far.PutPriority(ctx, i, prio))
		}
		same(t, "by priority, then number", take(t, ctx, q, 7), 1, 5, 4, 0, 6, 3, 2) // Q-S4
		wants(t, q.PutPriority(ctx, 1, -1), zk.ErrBadArguments)
		wants(t, q.PutPriority(ctx, 1, 1000), zk.ErrBadArguments)
		// All kinds have priority 100, and are due.
		must(t, q.PutID(ctx, 0, "zebra"))
		must(t, putAfter(ctx, q, 1, time.Millisecond))
		time.Sleep(time.Second)
		must(t, q.Put(ctx, 2))
		must(t, putAfter(ctx, q, 3, time.Millisecond))
		time.Sleep(time.Second)
		must(t, q.PutID(ctx, 4, "ant"))
		must(t, q.PutAll(ctx, 5, 6))
		must(t, q.PutID(ctx, 7, "="))
		must(t, q.PutPriority(ctx, 8, 100))
		same(t, "kinds of one priority go by number", take(t, ctx, q, 9), 0, 1, 2, 3, 4, 5, 6, 7, 8) // Q-S4
		empty(t, ctx, q)
		must(t, c.Quiesce(ctx))
	})
}

// Numbers that have grown past ten digits follow the others, although by name
// they come first.
func TestQueueNumbersGrow(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for layout, prefix := range map[recipes.Layout]string{0: "/q/entries/entry-100-", recipes.Kazoo: "/q/entries/entry-100-", recipes.Curator: "/q/queue-"} {
			q := newQueue(s)
			q.Layout = layout
			must(t, q.Put(ctx, 0)) // so that the directory is there
			take(t, ctx, q, 1)
			for i, n := range []int64{99_999_999_999, 9_999_999_998, 10_000_000_000, 9_999_999_999, 100_000_000_000, 10_000_000_001} {
				data := []byte(fmt.Sprint(i))
				if layout == recipes.Curator {
					data = curator(string(data))
				}
				_, err := s.Create(ctx, fmt.Sprint(prefix, n), data, zk.Persistent)
				must(t, err)
			}
			m := receive(t, ctx, q, 1)
			same(t, "by number", take(t, ctx, q, 3), 3, 2, 5) // Q-S4, DM-29
			must(t, m.Nack(ctx, 0))
			same(t, "by number", take(t, ctx, q, 3), 1, 0, 4) // Q-S4, DM-29
		}
	})
}

// Delayed jobs are received when they are due by the ensemble's time, and block
// no other job until then.
func TestQueueDelays(t *testing.T) {
	const delay = 10 * time.Second
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(1))
		q := newQueue(s)
		began := s.Now()
		must(t, putAt(ctx, q, 99, time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)))
		must(t, putAt(ctx, q, 98, time.Date(2300, 1, 1, 0, 0, 0, 0, time.UTC)))
		must(t, putAfter(ctx, q, 3, 3*delay))
		must(t, putAfter(ctx, q, 1, delay))
		must(t, putAt(ctx, q, 2, began.Add(2*delay)))
		empty(t, ctx, q)
		if _, ok, err := q.Peek(ctx); ok || err != nil {
			t.Errorf("Peek: %v, %v, want nothing, since it is not due", ok, err)
		}
		ch := receiving(ctx, q)
		still(t, "nothing is due", ch)
		must(t, newQueue(source(ctx, c.Member(0))).Put(ctx, 0)) // comes earlier than the one that is waited for
		must(t, received(t, ch, 0).Ack(ctx))
		for i := 1; i <= 3; i++ {
			m := receive(t, ctx, q, i)
			if took, want := s.Now().Sub(began), time.Duration(i)*delay; took < want || took > want+time.Second {
				t.Errorf("item %d after %v, want %v and at most 1s more", i, took, want)
			}
			must(t, m.Ack(ctx))
		}
		// One that is overdue is not behind one that is not.
		must(t, putAfter(ctx, q, 4, time.Millisecond))
		must(t, putAfter(ctx, q, 5, time.Second))
		time.Sleep(3 * time.Second)
		same(t, "overdue", take(t, ctx, q, 2), 4, 5)
		empty(t, ctx, q)
		if n, err := q.Len(ctx); n != 2 || err != nil {
			t.Errorf("%d entries, %v, want 2 and no error", n, err)
		}
	})
}

func TestQueueIDs(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := newQueue(session(t, ctx, c.Member(0)))
		ids := []string{"a", "=", "==", "-", "a=-", "a-0000000000", "%3D", "%", "/", "..", "\x00\xff", "é\U0001F600", "@0000000000001-", strings.Repeat("/", 512)}
		for i, id := range ids {
			must(t, q.PutID(ctx, i, id))
			must(t, q.PutID(ctx, 100+i, id))
		}
		n, err := q.Len(ctx)
		must(t, err)
		if n != 2*len(ids) {
			t.Errorf("%d entries, want %d", n, 2*len(ids))
		}
		m := receive(t, ctx, q, 0)
		for i, id := range ids {
			n, err := q.Remove(ctx, id)
			must(t, err)
			if want := 2 - max(1-i, 0); n != want { // the claimed one stays
				t.Errorf("%q: %d were removed, want %d", id, n, want)
			}
		}
		must(t, m.Nack(ctx, 0))
		same(t, "what was claimed", take(t, ctx, q, 1), 0)
		if n, err := q.Remove(ctx, "a"); n != 0 || err != nil {
			t.Errorf("%d removed, %v, want 0 and no error", n, err)
		}
		// What is released with a delay keeps its id.
		for i, id := range ids {
			must(t, q.PutID(ctx, i, id))
			must(t, receive(t, ctx, q, i).Nack(ctx, time.Minute))
		}
		empty(t, ctx, q)
		for i, id := range ids[1:] {
			n, err := q.Remove(ctx, id)
			must(t, err)
			if n != 1 {
				t.Errorf("%q: %d were removed, want 1", ids[i+1], n)
			}
		}
		m = receive(t, ctx, q, 0)
		must(t, m.Nack(ctx, time.Minute)) // again
		if n, err := q.Remove(ctx, ids[0]); n != 1 || err != nil {
			t.Errorf("%d were removed, %v, want 1 and no error", n, err)
		}
		wants(t, q.PutID(ctx, 1, ""), zk.ErrBadArguments)
		wants(t, q.PutID(ctx, 1, strings.Repeat("x", 513)), zk.ErrBadArguments)
		empty(t, ctx, q)
	})
}

// A Remove that is canceled in flight reports an unknown outcome, with the
// number of confirmed removals.
func TestQueueRemoveUnknown(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := newQueue(session(t, ctx, c.Member(0)))
		must(t, q.PutID(ctx, 1, "a"))
		must(t, q.PutID(ctx, 2, "a"))
		c.StallDisk(0, 2*time.Second)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		n, err := q.Remove(brief, "a")
		wants(t, err, context.DeadlineExceeded)
		if n != 0 || !zk.MaybeApplied(err) {
			t.Errorf("%d were removed, %v, want 0 and an error that is MaybeApplied", n, err)
		}
		time.Sleep(2 * time.Second)
		if n, err := q.Remove(ctx, "a"); n != 1 || err != nil { // the member went on with the other one
			t.Errorf("%d were removed, %v, want 1 and no error", n, err)
		}
		empty(t, ctx, q)
	})
}

// counter follows the number of entries through every change.
func counter(t *testing.T, ctx context.Context, s *zk.Session, dir string, check func(n int, ev zk.Event)) (end func()) {
	t.Helper()
	w := everyEvent(t, ctx, s, dir)
	done := make(chan struct{})
	go func() {
		defer close(done)
		n := 0
		for ev := range w.Events() {
			if strings.Count(ev.Path, "/") != strings.Count(dir, "/")+1 {
				continue // the directory, or the mark of a claim
			}
			switch ev.Type {
			case zk.EventOverflow:
				t.Error("the watch overflowed: the test reads it too slowly")
			case zk.EventCreated:
				n++
			case zk.EventDeleted:
				n--
			}
			check(n, ev)
		}
	}()
	return func() {
		must(t, s.Sync(ctx))
		w.Close()
		<-done
	}
}

func queueBounded(t *testing.T, ctx context.Context, c *zktest.Cluster, layout recipes.Layout, dir string) {
	const limit, producers = 5, 18
	each := testsize.Pick(5, 20)
	most := 0
	end := counter(t, ctx, session(t, ctx, c.Member(0)), dir, func(n int, ev zk.Event) {
		most = max(most, n)
		if n > limit { // Q-S5
			t.Errorf("zxid %v: %d entries, want at most %d", ev.Zxid, n, limit)
		}
	})
	queues := [3]*intQueue{}
	for i := range queues {
		queues[i] = newQueue(source(ctx, c.Member(i)))
		queues[i].MaxItems, queues[i].Layout = limit, layout
	}
	put := started(producers, func(i int) error {
		for range each {
			err := queues[i%3].Put(ctx, 1)
			if i%6 == 0 {
				err = queues[i%3].PutAll(ctx, 1, 1, 1)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	time.Sleep(time.Second)
	ended, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	wants(t, queues[0].Put(ended, 1), context.DeadlineExceeded)
	wants(t, queues[0].PutAll(ctx, 1, 2, 3, 4, 5, 6), zk.ErrBadArguments)
	total := (producers/6)*each*4 + (producers-producers/6)*each
	for i := range total {
		q := queues[i%3]
		if i%7 != 0 {
			_, err := q.Take(ctx)
			must(t, err)
			continue
		}
		m, err := q.Receive(ctx)
		must(t, err)
		if i%2 == 0 { // a delay makes it a new entry, in the same transaction
			must(t, m.Nack(ctx, time.Millisecond))
			time.Sleep(2 * time.Millisecond)
			m, err = q.Receive(ctx)
			must(t, err)
		}
		must(t, m.Ack(ctx))
	}
	all(t, "put", producers, put)
	end()
	if most != limit {
		t.Errorf("at most %d entries, want the limit of %d reached", most, limit)
	}
	empty(t, ctx, queues[1])
	ops, err := queues[0].PutOps(1, 2, 3, 4, 5)
	must(t, err)
	s := session(t, ctx, c.Member(2))
	_, err = s.Txn(ctx, ops...)
	must(t, err)
	_, err = s.Txn(ctx, ops...)
	wants(t, err, zk.ErrGuard) // Q-S5
}

type unencodable struct{}

func (unencodable) Encode(v int) ([]byte, error) {
	if v < 0 {
		return nil, errors.New("negative")
	}
	return fmt.Append(nil, v), nil
}

func (unencodable) Decode([]byte) (int, error) { return 0, errors.New("no") }

// An undecodable entry is reported once by each Queue, then skipped and kept.
func TestQueueDecodeError(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := newQueue(s)
		must(t, q.Put(ctx, 1))
		z, err := s.Create(ctx, "/q/entries/entry-100-", []byte("{"), zk.Sequential)
		must(t, err)
		must(t, q.Put(ctx, 2))
		some, cancel := context.WithCancel(ctx)
		defer cancel()
		var got []int
		bad := 0
		for m, err := range q.Messages(some) {
			decode, ok := errors.AsType[*recipes.DecodeError](err)
			switch {
			case ok: // Q-S7
				bad++
				if decode.Path != z.Path || decode.Zxid != z.Stat.Mzxid || decode.Unwrap() == nil || m != nil {
					t.Errorf("error %+v, want one of %s at %v with a cause, and no message", decode, z.Path, z.Stat.Mzxid)
				}
			case err != nil:
				wants(t, err, context.Canceled)
			default:
				got = append(got, m.Value)
				must(t, m.Ack(ctx))
				if m.Value == 2 {
					cancel()
				}
			}
		}
		same(t, "the stream continues", got, 1, 2)
		if bad != 1 {
			t.Errorf("%d reports, want 1", bad)
		}
		same(t, "what is kept", []int{len(names(t, ctx, s, "/q/entries")), len(names(t, ctx, s, "/q/taken"))}, 1, 0) // Q-S7
		empty(t, ctx, q)
		_, _, err = newQueue(s).TryTake(ctx)
		if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
			t.Errorf("another consumer is told %v, want a DecodeError", err)
		}
		_, _, err = newQueue(s).Peek(ctx)
		if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
			t.Errorf("another consumer is told %v, want a DecodeError", err)
		}
		_, err = s.Set(ctx, z.Path, []byte("3"), zk.AnyVersion) // somebody corrects it
		must(t, err)
		same(t, "it was mended", take(t, ctx, q, 1), 3)
	})
}

// kazoo's LockingQueue and ours share one path; what is no entry is skipped.
func TestQueueSharesPathWithKazoo(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, kazoo := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		put := func(name, data string) {
			t.Helper()
			_, err := kazoo.Create(ctx, "/q/entries/"+name, []byte(data), zk.Parents)
			must(t, err)
		}
		for _, name := range []string{"queue-0000000000", "entry-", "entry-x", "entry-100-", "entry-50-0000000000", "entry-0100-0000000000", "entry-100-==-0000000000", "entry-100-@5-0000000000",
			"entry-100-=", "entry-100-@", "entry-200-xxxxxxxxxx", "lock", "ENTRY-100-0000000000"} {
			put(name, "foreign")
		}
		put("entry-100-0000000010", "1") // as kazoo writes them
		put("entry-100-0000000011", "2")
		put("entry-050-0000000012", "0")
		q := newQueue(s)
		same(t, "kazoo's entries", take(t, ctx, q, 2), 0, 1)
		// Its consumers use the same claim znodes, so we exclude each other.
		_, err := kazoo.Create(ctx, "/q/taken/entry-100-0000000011", []byte("kazoo"), zk.Ephemeral|zk.Parents)
		must(t, err)
		empty(t, ctx, q)
		ch := receiving(ctx, q)
		still(t, "kazoo has it", ch)
		must(t, kazoo.Close())
		m := received(t, ch, 2)
		_, err = s.Create(ctx, "/q/taken/entry-100-0000000011", nil, zk.Ephemeral)
		wants(t, err, zk.ErrNodeExists)
		must(t, m.Ack(ctx))
		if n := len(names(t, ctx, s, "/q/entries")); n != 13 {
			t.Errorf("%d foreign children, want 13", n)
		}
	})
}

func TestQueueEvents(t *testing.T) {
	type scene struct {
		*testing.T
		ctx    context.Context
		c      *zktest.Cluster
		f      int         // a follower, where the consumer is
		s, far *zk.Session // the consumer's, and that of another on a member that stays
		q, alt *intQueue

		entries, claims string // directories
	}
	// away cuts the consumer's member off until it needs a snapshot to come back.
	away := func(t *scene, meanwhile func()) {
		leaveBehind(t.T, t.ctx, t.c, t.f, t.far, meanwhile)
		healCluster(t.c)
	}
	lost := func(t *scene, m *recipes.Message[int], cause ...error) {
		t.Helper()
		soon(t.T, "lost", m.Lost())
		wants(t.T, m.Ack(t.ctx), append(cause, recipes.ErrLost)...)
	}
	for name, run := range map[string]func(t *scene){
		"session expires, waiting": func(t *scene) {
			done := started(5, func(i int) error {
				_, err := t.q.Receive(t.ctx)
				if i > 2 {
					_, err = t.q.Take(t.ctx)
				}
				return err
			})
			must(t.T, t.c.Expire(t.ctx, t.s))
			for range 5 {
				wants(t.T, soon(t.T, "expired", done), zk.ErrSessionExpired)
			}
		},
		"session expires, claimed": func(t *scene) {
			must(t.T, t.alt.Put(t.ctx, 1))
			must(t.T, t.s.Sync(t.ctx))
			m := receive(t.T, t.ctx, t.q, 1)
			ch := receiving(t.ctx, t.alt)
			must(t.T, t.c.Expire(t.ctx, t.s))
			again := received(t.T, ch, 1) // Q-L1, Q-S3
			if again.Deliveries() == 1 {
				t.Error("Redelivered is false for a job that was claimed before, want true")
			}
			must(t.T, again.Ack(t.ctx))
			lost(t, m) // Q-S1
		},
		"suspended, claimed": func(t *scene) {
			must(t.T, t.alt.Put(t.ctx, 1))
			must(t.T, t.s.Sync(t.ctx))
			m := receive(t.T, t.ctx, t.q, 1)
			isolateMember(t.c, t.f)
			lost(t, m, zk.ErrSuspended) // Q-S1
			empty(t.T, t.ctx, t.alt)    // the claim stands until the session is over, or back
			healCluster(t.c)
			must(t.T, receive(t.T, t.ctx, t.alt, 1).Ack(t.ctx))
		},
		"suspended, waiting": func(t *scene) {
			ch := receiving(t.ctx, t.q)
			isolateMember(t.c, t.f)
			time.Sleep(t.s.Timeout() * 95 / 100)
			must(t.T, t.alt.Put(t.ctx, 1))
			healCluster(t.c)
			must(t.T, received(t.T, ch, 1).Ack(t.ctx))
		},
		"leader changes": func(t *scene) {
			must(t.T, t.alt.PutAll(t.ctx, 1, 2))
			must(t.T, t.s.Sync(t.ctx))
			m := receive(t.T, t.ctx, t.q, 1)
			must(t.T, receive(t.T, t.ctx, t.q, 2).Ack(t.ctx))
			ch := receiving(t.ctx, t.q)
			crashLeader(t.T, t.ctx, t.c)
			if !m.Valid() {
				t.Errorf("got %v, want a valid claim", m.Err())
			}
			must(t.T, t.alt.Put(t.ctx, 3))
			must(t.T, received(t.T, ch, 3).Ack(t.ctx)) // Q-L2
			must(t.T, m.Ack(t.ctx))
		},
		"ctx is canceled, waiting": func(t *scene) {
			why := errors.New("why")
			some, cancel := context.WithCancelCause(t.ctx)
			done := started(40, func(i int) error {
				_, err := t.q.Receive(some)
				if i%2 == 0 {
					_, err = t.q.Take(some)
				}
				return err
			})
			cancel(why)
			for range 40 {
				wants(t.T, soon(t.T, "ended", done), context.Canceled, why)
			}
			synctest.Wait()
			if n := t.c.Member(t.f).Stats().Watches; n != 0 {
				t.Errorf("%d watches, want none", n)
			}
		},
		"ctx is canceled, claiming": func(t *scene) {
			must(t.T, t.alt.Put(t.ctx, 1))
			must(t.T, t.s.Sync(t.ctx))
			if t.q.Layout == recipes.Curator {
				t.q.Codec = hookedCodec{onDecode: func() { isolateMember(t.c, t.f) }}
			} else {
				isolateMember(t.c, t.f)
			}
			some, cancel := context.WithTimeout(t.ctx, time.Second)
			defer cancel()
			_, err := t.q.Receive(some)
			wants(t.T, err, context.DeadlineExceeded)
			healCluster(t.c)
			must(t.T, receive(t.T, t.ctx, t.alt, 1).Ack(t.ctx))
		},
		"ctx is canceled, taking": func(t *scene) {
			must(t.T, t.alt.Put(t.ctx, 1))
			must(t.T, t.s.Sync(t.ctx))
			t.q.Codec = hookedCodec{onDecode: func() { isolateMember(t.c, t.f) }}
			some, cancel := context.WithTimeout(t.ctx, time.Second)
			defer cancel()
			_, err := t.q.Take(some)
			wants(t.T, err, context.DeadlineExceeded)
			if !zk.MaybeApplied(err) {
				t.Errorf("got %v, want an error that says it may be gone", err)
			}
			healCluster(t.c)
			must(t.T, t.q.Put(t.ctx, 2))                             // comes after it
			same(t.T, "at most once", take(t.T, t.ctx, t.alt, 1), 2) // Q-S3
		},
		"process dies": func(t *scene) {
			must(t.T, t.alt.PutAll(t.ctx, 1, 2))
			must(t.T, t.s.Sync(t.ctx))
			receive(t.T, t.ctx, t.q, 1)
			must(t.T, crashMember(t.c, t.f))
			began := time.Now()
			must(t.T, receive(t.T, t.ctx, t.alt, 2).Ack(t.ctx))
			must(t.T, receive(t.T, t.ctx, t.alt, 1).Ack(t.ctx)) // Q-S2, Q-L1
			if took := time.Since(began); took > t.s.Timeout()*3/2 {
				t.Errorf("redelivered after %v, want at most %v", took, t.s.Timeout()*3/2)
			}
		},
		"operator deletes the entry": func(t *scene) {
			must(t.T, t.q.Put(t.ctx, 1))
			m := receive(t.T, t.ctx, t.q, 1)
			must(t.T, t.s.Delete(t.ctx, t.entries+"/"+names(t.T, t.ctx, t.far, t.entries)[0], zk.AnyVersion))
			wants(t.T, m.Ack(t.ctx), recipes.ErrBroken)
			eventually(t.T, "the claim stays", func() bool { return len(names(t.T, t.ctx, t.far, t.claims)) == 0 })
		},
		"operator deletes the claim": func(t *scene) {
			must(t.T, t.q.Put(t.ctx, 1))
			m := receive(t.T, t.ctx, t.q, 1)
			must(t.T, t.s.Delete(t.ctx, m.Path(), zk.AnyVersion))
			lost(t, m, zk.ErrNoNode) // Q-S1
			must(t.T, receive(t.T, t.ctx, t.alt, 1).Ack(t.ctx))
		},
		"operator deletes the claim, another has it": func(t *scene) {
			must(t.T, t.alt.Put(t.ctx, 1))
			must(t.T, t.s.Sync(t.ctx))
			m := receive(t.T, t.ctx, t.q, 1)
			isolateMember(t.c, t.f)
			must(t.T, t.far.Delete(t.ctx, m.Path(), zk.AnyVersion))
			other := receive(t.T, t.ctx, t.alt, 1)
			late := started(1, func(int) error { return m.Ack(t.ctx) })
			healCluster(t.c)
			wants(t.T, soon(t.T, "refused", late), recipes.ErrLost, zk.ErrNoNode) // Q-S1
			must(t.T, other.Ack(t.ctx))
		},
		"a snapshot is installed, waiting": func(t *scene) {
			ch := receiving(t.ctx, t.q)
			away(t, func() { must(t.T, t.alt.PutAll(t.ctx, 1, 2)) })
			must(t.T, received(t.T, ch, 1).Ack(t.ctx)) // Q-L2
			must(t.T, receive(t.T, t.ctx, t.q, 2).Ack(t.ctx))
		},
		"a snapshot is installed, claimed": func(t *scene) {
			must(t.T, t.alt.PutAll(t.ctx, 1, 2))
			must(t.T, t.s.Sync(t.ctx))
			m, gone := receive(t.T, t.ctx, t.q, 1), receive(t.T, t.ctx, t.q, 2)
			away(t, func() { must(t.T, t.far.Delete(t.ctx, gone.Path(), zk.AnyVersion)) })
			lost(t, gone, zk.ErrNoNode)
			if !m.Valid() {
				t.Errorf("got %v, want a valid claim", m.Err())
			}
			must(t.T, m.Ack(t.ctx))
			must(t.T, receive(t.T, t.ctx, t.q, 2).Ack(t.ctx)) // Q-S2
		},
		"operator deletes everything": func(t *scene) {
			ch := receiving(t.ctx, t.q)
			must(t.T, t.alt.Put(t.ctx, 1))
			m := received(t.T, ch, 1)
			ch = receiving(t.ctx, t.q)
			must(t.T, t.far.DeleteTree(t.ctx, "/q"))
			if t.claims == "/q-locks" {
				must(t.T, t.far.DeleteTree(t.ctx, t.claims))
			}
			lost(t, m, zk.ErrNoNode)
			must(t.T, t.alt.Put(t.ctx, 2))
			must(t.T, received(t.T, ch, 2).Ack(t.ctx))
		},
	} {
		for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
			t.Run(fmt.Sprint(name, ", ", layout), func(t *testing.T) {
				testsize.LongUnless(t, layout == recipes.Kazoo)
				bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					l := leader(t, ctx, c)
					s := &scene{T: t, ctx: ctx, c: c, f: (l + 1) % 3, entries: "/q", claims: "/q-locks"}
					if layout == recipes.Kazoo {
						s.entries, s.claims = "/q/entries", "/q/taken"
					}
					s.s, s.far = session(t, ctx, c.Member(s.f)), session(t, ctx, c.Member((l+2)%3))
					_, err := s.far.Create(ctx, "/else", nil, zk.Persistent)
					must(t, err)
					s.q, s.alt = newQueue(s.s), newQueue(s.far)
					s.q.Layout, s.alt.Layout = layout, layout
					run(s)
					if s.far.Err() == nil {
						empty(t, ctx, s.alt)
						eventually(t, "a claim is left", func() bool { return len(names(t, ctx, s.far, s.claims)) == 0 })
					}
				})
			})
		}
	}
}

// Consumers on all members acknowledge each job once, while leaders die,
// members are partitioned, replies are lost and sessions expire.
func TestQueueFaults(t *testing.T) {
	for seed := range uint64(3) {
		for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.CuratorDelay} {
			t.Run(fmt.Sprint("seed ", seed, ", ", layout), func(t *testing.T) {
				testsize.LongUnless(t, seed == 0 && layout == recipes.Kazoo)
				bubble(t, 3, zktest.Config{Seed: seed, Base: zk.Config{SessionTimeout: 2 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					queueFaults(t, ctx, c, layout)
				})
			})
		}
	}
}

func queueFaults(t *testing.T, ctx context.Context, c *zktest.Cluster, layout recipes.Layout) {
	const producers, each, consumers = 6, 40, 9
	var mu sync.Mutex
	sure, unsure, acked, told := map[int]int{}, map[int]int{}, map[int]int{}, map[int]int{}
	count := func(m map[int]int, v int) {
		mu.Lock()
		defer mu.Unlock()
		m[v]++
	}
	end, stop := context.WithCancel(ctx)
	var queues [3]struct {
		mu sync.Mutex
		m  *zk.Member
		q  *intQueue
	}
	queue := func(i int) *intQueue { // one for all on a member, as is advised
		h := &queues[i]
		h.mu.Lock()
		defer h.mu.Unlock()
		if m := c.Member(i); h.m != m {
			h.m, h.q = m, newQueue(source(ctx, m))
			h.q.Layout = layout
		}
		return h.q
	}
	var makers, crowd sync.WaitGroup
	for p := range producers {
		makers.Go(func() {
			for i := range each {
				v := p*each + i
				for {
					err := queue(p%3).Put(ctx, v)
					switch {
					case err == nil:
						count(sure, v)
					case zk.MaybeApplied(err):
						count(unsure, v)
					default:
						time.Sleep(50 * time.Millisecond)
						continue
					}
					break
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	for w := range consumers {
		crowd.Go(func() {
			for end.Err() == nil {
				for m, err := range queue(w % 3).Messages(end) {
					if err != nil {
						break
					}
					time.Sleep(20 * time.Millisecond)
					if w%4 == 3 && m.Value%5 == 0 && m.Deliveries() == 1 {
						m.Nack(end, time.Duration(m.Value%2)*time.Second)
						continue
					}
					switch err := m.Ack(ctx); {
					case err == nil:
						count(acked, m.Value)
					case zk.MaybeApplied(err):
						count(told, m.Value)
					}
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	for round := range 6 {
		time.Sleep(300 * time.Millisecond)
		switch l := leader(t, ctx, c); round % 4 {
		case 0:
			must(t, crashMember(c, l))
			time.Sleep(3 * time.Second)
			must(t, c.Restart(ctx, l))
		case 1:
			isolateMember(c, (l+1)%3)
			time.Sleep(5 * time.Second)
		case 2:
			for i := range 20 {
				c.DropForwards((l+1)%3, 1+i%2)
				time.Sleep(30 * time.Millisecond)
			}
		case 3:
			s, err := source(ctx, c.Member((l+2)%3)).Session(ctx)
			must(t, err)
			must(t, c.Member(l).KillSession(ctx, s.ID()))
		}
		healCluster(c)
	}
	makers.Wait()
	q := newQueue(source(ctx, c.Member(leader(t, ctx, c))))
	q.Layout = layout
	eventually(t, "some are left", func() bool {
		n, err := q.Len(ctx)
		must(t, err)
		return n == 0
	})
	stop()
	crowd.Wait()
	for v := range producers * each {
		switch n := acked[v]; {
		case n > 1: // Q-S1
			t.Errorf("item %d was acknowledged %d times, want at most once", v, n)
		case n+told[v] == 0 && sure[v] > 0: // Q-S2
			t.Errorf("item %d is lost", v)
		case n > 0 && sure[v]+unsure[v] == 0:
			t.Errorf("item %d was never put", v)
		}
	}
	claims := map[recipes.Layout]string{recipes.Kazoo: "/q/taken", recipes.CuratorDelay: "/q-locks"}[layout]
	eventually(t, "claims are left", func() bool { return len(names(t, ctx, session(t, ctx, c.Member(0)), claims)) == 0 })
	must(t, c.Quiesce(ctx))
	t.Logf("put %d and perhaps %d, acknowledged %d and perhaps %d", len(sure), len(unsure), len(acked), len(told))
}

// A put is one write, a receive with its acknowledgement two, a take one; none
// asks the leader.
func TestQueueCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const n = 50
		m := c.Member(follower(t, ctx, c))
		q := newQueue(session(t, ctx, m))
		must(t, q.Put(ctx, 0))
		take(t, ctx, q, 1)
		for _, step := range []struct {
			what          string
			writes, reads int64 // for each
			do            func()
		}{
			{"put", 1, 0, func() { must(t, q.Put(ctx, 1)) }},
			{"receive and ack", 2, 12, func() { m, err := q.Receive(ctx); must(t, err); must(t, m.Ack(ctx)) }},
			{"put", 1, 0, func() { must(t, q.Put(ctx, 1)) }},
			{"take", 1, 8, func() { _, err := q.Take(ctx); must(t, err) }},
			{"put with an id", 1, 0, func() { must(t, q.PutID(ctx, 1, "id")) }},
			{"peek", 0, 10, func() { _, _, err := q.Peek(ctx); must(t, err) }},
			{"take", 1, 10, func() { _, err := q.Take(ctx); must(t, err) }},
		} {
			before := m.Stats()
			for range n {
				step.do()
			}
			after, syncs := m.Stats(), map[string]int64{"take": n}[step.what]
			if w, lin, r := after.Writes-before.Writes, after.LinearReads-before.LinearReads, after.Reads-before.Reads; w != n*step.writes || lin != syncs || r > n*step.reads {
				t.Errorf("%d times %s: %d writes, %d linearizable reads, %d reads, want %d, %d and at most %d", n, step.what, w, lin, r, n*step.writes, syncs, n*step.reads)
			}
		}
	})
}

// One put wakes one of a member's idle consumers.
func TestQueueWakesOne(t *testing.T) {
	reads := func(consumers int) (reads, watches int64) {
		quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			m := c.Member(0)
			q := newQueue(session(t, ctx, m))
			some, cancel := context.WithCancel(ctx)
			var got []*recipes.Message[int]
			done := started(consumers, func(int) error {
				m, err := q.Receive(some)
				if err == nil {
					got = append(got, m)
				}
				return err
			})
			before := m.Stats()
			must(t, newQueue(session(t, ctx, m)).Put(ctx, 1))
			all(t, "received", 1, done)
			synctest.Wait()
			reads, watches = m.Stats().Reads-before.Reads, m.Stats().Watches
			must(t, got[0].Ack(ctx))
			cancel()
			for range consumers - 1 {
				wants(t, soon(t, "ended", done), context.Canceled)
			}
		})
		return reads, watches
	}
	few, _ := reads(2)
	many, watches := reads(200)
	for try := 0; many > few+5 && try < 5; try++ { // on a client the scheduler may add one more scan
		many, watches = reads(200)
	}
	if many > few+5 || many > 30 || watches > 3 {
		t.Errorf("%d reads with 200 consumers, %d with 2; %d watches, want at most 5 reads more, 30 in all, and 3 watches", many, few, watches)
	}
}

// The cost of dequeuing does not depend on the backlog.
//
// Bug to avoid: a queue collapses under its backlog
// (Netflix/curator #76, #173).
func TestQueueBacklog(t *testing.T) {
	backlog := size(1_000_000, testsize.Pick(20_000, 100_000))
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		q := newQueue(s)
		items := make([]int, 1000)
		grow := func(n int) {
			for range n / len(items) {
				must(t, q.PutAll(ctx, items...))
			}
			must(t, m.Compact(ctx))
		}
		steps := map[string]func(){
			"take":            func() { _, err := q.Take(ctx); must(t, err) },
			"receive and ack": func() { m, err := q.Receive(ctx); must(t, err); must(t, m.Ack(ctx)) },
			"peek":            func() { _, _, err := q.Peek(ctx); must(t, err) },
		}
		cost := func(fn func()) (reads, scanned int64, allocs uint64) {
			const times = 100
			var before, after runtime.MemStats
			fn()
			was := m.Stats()
			runtime.ReadMemStats(&before)
			for range times {
				fn()
			}
			runtime.ReadMemStats(&after)
			st := m.Stats()
			return (st.Reads - was.Reads) / times, (st.Scanned - was.Scanned) / times, (after.Mallocs - before.Mallocs) / times
		}
		type price struct {
			reads, scanned int64
			allocs         uint64
		}
		small := map[string]price{}
		grow(1000)
		for what, fn := range steps {
			r, s, a := cost(fn)
			small[what] = price{r, s, a}
		}
		grow(backlog)
		for what, fn := range steps {
			r, s, a := cost(fn)
			if was := small[what]; r != was.reads || r > 12 || s > was.scanned || float64(a) > 1.5*float64(was.allocs)+50 { // Q-L3
				t.Errorf("%s: %d reads of %d entries and %d allocations with %d entries, %d, %d and %d with a thousand, want the same reads (at most 12), no more entries and about as many allocations", what, r, s, a, backlog, was.reads, was.scanned, was.allocs)
			}
		}
	})
}

// Putting and taking leaves nothing in memory.
//
// Bug to avoid: memory grows (kazoo #175).
func TestQueueLeaksNoMemory(t *testing.T) {
	testsize.LongOnly(t, "it takes thousands of jobs, and the race detector needs memory of its own")
	quietBubble(t, 1, zktest.Config{Base: zk.Config{FeedBytes: 64 << 10}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		q := newQueue(session(t, ctx, m))
		cycles := func(n int) uint64 {
			for i := range n {
				if i%5000 == 0 { // no time passes here, which compacts the log elsewhere
					must(t, m.Compact(ctx))
				}
				must(t, q.Put(ctx, i))
				if i%2 == 0 {
					_, err := q.Take(ctx)
					must(t, err)
					continue
				}
				m, err := q.Receive(ctx)
				must(t, err)
				must(t, m.Ack(ctx))
			}
			must(t, m.Compact(ctx))
			if movesClients(t) {
				time.Sleep(time.Minute) // until then the timers of old connections keep them alive
			}
			var st runtime.MemStats
			runtime.GC()
			runtime.GC()
			runtime.ReadMemStats(&st)
			return st.HeapAlloc
		}
		before := cycles(6000) // its pools and buffers have their size then
		n := size(1_000_000, 5000)
		after := cycles(n)
		if grown := int64(after) - int64(before); grown > int64(size(1<<20, 256<<10)) { // Q-L4
			t.Errorf("the heap grew by %d bytes in %d cycles, want at most %d", grown, n, size(1<<20, 256<<10))
		}
		st := m.Stats()
		if st.Watches != 0 || st.Ephemerals != 0 {
			t.Errorf("%d watches, %d ephemerals, want none", st.Watches, st.Ephemerals)
		}
		residue(t, ctx, c, "/q")
	})
}

func TestQueueBadArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		wants(t, newQueue(nil).Put(ctx, 1), zk.ErrBadArguments)
		_, err := recipes.NewQueue[int](source(ctx, c.Member(0)), "q").Receive(ctx)
		wants(t, err, zk.ErrBadArguments)
		_, err = newQueue(source(ctx, c.Member(0))).Take(nil)
		wants(t, err, zk.ErrBadArguments)
		err = recipes.NewQueue[float64](source(ctx, c.Member(0)), "/q").Put(ctx, math.NaN())
		if err == nil {
			t.Error("NaN was enqueued, want an encoding error")
		}
		if n, err := newQueue(source(ctx, c.Member(0))).Len(ctx); n != 0 || err != nil {
			t.Errorf("got %d, %v, want 0", n, err)
		}
	})
}

// Raw stores bytes as they are.
func TestRawCodecStoresBytesUnchanged(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := &recipes.Queue[[]byte]{Session: source(ctx, c.Member(0)), Path: "/app/raw", Codec: recipes.Raw{}}
		must(t, q.Put(ctx, []byte("\x00\xff")))
		z := dataOf(t, ctx, c.Member(0), below(t, ctx, c.Member(0), "/app/raw/entries")[0])
		got, err := q.Take(ctx)
		if z.Data != "\x00\xff" || string(got) != z.Data || err != nil {
			t.Errorf("%q, stored as %q, %v, want %q for both", got, z.Data, err, "\x00\xff")
		}
	})
}

func TestRemoveNamesCancelForAJobWithAnID(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		_, err := jobs.Enqueue(ctx, "x", recipes.EnqueueOptions{ID: "a/1"})
		must(t, err)
		if n, err := jobs.Remove(ctx, "a/1"); n != 0 || !errors.Is(err, zk.ErrBadArguments) || !strings.Contains(err.Error(), "Cancel") {
			t.Errorf("got %d, %v, want ErrBadArguments that names Cancel", n, err)
		}
		must(t, jobs.PutID(ctx, "y", "a/1"))
		if n, err := jobs.Remove(ctx, "a/1"); n != 1 || err != nil {
			t.Errorf("beside a job of PutID: got %d, %v, want 1", n, err)
		}

		s, records := sc.s[0], "/app/jobs/ids"
		names, _, err := s.Children(ctx, records)
		must(t, err)
		_, err = s.SetACL(ctx, records+"/"+names[0], []zk.ACL{{Perm: zk.PermWrite, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		if n, err := jobs.Remove(ctx, "a/1"); n != 0 || err != nil {
			t.Errorf("if the lookup is refused: got %d, %v, want 0 and no error", n, err)
		}
	})
}

func TestRemoveOfEmptyIDDeletesNothing(t *testing.T) {
	onScene(t, 1, func(t *testing.T, ctx context.Context, sc *scene) {
		q := recipes.NewQueue[int](sc.s[0], "/jobs")
		_, err := q.Enqueue(ctx, 1, recipes.EnqueueOptions{Delay: time.Hour})
		must(t, err)
		if n, err := q.Remove(ctx, ""); n != 0 || err != nil {
			t.Errorf("%d were removed, %v; want none", n, err)
		}
	})
}

func putAt[T any](ctx context.Context, q *recipes.Queue[T], item T, at time.Time) error {
	return putAfter(ctx, q, item, time.Until(at))
}

func TestRemoveFindsAJobThatItsMemberLacks(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		behind := follower(t, ctx, c)
		far := recipes.NewQueue[string](session(t, ctx, c.Member(behind)), "/q")
		near := recipes.NewQueue[string](session(t, ctx, c.Member(leader(t, ctx, c))), "/q")
		c.Isolate(behind)
		must(t, near.PutID(ctx, "x", "a"))
		time.AfterFunc(100*time.Millisecond, c.Heal)
		counts(t, 1)(far.Remove(ctx, "a"))
	})
}
