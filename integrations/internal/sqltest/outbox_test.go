// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

func TestOnlyCommittedJobsAreEnqueued(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		tx := s.begin()
		s.add(tx, s.queue("/q"), options{}, "rolled back")
		time.Sleep(time.Second)
		must(s.t, tx.Rollback())
		s.commit("/q", options{}, "a", "", "b")
		s.commit("/other", options{}, "c")
		if b := s.settle(0); b.Age != 0 {
			s.t.Errorf("an empty outbox has the age %v, want 0", b.Age)
		}
		s.wantQueued("/q", "a", "", "b")
		s.wantQueued("/other", "c")
	})
}

// SQLite has one writer at a time, so its transactions cannot overlap.
func TestLateCommitIsNeitherLostNorOvertaken(t *testing.T) {
	onPostgres(t, func(s *service) {
		key := options{OrderKey: "k"}
		late := s.begin()
		s.add(late, s.queue("/q"), key, "late 1")
		others := numbered("", 600)
		s.commit("/others", options{}, others...)
		s.add(late, s.queue("/q"), key, "late 2")
		var deletes atomic.Int64
		s.relay(s.Member(0), func(_ context.Context, query string, after bool) error {
			if after && strings.HasPrefix(query, "DELETE") && deletes.Add(1) == 1 { // in the middle of the backlog
				must(s.t, late.Commit())
				s.commit("/q", key, "next")
			}
			return nil
		})
		s.settle(0)
		s.wantQueued("/q", "late 1", "late 2", "next")
		s.wantQueued("/others", others...)
	})
}

func TestOptionsReachTheWorker(t *testing.T) {
	const odd = "a\x00\xff'\"; --/=😀"
	type order struct{ Item string }
	onBoth(t, setup{}, func(s *service) {
		orders := recipes.NewQueue[order](s.s, "/it's")
		tx := s.begin()
		must(s.t, zksql.Enqueue(s.ctx, tx, s.outbox, orders, order{"plain"}, options{}))
		all := options{Key: odd, Window: time.Minute, ID: odd + "id", Keep: time.Hour, OrderKey: odd + "key", Priority: -5}
		must(s.t, zksql.Enqueue(s.ctx, tx, s.outbox, orders, order{"urgent"}, all))
		must(s.t, zksql.Enqueue(s.ctx, tx, s.outbox, s.queue("/raw"), nil, options{}))
		s.add(tx, s.queue("/raw"), options{}, odd)
		must(s.t, tx.Commit())
		s.relay(s.client("relay"), nil)
		s.settle(0)
		s.wantQueued("/raw", "", odd)

		job, err := orders.Receive(s.ctx)
		must(s.t, err)
		if job.Value.Item != "urgent" || job.ID() != all.ID || job.OrderKey() != all.OrderKey {
			s.t.Errorf("got %v with the id %q and the order key %q, want urgent with %+v", job.Value, job.ID(), job.OrderKey(), all)
		}
		must(s.t, job.Ack(s.ctx))
		if kept, err := orders.Job(s.ctx, all.ID); err != nil || kept.Status != recipes.JobDone {
			s.t.Errorf("the outcome is %+v, %v, want done", kept, err)
		}
		for _, want := range []bool{false, true} {
			if added, err := orders.Enqueue(s.ctx, order{}, options{Key: odd}); err != nil || added != want {
				s.t.Errorf("the same key was added: %v, %v, want %v", added, err, want)
			}
			must(s.t, s.Advance(s.ctx, 2*all.Window))
		}
	})
}

func TestCuratorLayoutsAreKept(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		for _, layout := range []recipes.Layout{recipes.Curator, recipes.CuratorDelay} {
			q := s.queue(fmt.Sprint("/", layout))
			q.Layout = layout
			tx := s.begin()
			s.add(tx, q, options{Key: "k"}, "job")
			must(s.t, tx.Commit())
			s.settle(0)
			if job, found, err := q.Peek(s.ctx); err != nil || !found || string(job) != "job" {
				s.t.Errorf("%v: got %q, %v, want job", layout, job, err)
			}
			s.wantTaken(q, "job")
		}
		s.stops[0]()
		time.Sleep(5 * time.Minute) // An empty container would go.
		if _, found, err := s.s.Exists(s.ctx, fmt.Sprint("/", recipes.Curator)); !found {
			s.t.Errorf("the directory is gone (%v), want it to stay for Curator's programs", err)
		}
	})
}

