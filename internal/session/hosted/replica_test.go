// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// Sequential names are unique, whichever member creates them, across changes of
// leader and deletions of earlier names (DM-121).
func TestSequentialNamesAreUnique(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Settled(t, ctx, c)
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(l)), "/q", zk.Persistent)
		c.Network().Latency(0, 5*time.Millisecond)
		var mu sync.Mutex
		made := map[string]int{}
		var all sync.WaitGroup
		for i := range 12 {
			s := rig.Session(t, ctx, c.Member((l+1+i%2)%3))
			all.Go(func() {
				for n := range 20 {
					z, err := s.Create(ctx, fmt.Sprintf("/q/%c-", 'a'+i), nil, zk.Sequential)
					if err != nil {
						t.Error(err)
						return
					}
					number, ok := zk.Sequence(z.Path)
					if !ok {
						t.Errorf("%s has no number", z.Path)
					}
					mu.Lock()
					made[fmt.Sprint(number)]++
					mu.Unlock()
					if n%3 == 0 {
						if err := s.Delete(ctx, z.Path, zk.AnyVersion); err != nil {
							t.Error(err)
						}
					}
				}
			})
		}
		time.Sleep(50 * time.Millisecond)
		must(t, c.Crash(l))
		all.Wait()
		if len(made) != 12*20 { // each number once, and none skipped
			t.Errorf("%d numbers for %d names, want as many", len(made), 12*20)
		}
		for n := range 12 * 20 {
			if made[fmt.Sprint(n)] != 1 {
				t.Errorf("number %d was given %d times, want 1", n, made[fmt.Sprint(n)])
			}
		}
	})
}

// No read of any kind, on any member, sees part of a transaction. Nor does a
// read that reacts to the transaction's first event (P5, CG-14).
func TestReadsSeeWholeTransactions(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		w := rig.Session(t, ctx, c.Member(0))
		_, err := w.Txn(ctx, rig.OpCreate("/t"), rig.OpCreate("/t/a"), rig.OpCreate("/t/b"), rig.OpCreate("/t/new-0"))
		must(t, err)
		for i := range 3 {
			must(t, rig.Session(t, ctx, c.Member(i)).Sync(ctx))
		}
		const rounds = 200
		var all sync.WaitGroup
		reads := [3]int{}
		for i := range 3 {
			s := rig.Session(t, ctx, c.Member(i))
			tree, err := s.Watch(ctx, "/t", zk.WatchSubtree)
			must(t, err)
			all.Go(func() {
				l := s.Listener()
				version := int32(-1)
				whole := func(how string, a, b, dir zk.Stat) {
					if a.Mzxid != b.Mzxid && a.Version > 0 || a.Version != b.Version || a.Version > 0 && dir.Pzxid != a.Mzxid {
						t.Errorf("%s sees a part: %+v, %+v, %+v", how, a, b, dir)
					}
					if a.Version < version { // P7
						t.Errorf("%s went back from %d to %d", how, version, a.Version)
					}
					version = a.Version
				}
				for version < rounds {
					select {
					case <-tree.Events():
					case <-ctx.Done():
						t.Error("no event")
						return
					}
					reads[i]++
					r, _, err := l.MultiRead(ctx, zk.ReadRequest{Path: "/t/a"}, zk.ReadRequest{Path: "/t/b"}, zk.ReadRequest{Path: "/t", Children: true})
					if err != nil || len(r[2].Names) != 3 {
						t.Errorf("got %v, %v, want three names in the last result", r, err)
						return
					}
					whole("multi read", r[0].Stat, r[1].Stat, r[2].Stat)
					err = s.View(ctx, func(v *zk.View) error {
						a, err := v.Get("/t/a")
						if err != nil {
							return err
						}
						b, err := v.Get("/t/b")
						if err != nil {
							return err
						}
						dir, err := v.Get("/t")
						whole("view", a.Stat, b.Stat, dir.Stat)
						return err
					})
					if err != nil {
						t.Error(err)
					}
					var found []zk.Znode
					for z, err := range s.Walk(ctx, "/t") {
						if err != nil {
							t.Error(err)
						}
						found = append(found, z)
					}
					if len(found) != 4 {
						t.Errorf("a walk found %v, want 4 znodes", found)
						return
					}
					whole("walk", found[1].Stat, found[2].Stat, found[0].Stat)
				}
			})
		}
		for i := range rounds {
			_, err := w.Txn(ctx, rig.OpSet("/t/a"), zk.OpDelete(fmt.Sprintf("/t/new-%d", i), zk.AnyVersion), rig.OpCreate(fmt.Sprintf("/t/new-%d", i+1)), rig.OpSet("/t/b"))
			must(t, err)
		}
		all.Wait()
		for i, n := range reads {
			if n < rounds/10 {
				t.Errorf("member %d was read %d times: this tests too little", i, n)
			}
		}
	})
}