func TestKindsShareAKeyButNotAnID(t *testing.T) {
	const receipt, ship = `{"kind":"receipt","args":17}`, `{"kind":"ship","args":17}`
	onBoth(t, setup{}, func(s *service) {
		s.commit("/keys", options{Key: "order"}, receipt, ship, receipt, ship)
		s.commit("/ids", options{ID: "order"}, receipt, ship, receipt)
		s.commit("/plain", options{Key: "order"}, `{"kind":"a","user":1}`, `{"kind":"b","user":1}`)
		s.relay(s.Member(0), nil)
		if b := s.settle(1); len(b.Refused) != 1 || !strings.Contains(b.Refused[0].Error, `"receipt" has the id`) {
			s.t.Errorf("got %+v, want a job that is held because of its id", b)
		}
		s.wantQueued("/keys", receipt, ship)
		s.wantQueued("/plain", `{"kind":"a","user":1}`)
		s.wantQueued("/ids", receipt)
		s.wantTaken(s.queue("/ids"), receipt)
		s.settle(0)
		s.wantQueued("/ids", ship)
	})
}

func TestKindsShareAKeyThatNamesOneOfThem(t *testing.T) {
	const order, ship = `{"kind":"order","args":17}`, `{"kind":"ship","args":17}`
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		for path, both := range map[string][]string{"/first": {order, ship}, "/last": {ship, order}} {
			for range 2 {
				s.commit(path, options{Key: "order-17"}, both...)
				s.settle(0)
			}
			s.wantQueued(path, both...)
		}
	})
}

func TestKindOfJobReachesItsHandler(t *testing.T) {
	type mail struct{ To string }
	onBoth(t, setup{}, func(s *service) {
		pool, sendMail := jobs.NewPool(s.s, "/jobs"), jobs.Kind[mail]{Name: "mail"}
		tx := s.begin()
		must(s.t, zksql.Enqueue(s.ctx, tx, s.outbox, pool.Queue, sendMail.Payload(mail{"ada"}), options{ID: "welcome"}))
		must(s.t, tx.Commit())
		s.relay(s.Member(0), nil)
		s.settle(0)
		once, stop := context.WithCancel(s.ctx)
		defer stop()
		var got string
		sendMail.Handle(pool, func(_ context.Context, job *jobs.Job[mail]) error {
			got = job.ID + " " + job.Args.To
			stop()
			return nil
		})
		if err := pool.Work(once, 1); got != "welcome ada" {
			s.t.Errorf("got %q, %v, want the job welcome for ada", got, err)
		}
	})
}

func TestDelayCountsFromTheInsert(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.commit("/overdue", options{Delay: time.Minute}, "job")
		s.commit("/past", options{Delay: time.Until(time.Time{})}, "job")
		s.commit("/q", options{Delay: 3 * time.Hour}, "job")
		s.exec("UPDATE outbox SET added_ms = added_ms - 7200000") // the database's clock is not simulated
		if b := s.backlog(); b.Jobs != 3 || b.Held != 0 || b.Age.Truncate(time.Minute) != 2*time.Hour {
			s.t.Errorf("the backlog is %+v, want 3 jobs that are two hours old", b)
		}
		s.relay(s.Member(0), nil)
		s.settle(0)
		wantDue := func(path string, want bool) {
			s.t.Helper()
			if _, due, err := s.queue(path).Peek(s.ctx); err != nil || due != want {
				s.t.Errorf("the job in %s is due: %v, %v, want %v", path, due, err, want)
			}
		}
		wantDue("/overdue", true)
		wantDue("/past", true)
		must(s.t, s.Advance(s.ctx, 55*time.Minute))
		wantDue("/q", false)
		must(s.t, s.Advance(s.ctx, 6*time.Minute))
		wantDue("/q", true)
	})
}

func TestDuplicatesAreDroppedAndBlockNothing(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		id := options{ID: "id", OrderKey: "k", Keep: time.Hour}
		s.commit("/q", id, "first", "same batch")
		s.commit("/q", options{Key: "id", OrderKey: "k"}, "keyed", "same batch")
		s.commit("/other", id, "other queue")
		s.relay(s.client("relay"), nil)
		s.settle(0)
		s.commit("/q", id, "later batch")
		s.commit("/q", options{OrderKey: "k"}, "last")
		s.settle(0)
		s.wantQueued("/q", "first", "keyed", "last")
		s.wantQueued("/other", "other queue")
		job, err := s.queue("/q").Receive(s.ctx)
		must(s.t, err)
		must(s.t, job.Ack(s.ctx))
		s.commit("/q", id, "after its end")
		s.settle(0)
		s.wantQueued("/q", "keyed", "last", "after its end")
		if n := s.logs.refused.Load() + s.logs.failed.Load(); n != 0 {
			s.t.Errorf("%d warnings, want none", n)
		}
	})
}

func TestLeftoversOfEarlierJobsDropNoJob(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		opt := options{Key: "k", Window: time.Minute, ID: "id"}
		s.relay(s.Member(0), nil)
		send := func(job string, want ...string) {
			s.t.Helper()
			s.commit("/q", opt, job)
			s.settle(0)
			s.wantQueued("/q", want...)
		}
		send("first", "first")
		must(s.t, s.Advance(s.ctx, 2*opt.Window)) // the key's znode stays
		send("id in use", "first")
		must(s.t, s.s.DeleteTree(s.ctx, "/q/entries")) // as kazoo would, which leaves the id's znode
		send("both free", "both free")
		must(s.t, s.s.DeleteTree(s.ctx, "/q/entries"))
		send("key in use")
	})
}

func TestRecordsOfJobsThatKazooHasEndedAreSwept(t *testing.T) {
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		s.relay(s.client("relay"), nil)
		for round := range 30 { // A sweep comes by chance.
			tx := s.begin()
			for _, id := range numbered(fmt.Sprint(round, "-"), 100) {
				s.add(tx, s.queue("/q"), options{ID: id}, id)
			}
			must(s.t, tx.Commit())
			s.settle(0)
			st, _, err := s.s.Exists(s.ctx, "/q/ids")
			must(s.t, err)
			if round > 0 && st.NumChildren == 100 {
				return
			}
			must(s.t, s.s.DeleteTree(s.ctx, "/q/entries"))
		}
		s.t.Error("the records of 3,000 jobs have stayed, want only those of the last 100")
	})
}

func TestLaggingRelayDropsNoJobWhoseIDIsFree(t *testing.T) {
	onBoth(t, setup{members: 3}, func(s *service) {
		leader, err := s.Leader(s.ctx)
		must(s.t, err)
		lagging := (leader + 1) % 3
		q := &recipes.Queue[[]byte]{Session: s.Member(leader), Path: "/q", Codec: recipes.Raw{}}
		s.relay(s.Member(lagging), nil)
		s.commit("/q", options{ID: "id"}, "first")
		s.settle(0)
		job, err := q.Receive(s.ctx)
		must(s.t, err)
		s.Network().Slow(s.Member(leader).ID(), s.Member(lagging).ID(), 200*time.Millisecond)
		must(s.t, job.Ack(s.ctx))
		s.commit("/q", options{ID: "id"}, "second")
		s.settle(0)
		s.wantQueued("/q", "second")
	})
}

func TestJobStartsWithin100Milliseconds(t *testing.T) {
	onBoth(t, setup{members: 3}, func(s *service) {
		s.relay(s.client("relay"), nil)
		s.awaitRelays(1)
		for i := range 10 {
			time.Sleep(time.Duration(107*i) * time.Millisecond)
			s.commit("/q", options{}, "job")
			committed := time.Now()
			_, err := s.queue("/q").Take(s.ctx)
			must(s.t, err)
			if took := time.Since(committed); took > 60*time.Millisecond {
				s.t.Errorf("job %d took %v without the time of disks and queries, want at most 60 ms", i, took)
			}
		}
	})
}

func TestIdleFleetOf50QueriesAsOftenAsOneOfThree(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		var queries atomic.Int64
		count := func(_ context.Context, query string, after bool) error {
			if after && strings.Contains(query, "outbox") {
				queries.Add(1)
			}
			return nil
		}
		var got []int64
		for i := range 50 {
			s.relay(s.client(fmt.Sprint("instance", i)), count)
			if i+1 == 3 || i+1 == 50 {
				s.awaitRelays(i + 1)
				time.Sleep(time.Second + time.Millisecond)
				queries.Store(0)
				time.Sleep(4 * time.Second)
				got = append(got, queries.Load())
			}
		}
		if got[0] == 0 || got[1] > got[0]+2 || got[0] > 4*28 { // a retry may fall on either side of the window
			s.t.Errorf("3 and 50 instances made %v queries in 4 s, want the same, and at most 28 a second", got)
		}
		jobs := numbered("", 20)
		for i, job := range jobs { // a rollout
			s.commit("/q", options{OrderKey: "k"}, job)
			time.Sleep(time.Duration(3*i) * time.Millisecond)
			s.stops[i]()
		}
		s.settle(0)
		s.wantQueued("/q", jobs...)
	})
}