// Reads do not wait for each other: one can run inside another one (CG-14).
func TestReadsDoNotBlockEachOther(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		rig.Create(t, ctx, s, "/q/n-", zk.Sequential)
		last := rig.Create(t, ctx, s, "/q/n-", zk.Sequential)
		inside := make(chan error, 1)
		_, ok, err := s.Preceding(ctx, last.Path, func(string) bool {
			go func() {
				_, _, err := s.Get(ctx, "/q")
				inside <- err
			}()
			return <-inside == nil
		})
		if !ok || err != nil {
			t.Errorf("got %v, %v, want true", ok, err)
		}
	})
}

// Reads return only committed data. A partitioned leader shows no uncommitted
// write, not even to its writer. What the others have read meanwhile stays
// (CG-6, CG-10).
func TestReadsShowCommittedWrites(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		old, other := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		rig.DoAll(t, ctx, other, rig.OpCreate("/x"))
		must(t, old.Sync(ctx))
		c.Isolate(l)
		phantom := old.Listener().Go(ctx, nil, zk.OpCheckAbsent("/taken"), rig.OpCreate("/phantom"))
		wrong := old.Listener().Go(ctx, nil, zk.OpSet("/x", []byte("old"), 0))
		_, err := other.Txn(ctx, zk.OpSet("/x", []byte("new"), 0), rig.OpCreate("/taken"))
		must(t, err)
		for range 50 { // the old leader steps down meanwhile
			time.Sleep(100 * time.Millisecond)
			if _, ok, _ := old.Exists(ctx, "/phantom"); ok {
				t.Fatal("a write was read that is not committed")
			}
			if data, _, _ := old.Get(ctx, "/x"); len(data) > 0 {
				t.Fatalf("read %q on the old leader, want no data", data)
			}
			if data, _, err := other.Get(ctx, "/x"); string(data) != "new" {
				t.Fatalf("read %q on the others, %v; want %q", data, err, "new")
			}
		}
		c.Heal()
		<-phantom.Done
		<-wrong.Done
		rig.Wants(t, phantom.Error, zk.ErrGuard)
		rig.Wants(t, wrong.Error, zk.ErrBadVersion)
		must(t, c.Quiesce(ctx))
		for i := range 3 {
			s := rig.Session(t, ctx, c.Member(i))
			data, _, err := s.Get(ctx, "/x")
			must(t, err)
			if _, ok, _ := s.Exists(ctx, "/phantom"); ok || string(data) != "new" { // CG-10
				t.Errorf("member %d: %q, %v; want \"new\" and no /phantom", i, data, ok)
			}
		}
	})
}

// A local read may be stale, even after a write was acknowledged on another
// member. A linearizable read is not, nor is one after Sync (P6, DM-51).
func TestOnlyLocalReadsMayBeStale(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(l))
		rig.DoAll(t, ctx, o, rig.OpCreate("/x"))
		must(t, s.Sync(ctx))
		c.Network().Slow(zktest.Name(l), zktest.Name(f), 50*time.Millisecond)
		for round := range 5 {
			st, err := o.Set(ctx, "/x", nil, zk.AnyVersion)
			must(t, err)
			_, stale, err := s.Get(ctx, "/x")
			must(t, err)
			if stale.Version != st.Version-1 {
				t.Errorf("a local read sees version %d, %d was acknowledged: this tests too little", stale.Version, st.Version)
			}
			opt := zk.Linearizable
			if round%2 == 0 {
				must(t, s.Sync(ctx))
				opt = zk.ReadYourWrites
			}
			_, fresh, err := s.Get(ctx, "/x", opt)
			must(t, err)
			if fresh.Version != st.Version { // P6
				t.Errorf("round %d: version %d, %d was acknowledged", round, fresh.Version, st.Version)
			}
		}
	})
}

// A read sets its watch atomically: the watch reports whatever the read does
// not show (CG-13).
func TestReadSetsItsWatchAtomically(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, o := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(0))
		rig.DoAll(t, ctx, o, rig.OpCreate("/x"))
		seen, told := 0, 0
		for i := range 300 {
			name := fmt.Sprint("n", i)
			before, _, err := s.Exists(ctx, "/x")
			must(t, err)
			var all sync.WaitGroup
			all.Go(func() {
				_, err := o.Txn(ctx, rig.OpCreate("/x/"+name), rig.OpSet("/x"))
				if err != nil {
					t.Error(err)
				}
			})
			for range i % 30 { // so that they interleave in every order
				runtime.Gosched()
			}
			_, exists, created, err := s.ExistsW(ctx, "/x/"+name)
			must(t, err)
			_, data, changed, err := s.GetW(ctx, "/x")
			must(t, err)
			names, _, children, err := s.ChildrenW(ctx, "/x")
			must(t, err)
			w, err := s.Watch(ctx, "/x", zk.WatchChildSet)
			must(t, err)
			from := w.From()
			all.Wait()
			now, _, err := s.Exists(ctx, "/x")
			must(t, err)
			for what, ok := range map[string]bool{ // CG-13
				"exists":   exists != (len(created) == 1),
				"data":     (data.Version > before.Version) != (len(changed) == 1),
				"children": (len(names) > i) != (len(children) == 1),
				"watch":    (from >= now.Pzxid) != (len(w.Events()) == 1),
			} {
				if !ok {
					t.Errorf("round %d: %s is both seen and told, or neither", i, what)
				}
			}
			if exists {
				seen++
			} else {
				told++
			}
			w.Close()
		}
		if seen == 0 || told == 0 {
			t.Errorf("%d seen, %d told: this tests too little", seen, told)
		}
	})
}

// A watch that begins with a read reports every later change once and in order,
// on any member. A read after an event shows that change (P14).
func TestWatchBeginsWithRead(t *testing.T) {
	const changes = 200
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 2 * changes}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		writer := rig.Session(t, ctx, c.Member(0))
		paths := [2]string{"/x", "/x/y"} // in turn: adjacent events that are equal may come as one
		for _, path := range paths {
			rig.Create(t, ctx, writer, path, zk.Persistent)
		}
		must(t, c.Quiesce(ctx))
		done := make(chan []zk.Zxid, 1)
		go func() {
			var made []zk.Zxid
			for i := range changes {
				st, err := writer.Set(ctx, paths[i%2], nil, zk.AnyVersion)
				if err != nil {
					t.Error(err)
				}
				made = append(made, st.Mzxid)
			}
			done <- made
		}()
		type log struct {
			from zk.Zxid
			told []zk.Zxid
		}
		logs := make(chan log, 90)
		for i := range cap(logs) { // at arbitrary moments
			s := rig.Session(t, ctx, c.Member(i%3))
			go func() {
				w, err := s.Watch(ctx, "/x", zk.WatchSubtree)
				if err != nil {
					t.Error(err)
					logs <- log{}
					return
				}
				defer w.Close()
				l := log{from: w.From()}
				last := func(path string) (st zk.Stat) {
					if err == nil {
						_, st, err = s.Get(ctx, path)
					}
					return st
				}
				for err == nil && last(paths[1]).Version < changes/2 {
					ev := <-w.Events()
					l.told = append(l.told, ev.Zxid)
					if now := last(ev.Path).Mzxid; now < ev.Zxid { // P14
						t.Errorf("read %v after the event of %v, want at least that zxid", now, ev.Zxid)
					}
				}
				if err != nil {
					t.Error(err)
				}
				for len(w.Events()) > 0 {
					l.told = append(l.told, (<-w.Events()).Zxid)
				}
				logs <- l
			}()
		}
		made := <-done
		for range cap(logs) {
			l := <-logs
			var want []zk.Zxid
			for _, z := range made {
				if z > l.from {
					want = append(want, z)
				}
			}
			if fmt.Sprint(l.told) != fmt.Sprint(want) { // P14
				t.Fatalf("from %v on it was told of %d changes, there were %d", l.from, len(l.told), len(want))
			}
		}
	})
}