func TestOldMarkerDeletesNoNewRow(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		for _, job := range []string{"old table", "new table"} {
			s.exec("DROP TABLE outbox; " + s.outbox.Schema())
			s.commit("/q", options{}, job)
			stop := s.relay(s.Member(0), nil)
			s.settle(0)
			stop()
		}
		s.wantQueued("/q", "old table", "new table")
	})
}

func TestLowLimitsOnlyShrinkBatches(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxTxnOps: 16, MaxValueSize: 200}}, func(s *service) {
		jobs := numbered("", 100)
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		s.relay(s.Member(0), nil)
		s.settle(0)
		s.wantQueued("/q", jobs...)
	})
}

func TestLargeJobsPassThroughAClient(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		jobs := append(numbered(strings.Repeat("x", 1<<20-1), testsize.Pick(2, 10)), "small")
		s.commit("/q", options{OrderKey: "k"}, jobs...)
		s.outbox.MaxValueSize = 4 << 20
		s.commit("/q", options{}, strings.Repeat("x", 2<<20))
		s.commit("/q", options{}, "last")
		s.relay(s.client("relay"), nil)
		s.settle(1)
		s.wantQueued("/q", append(jobs, "last")...)
	})
}

func TestEnqueueRefusesWhatTheQueueWould(t *testing.T) {
	long, year := strings.Repeat("x", 512), 366*24*time.Hour
	table := []options{
		{}, {Key: long}, {Key: long + "x"}, {ID: long}, {ID: long + "x"}, {OrderKey: long}, {OrderKey: long + "x"},
		{Window: time.Hour}, {Keep: time.Hour}, {Delay: 1},
		{Priority: -101}, {Priority: -100}, {Priority: 899}, {Priority: 900},
	}
	for _, d := range []time.Duration{-1, time.Millisecond - 1, time.Millisecond, year, year + 1} {
		table = append(table, options{Key: "k", Window: d}, options{ID: "id", Keep: d})
	}
	onBoth(t, setup{}, func(s *service) {
		tx := s.begin()
		defer tx.Rollback()
		compare := func(q *recipes.Queue[[]byte], job []byte, opt options) {
			_, want := q.Enqueue(s.ctx, job, opt)
			if got := zksql.Enqueue(s.ctx, tx, s.outbox, q, job, opt); zk.CodeOf(got) != zk.CodeOf(want) {
				s.t.Errorf("%q in layout %v with %+v: %v, want %v", q.Path, q.Layout, opt, got, want)
			}
		}
		for layout := range recipes.Layout(6) {
			for _, opt := range table {
				q := s.queue(fmt.Sprint("/q", int(layout)))
				q.Layout = layout
				compare(q, nil, opt)
			}
		}
		for _, layout := range []recipes.Layout{recipes.Curator, recipes.CuratorDelay} {
			q := s.queue(fmt.Sprint("/large", int(layout)))
			q.Layout = layout
			compare(q, make([]byte, 1<<20-10), options{})
			compare(q, make([]byte, 1<<20-9), options{})
		}
		for _, path := range []string{"", "q", "/q/", "/a\x00", "/\xff"} {
			compare(s.queue(path), nil, options{})
		}
		compare(&recipes.Queue[[]byte]{Session: s.s, Path: "/q", MaxItems: -1}, nil, options{})
		compare(s.queue("/q"), make([]byte, 1<<20+1), options{})
		if err := zksql.Enqueue(s.ctx, tx, s.outbox, recipes.NewQueue[any](nil, "/q"), any(s.close), options{}); err == nil {
			s.t.Error("a function was encoded, want the codec's error")
		}
		must(s.t, tx.Commit())
	})
}