// A caller may change its arguments once the call has returned, and the results
// at any time. That affects no member's state (E13).
func TestCallersShareNoMemoryWithTheState(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var s [3]*zk.Session
		for i := range s {
			s[i] = rig.Session(t, ctx, c.Member(i))
		}
		intact := func(what string) {
			t.Helper()
			must(t, c.Quiesce(ctx))
			for _, s := range s {
				for _, path := range []string{"/a", "/b"} {
					data, _, err := s.Get(ctx, path)
					must(t, err)
					if string(data) != "data" { // E13
						t.Fatalf("%s has made %q of it, want %q", what, data, "data")
					}
					acl, _, err := s.GetACL(ctx, path)
					must(t, err)
					if len(acl) != 1 || acl[0] != zk.OpenACL()[0] {
						t.Fatalf("%s has made %v of it", what, acl)
					}
				}
				names, _, err := s.Children(ctx, "/")
				must(t, err)
				if fmt.Sprint(names) != "[a b zookeeper]" {
					t.Fatalf("%s has made %v of it, want %q", what, names, "[a b zookeeper]")
				}
			}
		}
		spoil := func(b []byte) { copy(b, "XXXXXXXX") }
		data, acl := []byte("data"), zk.OpenACL()
		_, err := s[0].Do(ctx, zk.OpCreate("/a", data, zk.Persistent).WithACL(acl...))
		must(t, err)
		spoil(data)
		acl[0] = zk.ACL{}
		data, acl = []byte("data"), zk.OpenACL()
		ops := []zk.Op{zk.OpCreate("/b", data, zk.Persistent).WithACL(acl...), zk.OpSet("/a", data, zk.AnyVersion)}
		_, err = s[1].Txn(ctx, ops...)
		must(t, err)
		spoil(data)
		acl[0] = zk.ACL{}
		spoil(ops[1].Data())
		ops[0] = zk.Op{}
		intact("what was handed in")
		for _, s := range s {
			for range 2 {
				data, _, err := s.Get(ctx, "/a")
				must(t, err)
				spoil(data)
				names, _, err := s.Children(ctx, "/")
				must(t, err)
				names[0] = "x"
				acl, _, err := s.GetACL(ctx, "/a")
				must(t, err)
				acl[0] = zk.ACL{}
				data, _, _, err = s.GetW(ctx, "/b")
				must(t, err)
				spoil(data)
				intact("what was handed out")
			}
		}
		data = []byte("data")
		late := s[2].Listener().Go(ctx, nil, zk.OpSet("/a", data, zk.AnyVersion))
		<-late.Done
		spoil(data)
		intact("what an asynchronous call was given")
		must(t, c.Member(0).Compact(ctx))
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		must(t, c.Member(0).Ready(ctx))
		s[0] = rig.Session(t, ctx, c.Member(0))
		intact("a restart")
	})
}

// steps counts the steps of a member's storage during and after a snapshot's
// installation, once it is armed. It calls then at one of them: 1 when the
// snapshot begins, 2 when its first bytes are written, 3 when it is complete,
// and 4, 5, ... for each batch of entries stored after that.
type steps struct {
	armed, complete atomic.Bool
	batches         atomic.Int32
	at              int
	then            func()
}

func (s *steps) reached(step int) {
	if step == s.at && s.armed.CompareAndSwap(true, false) {
		s.then()
	}
}

type steppedLog struct {
	raft.LogStore
	*steps
}

func (l steppedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l steppedLog) StoreLogs(list []*raft.Log) error {
	err := l.LogStore.StoreLogs(list)
	if l.complete.Load() {
		l.reached(3 + int(l.batches.Add(1)))
	}
	return err
}

type steppedSnapshots struct {
	raft.SnapshotStore
	*steps
}

func (s steppedSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, tr raft.Transport) (raft.SnapshotSink, error) {
	s.reached(1)
	k, err := s.SnapshotStore.Create(v, index, term, c, ci, tr)
	return steppedSink{k, s.steps}, err
}

type steppedSink struct {
	raft.SnapshotSink
	*steps
}

func (k steppedSink) Write(p []byte) (int, error) {
	k.reached(2)
	return k.SnapshotSink.Write(p)
}

func (k steppedSink) Close() error {
	err := k.SnapshotSink.Close()
	if k.armed.Load() {
		k.complete.Store(true)
	}
	k.reached(3)
	return err
}

// Whichever reply is lost while a member installs a snapshot and the entries
// after it, the member soon has them all. It is sent the snapshot at most
// twice. If the leader dies then, or a second later, no acknowledged write is
// lost (P1).
func TestMemberCatchesUpWhenAReplyToASnapshotIsLost(t *testing.T) {
	deaths := []time.Duration{-1, 0, time.Second}
	if !testsize.Long() {
		deaths = deaths[1:2]
	}
	for at := 1; at <= 6; at++ {
		for _, dies := range deaths {
			t.Run(fmt.Sprintf("step %d, leader dies after %v", at, dies), func(t *testing.T) {
				testsize.LongUnless(t, at == 3)
				var all [3]steps
				cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) {
					cfg.Storage.Log = steppedLog{cfg.Storage.Log, &all[i]}
					cfg.Storage.Snapshots = steppedSnapshots{cfg.Storage.Snapshots, &all[i]}
				}}
				rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					c.Network().Latency(100*time.Microsecond, 100*time.Microsecond)
					l := rig.Leader(t, ctx, c)
					f := min((l+1)%3, (l+2)%3) // is the first candidate
					s := rig.Session(t, ctx, c.Member(l))
					rig.Create(t, ctx, s, "/all", zk.Persistent)
					must(t, c.Crash(f))
					for range 200 { // more than the log keeps
						rig.Create(t, ctx, s, "/all/before-", zk.Sequential)
					}
					must(t, c.Member(l).Compact(ctx))
					for range 300 { // a few batches
						rig.Create(t, ctx, s, "/all/after-", zk.Sequential)
					}
					reached := make(chan struct{})
					all[f].at, all[f].then = at, func() {
						c.Network().Reset(zktest.Name(l), zktest.Name(f))
						close(reached)
					}
					all[f].armed.Store(true)
					must(t, c.Restart(ctx, f))
					<-reached
					want := c.Member(l).Applied()
					if dies >= 0 {
						time.Sleep(dies)
						must(t, c.Crash(l))
						rig.Leader(t, ctx, c)
						must(t, c.Restart(ctx, l))
					} else {
						began := time.Now()
						rig.Eventually(t, "the member does not catch up", func() bool { return c.Member(f).Applied() >= want })
						if took, sent := time.Since(began), c.Member(l).Stats().SnapshotsSent; took > 2*time.Second || sent > 2 {
							t.Errorf("it has caught up after %v and %d snapshots, want at most 2s and 2", took, sent)
						}
					}
					must(t, c.Quiesce(ctx))
					for i := range 3 {
						names, _, err := rig.Session(t, ctx, c.Member(i)).Children(ctx, "/all")
						must(t, err)
						if len(names) != 500 {
							t.Errorf("member %d has %d znodes of 500", i, len(names))
						}
					}
				})
			})
		}
	}
}

// A write that has waited out an outage may carry a timestamp from before it.
// A delay that begins then counts from the present all the same (E9).
func TestSessionTimeIsCurrentAfterAnOutage(t *testing.T) {
	for range testsize.Pick(6, 24) {
		rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			var sessions []*zk.Session
			for i := range c.Len() {
				sessions = append(sessions, rig.Session(t, ctx, c.Member(i)))
			}
			c.Network().Latency(0, 2*time.Millisecond)
			var all sync.WaitGroup
			for i, s := range sessions {
				c.Isolate(i)
				all.Go(func() {
					_, err := s.Txn(ctx)
					if lag := time.Since(s.Now()); err != nil || lag > time.Second {
						t.Errorf("error %v, and the time is behind by %v; want nil, and at most 1s", err, lag)
					}
				})
			}
			time.Sleep(5 * time.Second)
			c.Heal()
			all.Wait()
		})
	}
}