func TestBadArgumentsAreRefused(t *testing.T) {
	for _, name := range []string{"", "1a", "A", `a"b`, "a b", "a;DROP TABLE a", "a\n", "a.b.c", ".a", "ä", strings.Repeat("a", 51)} {
		_, err := zksql.NewOutbox(zksql.PostgreSQL, name)
		wantErr(t, "an outbox named "+name, err, zk.ErrBadArguments)
		_, err = zksql.NewFence(zksql.SQLite, name)
		wantErr(t, "a fence named "+name, err, zk.ErrBadArguments)
	}
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		tx, q, m := s.begin(), s.queue("/q"), s.Member(0)
		defer tx.Rollback()
		for what, err := range map[string]error{
			"no dialect":       second(zksql.NewOutbox(0, "a")),
			"SQLite's schema":  second(zksql.NewOutbox(zksql.SQLite, "a.b")),
			"nil context":      zksql.Enqueue(nil, tx, s.outbox, q, nil, options{}),
			"nil Tx":           zksql.Enqueue(s.ctx, nil, s.outbox, q, nil, options{}),
			"nil *sql.Tx":      zksql.Enqueue(s.ctx, (*sql.Tx)(nil), s.outbox, q, nil, options{}),
			"no transaction":   zksql.Enqueue(s.ctx, s.db, s.outbox, q, nil, options{}),
			"nil outbox":       zksql.Enqueue(s.ctx, tx, nil, q, nil, options{}),
			"zero outbox":      zksql.Enqueue(s.ctx, tx, &zksql.Outbox{}, q, nil, options{}),
			"nil queue":        zksql.Enqueue(s.ctx, tx, s.outbox, nil, "", options{}),
			"nil database":     second(s.outbox.Backlog(s.ctx, nil)),
			"schema, no pool":  s.outbox.EnsureSchema(s.ctx, nil),
			"schema, no fence": (*zksql.Fence)(nil).EnsureSchema(s.ctx, s.db),
			"nil source":       s.outbox.Relay(s.ctx, s.db, nil, "/outbox"),
			"relative path":    s.outbox.Relay(s.ctx, s.db, m, "outbox"),
			"zero fence":       new(zksql.Fence).Check(s.ctx, tx, "a", 1),
			"fence without tx": s.fence.Check(s.ctx, s.db, "a", 1),
			"no name":          s.fence.Check(s.ctx, tx, "", 1),
			"long name":        s.fence.Check(s.ctx, tx, strings.Repeat("a", 2049), 1),
			"no token":         s.fence.Check(s.ctx, tx, "a", 0),
		} {
			wantErr(s.t, what, err, zk.ErrBadArguments)
		}
	})
}

func second[T any](_ T, err error) error { return err }

func TestReservedAndLongTableNamesWork(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		names := []string{"order", strings.Repeat("a", 50)}
		if s.Dialect == zksql.PostgreSQL {
			_, schema, _ := strings.Cut(s.Address, "search_path=")
			names = append(names, schema+".user")
		}
		for _, name := range names {
			var err error
			s.outbox, err = zksql.NewOutbox(s.Dialect, name)
			must(s.t, err)
			must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
			s.exec(s.outbox.Schema() + s.outbox.Schema())
			s.commit("/q", options{}, name)
			stop := s.relay(s.Member(0), nil)
			s.settle(0)
			stop()
		}
		s.wantQueued("/q", names...)
	})
}

func TestRelayReturnsWhenItCannotGoOn(t *testing.T) {
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		s.forbid("/closed")
		wantErr(s.t, "without permission", s.outbox.Relay(s.ctx, s.db, s.s, "/closed/entries"), zk.ErrNoAuth)
		client := s.client("relay")
		time.AfterFunc(time.Second, func() { client.Close() })
		if err := s.outbox.Relay(s.ctx, s.db, client, "/outbox"); !errors.Is(err, zk.ErrClosed) {
			s.t.Errorf("after Close: %v, want %v", err, zk.ErrClosed)
		}
	})
}

func TestWindowCountsFromTheInsert(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		pool := func(n int) string { return fmt.Sprintf(`{"kind":"charge","args":%d}`, n) }
		for i, after := range []time.Duration{0, 30 * time.Second, 40 * time.Second, 30 * time.Second, time.Hour} {
			s.exec("UPDATE outbox SET added_ms = added_ms - $1", after.Milliseconds())
			s.commit("/plain", options{Key: "17", Window: time.Minute}, fmt.Sprint(i))
			s.commit("/pool", options{Key: "17", Window: time.Minute}, pool(i))
			s.commit("/named", options{Key: "charge/17", Window: time.Minute}, pool(i))
			if i == 0 { // the first duplicate is in a later batch
				s.commit("/others", options{}, numbered("job", 256)...)
			}
		}
		s.relay(s.Member(0), nil)
		s.settle(0)
		s.wantQueued("/plain", "0", "2", "4")
		s.wantQueued("/pool", pool(0), pool(2), pool(4))
		s.wantQueued("/named", pool(0), pool(2), pool(4))
	})
}

func TestSlowWriteDoesNotExtendAWindow(t *testing.T) {
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		opt := options{Key: "k", Window: time.Second}
		s.relay(s.Member(0), nil)
		s.commit("/q", options{}, "warm-up")
		s.settle(0)
		s.StallDisk(0, 3*time.Second)
		stalled := make(chan error)
		go func() { stalled <- second(s.s.Txn(s.ctx)) }()
		s.commit("/q", opt, "first")
		must(s.t, <-stalled)
		s.commit("/q", opt, "second")
		s.settle(0)
		s.wantQueued("/q", "warm-up", "first", "second")
	})
}
