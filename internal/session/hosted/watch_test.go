// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// drainEvents takes what has been delivered, without waiting; "end" stands for
// a closed channel.
func drainEvents(ch <-chan zk.Event) string {
	var got []string
	for {
		select {
		case ev, ok := <-ch:
			if !ok {
				return strings.Join(append(got, "end"), " ")
			}
			got = append(got, rig.Printed(ev))
		default:
			return strings.Join(got, " ")
		}
	}
}

// setter sets one kind of watch.
type setter func(ctx context.Context, s *zk.Session, path string) (<-chan zk.Event, error)

func getW(ctx context.Context, s *zk.Session, path string) (<-chan zk.Event, error) {
	_, _, ch, err := s.GetW(ctx, path)
	return ch, err
}

func existsW(ctx context.Context, s *zk.Session, path string) (<-chan zk.Event, error) {
	_, _, ch, err := s.ExistsW(ctx, path)
	return ch, err
}

func childrenW(ctx context.Context, s *zk.Session, path string) (<-chan zk.Event, error) {
	_, _, ch, err := s.ChildrenW(ctx, path)
	return ch, err
}

func persistent(kind zk.WatchKind) setter {
	return func(ctx context.Context, s *zk.Session, path string) (<-chan zk.Event, error) {
		w, err := s.Watch(ctx, path, kind)
		if err != nil {
			return nil, err
		}
		return w.Events(), nil
	}
}

var setters = []struct {
	name  string
	count int64 // entries it makes
	set   setter
}{
	{"D", 1, getW}, {"E", 1, existsW}, {"C", 1, childrenW},
	{"P", 2, persistent(zk.WatchNode)}, {"S", 1, persistent(zk.WatchChildSet)}, {"R", 1, persistent(zk.WatchSubtree)},
}

// stage runs one row of the trigger table in a directory of its own, so that
// paths read as in the rules.
type stage struct {
	t    *testing.T
	ctx  context.Context
	base string
	s    *zk.Session // whose paths start below base
}

func (x *stage) do(ops ...zk.Op) {
	x.t.Helper()
	for _, o := range ops {
		_, err := x.s.Do(x.ctx, o)
		must(x.t, err)
	}
}

func (x *stage) refused(code zk.Code, ops ...zk.Op) {
	x.t.Helper()
	_, err := x.s.Txn(x.ctx, ops...)
	rig.Wants(x.t, err, code)
}

// The trigger table: what each kind of watch on /a/b, and on its parent, hears
// of each operation, and which are consumed. D is set by GetW, E by ExistsW, C
// by ChildrenW; P is WatchNode, S WatchChildSet, R WatchSubtree; "p" stands for
// the parent's (WT-1 to WT-10, WT-13 to WT-15, DM-34).
func TestWatchTriggerTable(t *testing.T) {
	node := func(path string) zk.Op { return zk.OpCreate(path, nil, zk.Persistent) }
	set := func(path string) zk.Op { return zk.OpSet(path, []byte("x"), zk.AnyVersion) }
	del := func(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }
	const (
		made    = "E 1:/a/b end, P 1:/a/b, R 1:/a/b, pC 4:/a end, pP 4:/a, pS 4:/a, pR 1:/a/b"
		changed = "D 3:/a/b end, E 3:/a/b end, P 3:/a/b, R 3:/a/b, pR 3:/a/b"
		gone    = "D 2:/a/b end, E 2:/a/b end, C 2:/a/b end, P 2:/a/b, R 2:/a/b, pC 4:/a end, pP 4:/a, pS 4:/a, pR 2:/a/b"
		nothing = ""
	)
	var owner *zk.Session // of an ephemeral /a/b
	owned := func(x *stage) {
		owner = rig.Session(x.t, x.ctx, x.s.Member())
		rig.Create(x.t, x.ctx, owner, x.base+"/a/b", zk.Ephemeral)
	}
	existing := func(x *stage) { x.do(node("/a/b")) }
	parental := func(x *stage) { x.do(node("/a/b"), node("/a/b/k")) }
	for _, tc := range []struct {
		name        string
		before, act func(*stage)
		want        string
	}{
		{"create", nil, func(x *stage) { x.do(node("/a/b")) }, made},
		{"create with parents", nil, func(x *stage) { x.do(zk.OpCreate("/a/b/k", nil, zk.Parents)) },
			"E 1:/a/b end, P 1:/a/b 4:/a/b, S 4:/a/b, R 1:/a/b 1:/a/b/k, pC 4:/a end, pP 4:/a, pS 4:/a, pR 1:/a/b 1:/a/b/k"},
		{"set", existing, func(x *stage) { x.do(set("/a/b")) }, changed},
		{"set the same", func(x *stage) { x.do(node("/a/b"), set("/a/b")) }, func(x *stage) { x.do(set("/a/b")) }, changed}, // DM-34
		{"delete", existing, func(x *stage) { x.do(del("/a/b")) }, gone},                                                    // WT-14
		{"its session is closed", owned, func(x *stage) { must(x.t, owner.Close()) }, gone},
		{"its session expires", owned, func(x *stage) {
			must(x.t, x.s.Member().KillSession(x.ctx, owner.ID()))
			<-owner.Done()
		}, gone},
		{"a container is reaped", func(x *stage) { x.do(zk.OpCreate("/a/b", nil, zk.Container), node("/a/b/k"), del("/a/b/k")) },
			func(*stage) { time.Sleep(2 * time.Minute) }, gone},
		{"a TTL znode is reaped", func(x *stage) { x.do(node("/a/b").WithTTL(time.Second)) }, func(*stage) { time.Sleep(2 * time.Minute) }, gone},
		{"delete the tree", parental, func(x *stage) { must(x.t, x.s.DeleteTree(x.ctx, "/a/b")) },
			"D 2:/a/b end, E 2:/a/b end, C 4:/a/b end, P 4:/a/b 2:/a/b, S 4:/a/b, R 2:/a/b/k 2:/a/b, pC 4:/a end, pP 4:/a, pS 4:/a, pR 2:/a/b/k 2:/a/b"},
		{"create a child", existing, func(x *stage) { x.do(node("/a/b/k")) }, "C 4:/a/b end, P 4:/a/b, S 4:/a/b, R 1:/a/b/k, pR 1:/a/b/k"}, // WT-6
		{"set a child", parental, func(x *stage) { x.do(set("/a/b/k")) }, "R 3:/a/b/k, pR 3:/a/b/k"},                                       // WT-7
		{"delete a child", parental, func(x *stage) { x.do(del("/a/b/k")) }, "C 4:/a/b end, P 4:/a/b, S 4:/a/b, R 2:/a/b/k, pR 2:/a/b/k"},
		{"create a grandchild", parental, func(x *stage) { x.do(node("/a/b/k/j")) }, "R 1:/a/b/k/j, pR 1:/a/b/k/j"},
		{"create a sibling", existing, func(x *stage) { x.do(node("/a/bb")) }, "pC 4:/a end, pP 4:/a, pS 4:/a, pR 1:/a/bb"}, // WT-1
		{"delete and create", existing, func(x *stage) {
			_, err := x.s.Txn(x.ctx, del("/a/b"), node("/a/b"))
			must(x.t, err)
		}, "D 2:/a/b end, E 2:/a/b end, C 2:/a/b end, P 2:/a/b 1:/a/b, R 2:/a/b 1:/a/b, pC 4:/a end, pP 4:/a, pS 4:/a, pR 2:/a/b 1:/a/b"},
		{"set the ACL", existing, func(x *stage) {
			_, err := x.s.SetACL(x.ctx, "/a/b", zk.OpenACL(), zk.AnyVersion)
			must(x.t, err)
		}, nothing},
		{"set the parent", existing, func(x *stage) { x.do(set("/a")) }, "pD 3:/a end, pE 3:/a end, pP 3:/a, pR 3:/a"},
		{"checks and reads", existing, func(x *stage) {
			x.do(zk.OpCheck("/a/b", zk.AnyVersion), zk.OpCheckAbsent("/a/c"))
			_, _, err := x.s.Children(x.ctx, "/a/b")
			must(x.t, err)
			must(x.t, x.s.Sync(x.ctx))
		}, nothing},
		{"a refused set", existing, func(x *stage) { x.refused(zk.ErrBadVersion, zk.OpSet("/a/b", nil, 7)) }, nothing},
		{"a refused transaction", existing, func(x *stage) { x.refused(zk.ErrNoNode, set("/a/b"), node("/a/b/k"), del("/a/c")) }, nothing},
	} {
		t.Run(tc.name, func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				m := c.Member(0)
				w := rig.Session(t, ctx, m)
				x := &stage{t: t, ctx: ctx, base: "/stage", s: rig.Session(t, ctx, m).Sub("/stage")}
				x.do(zk.OpCreate("/a", nil, zk.Parents))
				if tc.before != nil {
					tc.before(x)
				}
				watching, cancel := context.WithCancel(ctx)
				defer cancel()
				type ear struct {
					name  string
					count int64
					ch    <-chan zk.Event
				}
				var ears []ear
				var entries int64
				for _, at := range []struct{ prefix, path string }{{"", "/a/b"}, {"p", "/a"}} {
					for _, k := range setters {
						ch, err := k.set(watching, w.Sub("/stage"), at.path)
						if tc.before == nil && at.prefix == "" && (k.name == "D" || k.name == "C") {
							rig.Wants(t, err, zk.ErrNoNode) // and nothing is left, see the count below
							continue
						}
						must(t, err)
						ears = append(ears, ear{at.prefix + k.name, k.count, ch})
						entries += k.count
					}
				}
				if n := m.Stats().Watches; n != entries { // WT-39
					t.Errorf("%d entries, want %d", n, entries)
				}
				tc.act(x)
				synctest.Wait()
				var got []string
				for _, e := range ears {
					if h := drainEvents(e.ch); h != "" {
						got = append(got, e.name+" "+h)
						if strings.HasSuffix(h, "end") {
							entries -= e.count
						}
					}
				}
				if got := strings.Join(got, ", "); got != tc.want {
					t.Errorf("\n got: %s\nwant: %s", got, tc.want)
				}
				if n := m.Stats().Watches; n != entries { // WT-8
					t.Errorf("%d entries are left, want %d", n, entries)
				}
				cancel()
				synctest.Wait()
				if n := m.Stats().Watches; n != 0 { // WT-44
					t.Errorf("%d entries are left at the end, want 0", n)
				}
			})
		})
	}
}

// A read that shows a change on a member finds its event delivered, on any
// goroutine and with any kind of read. So does the writer (WT-20, WT-21).
func TestEventIsDeliveredBeforeItsDataIsRead(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, o := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/x", zk.Persistent)
		tree, err := s.Watch(ctx, "/x", zk.WatchSubtree)
		must(t, err)
		version := []func() (int32, error){
			func() (int32, error) {
				_, st, err := o.Get(ctx, "/x")
				return st.Version, err
			},
			func() (int32, error) {
				_, st, err := s.Children(ctx, "/x")
				return st.Version, err
			},
			func() (v int32, err error) {
				err = c.Member(0).View(ctx, func(view *zk.View) error {
					z, err := view.Get("/x")
					v = z.Stat.Version
					return err
				})
				return v, err
			},
		}
		for range 300 {
			_, st, once, err := s.GetW(ctx, "/x")
			must(t, err)
			var all sync.WaitGroup
			for _, read := range version {
				all.Go(func() {
					for {
						switch v, err := read(); {
						case err != nil:
							t.Error(err)
							return
						case v != st.Version:
							if len(once) == 0 || len(tree.Events()) == 0 { // WT-20
								t.Error("the change was read before its event was there")
							}
							return
						}
						runtime.Gosched()
					}
				})
			}
			now, err := o.Set(ctx, "/x", nil, zk.AnyVersion)
			must(t, err)
			if len(once) == 0 || len(tree.Events()) == 0 { // WT-21
				t.Error("the write was acknowledged before its event")
			}
			all.Wait()
			if ev := <-once; ev.Zxid != now.Mzxid || ev != <-tree.Events() {
				t.Errorf("event %+v of %+v; want the same event on both watches, at that Mzxid", ev, now)
			}
		}
	})
}

// Events have ZooKeeper's numbers and their transaction's zxid, and no data:
// reading again shows at least what they report. What happens between a
// one-shot's event and its renewal is not reported (WT-17, WT-18, WT-22,
// WT-23).
func TestEventsHaveTypeAndZxidButNoData(t *testing.T) {
	if zk.EventCreated != 1 || zk.EventDeleted != 2 || zk.EventChanged != 3 || zk.EventChildren != 4 { // WT-17
		t.Error("the numbers are not ZooKeeper's")
	}
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s, o := rig.Session(t, ctx, c.Member((l+1)%3)), rig.Session(t, ctx, c.Member((l+2)%3))
		rig.Create(t, ctx, o, "/before", zk.Persistent)
		must(t, s.Sync(ctx))
		tree, err := s.Watch(ctx, "/", zk.WatchSubtree)
		must(t, err)
		if tree.From() != s.LastZxid() {
			t.Errorf("from %v, applied %v; want them equal", tree.From(), s.LastZxid())
		}
		made := rig.Create(t, ctx, o, "/x", zk.Persistent).Stat.Czxid
		results, err := o.Txn(ctx, zk.OpSet("/x", nil, zk.AnyVersion), zk.OpCreate("/x/1", nil, zk.Persistent), zk.OpCreate("/x/2", nil, zk.Persistent))
		must(t, err)
		txn := results[0].Stat.Mzxid
		must(t, o.Delete(ctx, "/x/1", zk.AnyVersion))
		for _, want := range []zk.Event{ // WT-18, WT-22
			{Type: zk.EventCreated, Path: "/x", Zxid: made}, {Type: zk.EventChanged, Path: "/x", Zxid: txn},
			{Type: zk.EventCreated, Path: "/x/1", Zxid: txn}, {Type: zk.EventCreated, Path: "/x/2", Zxid: txn},
			{Type: zk.EventDeleted, Path: "/x/1", Zxid: o.LastZxid()},
		} {
			ev := rig.Next(t, tree.Events())
			if ev != want {
				t.Errorf("event %+v, want %+v", ev, want)
			}
			if s.LastZxid() < ev.Zxid {
				t.Errorf("event %+v at %v", ev, s.LastZxid())
			}
		}
		_, _, once, err := s.GetW(ctx, "/x")
		must(t, err)
		for i := range 5 {
			_, err := o.Set(ctx, "/x", fmt.Append(nil, i), zk.AnyVersion)
			must(t, err)
		}
		rig.Next(t, once)
		must(t, s.Sync(ctx))
		data, _, once, err := s.GetW(ctx, "/x")
		must(t, err)
		if got := drainEvents(once); string(data) != "4" || got != "" { // WT-23
			t.Errorf("read %q, heard %q; want \"4\" and nothing", data, got)
		}
	})
}

// Each call is a receiver of its own, and each watch on a path lives by itself
// (WT-3, WT-4, WT-38).
func TestWatchesOnOnePathAreIndependent(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/x", zk.Persistent)
		var ears []<-chan zk.Event
		for _, k := range setters {
			for range 2 {
				ch, err := k.set(ctx, s, "/x")
				must(t, err)
				ears = append(ears, ch)
			}
		}
		if n := c.Member(0).Stats().Watches; n != 14 { // WT-3, WT-39
			t.Errorf("%d entries, want 14", n)
		}
		one, err := s.Watch(ctx, "/x", zk.WatchNode)
		must(t, err)
		one.Close()
		_, err = s.Txn(ctx, zk.OpSet("/x", nil, zk.AnyVersion), zk.OpCreate("/x/k", nil, zk.Persistent), zk.OpSet("/x", nil, zk.AnyVersion))
		must(t, err)
		var got []string
		for _, ch := range ears {
			got = append(got, drainEvents(ch))
		}
		d, ch, p, r := "3:/x end", "4:/x end", "3:/x 4:/x 3:/x", "3:/x 1:/x/k 3:/x"
		want := []string{d, d, d, d, ch, ch, p, p, "4:/x", "4:/x", r, r}
		if strings.Join(got, ", ") != strings.Join(want, ", ") { // WT-4
			t.Errorf("\n got: %q\nwant: %q", got, want)
		}
	})
}

// A session gets no events of a znode that it may not read. Creations and
// changes use the znode's ACL, deletions its last ACL, and child events the
// parent's. A filtered one-shot watch is consumed (WT-24).
func TestEventsAreFilteredByTheRelevantACL(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		alice, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:pw")}}})
		must(t, err)
		bob := rig.Session(t, ctx, m)
		secret := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("alice:pw")}}
		var names []string
		ears := map[string]<-chan zk.Event{}
		watch := func(name string, s *zk.Session, path string, set setter) {
			t.Helper()
			ch, err := set(ctx, s, path)
			must(t, err)
			if ears[name] == nil {
				names = append(names, name)
			}
			ears[name] = ch
		}
		heard := func(want string) {
			t.Helper()
			var got []string
			for _, n := range names {
				if h := drainEvents(ears[n]); h != "" {
					got = append(got, n+" "+h)
				}
			}
			if got := strings.Join(got, ", "); got != want {
				t.Errorf("\n got: %s\nwant: %s", got, want)
			}
		}
		create := func(path string, acl []zk.ACL) {
			t.Helper()
			o := zk.OpCreate(path, nil, zk.Persistent)
			if acl != nil {
				o = o.WithACL(acl...)
			}
			_, err := alice.Do(ctx, o)
			must(t, err)
		}
		acl := func(acl []zk.ACL) {
			t.Helper()
			_, err := alice.SetACL(ctx, "/s", acl, zk.AnyVersion)
			must(t, err)
		}
		set := func() {
			t.Helper()
			_, err := alice.Set(ctx, "/s", nil, zk.AnyVersion)
			must(t, err)
		}
		// WT-5: neither a permission nor the znode is needed.
		watch("aE", alice, "/s", existsW)
		watch("aP", alice, "/s", persistent(zk.WatchNode))
		watch("bE", bob, "/s", existsW)
		watch("bP", bob, "/s", persistent(zk.WatchNode))
		watch("bR", bob, "/s", persistent(zk.WatchSubtree))
		watch("bS", bob, "/s", persistent(zk.WatchChildSet))
		watch("b/", bob, "/", persistent(zk.WatchNode))
		create("/s", secret)
		heard("aE 1:/s end, aP 1:/s, bE end, b/ 4:/")
		delete(ears, "aE")
		delete(ears, "bE")
		names = []string{"aP", "bP", "bR", "bS", "b/"}
		entries := m.Stats().Watches
		for _, k := range setters[:3] {
			_, err := k.set(ctx, bob, "/s")
			rig.Wants(t, err, zk.ErrNoAuth)
		}
		if n := m.Stats().Watches; n != entries {
			t.Errorf("%d entries, want %d: a read that failed left a watch", n, entries)
		}
		set()
		heard("aP 3:/s")
		create("/s/open", nil)
		heard("aP 4:/s, bR 1:/s/open")
		acl(zk.OpenACL())
		set()
		heard("aP 3:/s, bP 3:/s, bR 3:/s")
		create("/s/secret", secret)
		heard("aP 4:/s, bP 4:/s, bS 4:/s")
		must(t, alice.Delete(ctx, "/s/secret", zk.AnyVersion))
		heard("aP 4:/s, bP 4:/s, bS 4:/s")
		acl(secret)
		must(t, alice.Delete(ctx, "/s/open", zk.AnyVersion))
		heard("aP 4:/s, bR 2:/s/open")
		must(t, alice.Delete(ctx, "/s", zk.AnyVersion))
		heard("aP 2:/s, b/ 4:/")
	})
}

// A new configuration changes the config znode, also for watches, whatever its
// zxid (the last row of the trigger table).
func TestMembershipChangeFiresConfigWatches(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		var ears []<-chan zk.Event
		for _, k := range setters {
			ch, err := k.set(ctx, s, "/zookeeper/config")
			must(t, err)
			ears = append(ears, ch)
		}
		i, err := c.Add(ctx, false)
		must(t, err)
		must(t, c.Member(i).Ready(ctx))
		for n, ch := range ears {
			k, want := setters[n].name, ""
			switch k {
			case "D", "E":
				want = "3:/zookeeper/config end"
			case "P", "R":
				want = "3:/zookeeper/config"
			}
			if got := drainEvents(ch); got != want {
				t.Errorf("%s heard %q, want %q", k, got, want)
			}
		}
	})
}

// The function gets every event, however many, before the write is
// acknowledged, and the end of its session.
func TestWatchFuncGetsEveryEventBeforeTheWriteReturns(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{WatchBuffer: 1})
	var heard []zk.Event
	some, cancel := context.WithCancel(ctx)
	defer cancel()
	must(t, s.Sub("/app").WatchFunc(some, "/d", zk.WatchSubtree, func(ev zk.Event) { heard = append(heard, ev) }))
	rig.Create(t, ctx, s, "/app/d", zk.Parents)
	for i := range 200 {
		z := rig.Create(t, ctx, s, "/app/d/n-", zk.Sequential)
		if last := heard[len(heard)-1]; len(heard) != i+2 || "/app"+last.Path != z.Path || last.Type != zk.EventCreated || last.Zxid != z.Stat.Czxid {
			t.Fatalf("%d events after %s, the last is %+v; want %d, the last its creation", len(heard), z.Path, last, i+2)
		}
	}
	must(t, s.Close())
	if last := heard[len(heard)-1]; last.Type != zk.EventSession {
		t.Errorf("the last event is %+v, want a session event", last)
	}
	rig.Wants(t, s.WatchFunc(ctx, "/", zk.WatchNode, nil), zk.ErrBadArguments)
	rig.Wants(t, s.WatchFunc(ctx, "/", zk.WatchNode, func(zk.Event) {}), zk.ErrClosed)
}

// follow runs a subscription on its own goroutine, and sends what it yields as
// text. The channel is closed at its end. A slow consumer blocks only the
// subscription.
func follow[T any](ctx context.Context, seq iter.Seq2[T, error], print func(T) string) <-chan string {
	ch := make(chan string)
	go func() {
		defer close(ch)
		for v, err := range seq {
			what := print(v)
			if err != nil {
				what = "error: " + err.Error()
			}
			select {
			case ch <- what:
			case <-ctx.Done():
				return
			}
		}
	}()
	return ch
}

// yields takes one state and checks that no other follows by itself.
func yields(t *testing.T, ch <-chan string, want string) {
	t.Helper()
	synctest.Wait()
	select {
	case got, ok := <-ch:
		if got != want || !ok {
			t.Errorf("yielded %q, want %q", got, want)
		}
	default:
		t.Errorf("yielded nothing, want %q", want)
	}
}

func silent(t *testing.T, ch <-chan string) {
	t.Helper()
	synctest.Wait()
	select {
	case got, ok := <-ch:
		t.Errorf("yielded %q, %v; want nothing", got, ok)
	default:
	}
}

// WatchValue yields the current state, then each newest one. It yields none for
// a change of children and none twice. A slow consumer gets only the last,
// however many events were dropped (WT-42).
func TestWatchValueYieldsEachNewestState(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{WatchBuffer: 2}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		watching, cancel := context.WithCancel(ctx)
		defer cancel()
		rig.Create(t, ctx, s, "/d", zk.Persistent)
		sub := s.Sub("/d")
		values := follow(ctx, sub.WatchValue(watching, "/v"), func(z zk.Znode) string {
			if z.Stat.Czxid == 0 {
				return "no " + z.Path
			}
			return fmt.Sprintf("%s=%s %d", z.Path, z.Data, z.Stat.Version)
		})
		set := func(data string) {
			t.Helper()
			_, err := sub.Set(ctx, "/v", []byte(data), zk.AnyVersion)
			must(t, err)
		}
		yields(t, values, "no /v")
		silent(t, values)
		_, err := sub.Create(ctx, "/v", []byte("a"), zk.Persistent)
		must(t, err)
		yields(t, values, "/v=a 0")
		rig.Create(t, ctx, sub, "/v/k", zk.Persistent) // children are of no interest
		must(t, sub.Delete(ctx, "/v/k", zk.AnyVersion))
		silent(t, values)
		set("b")
		yields(t, values, "/v=b 1")
		set("b") // DM-34: a set is a change
		yields(t, values, "/v=b 2")
		must(t, sub.Delete(ctx, "/v", zk.AnyVersion))
		yields(t, values, "no /v")
		// Deleted and created, set and set, with children in between: the
		// consumer was away.
		for _, data := range []string{"c", "d", "e"} {
			_, err := sub.Create(ctx, "/v", []byte(data), zk.Persistent)
			must(t, err)
			set(data + data)
			rig.Create(t, ctx, sub, "/v/k", zk.Persistent)
			must(t, sub.DeleteTree(ctx, "/v"))
		}
		_, err = sub.Create(ctx, "/v", []byte("f"), zk.Persistent)
		must(t, err)
		set("g")
		synctest.Wait()
		got := <-values // it had taken this one before the consumer fell behind
		synctest.Wait()
		if got != "/v=g 1" {
			yields(t, values, "/v=g 1")
		}
		silent(t, values)
		if m.Stats().WatchOverflows == 0 {
			t.Error("nothing was dropped: this tests too little")
		}
		cancel()
		synctest.Wait()
		if got := <-values; got != "error: watch: context canceled" && got != "error: get /v: context canceled" {
			t.Errorf("at the end: %q; want context canceled, from the watch or the get", got)
		}
		if _, more := <-values; more || m.Stats().Watches != 0 {
			t.Errorf("it continues, or %d entries are left; want an end and none", m.Stats().Watches)
		}
	})
}

// WatchChildren does the same for names, and ignores changes of data.
func TestWatchChildrenYieldsEachNewestList(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		lists := follow(ctx, s.WatchChildren(ctx, "/d"), func(names []string) string { return fmt.Sprint(names, names == nil) })
		yields(t, lists, "[] true")
		rig.Create(t, ctx, s, "/d", zk.Persistent)
		yields(t, lists, "[] false")
		rig.Create(t, ctx, s, "/d/b", zk.Persistent)
		yields(t, lists, "[b] false")
		_, err := s.Set(ctx, "/d", nil, zk.AnyVersion)
		must(t, err)
		_, err = s.Set(ctx, "/d/b", nil, zk.AnyVersion)
		must(t, err)
		rig.Create(t, ctx, s, "/d/b/c", zk.Persistent)
		silent(t, lists)
		_, err = s.Txn(ctx, zk.OpCreate("/d/c", nil, zk.Persistent), zk.OpCreate("/d/a", nil, zk.Persistent))
		must(t, err)
		yields(t, lists, "[a b c] false")
		must(t, s.DeleteTree(ctx, "/d"))
		yields(t, lists, "[] true")
		silent(t, lists) // it may be reading once more, for an event that came later
		must(t, s.Close())
		yields(t, lists, "error: watch: closed")
		if _, more := <-lists; more {
			t.Error("it continues, want it to end")
		}
	})
}

// A subscription ends with the session, or with the loop, and leaves nothing
// behind; if it cannot begin it says why (WT-36, WT-44).
func TestSubscriptionEndsWithItsSessionOrLoop(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		rig.Create(t, ctx, s, "/x", zk.Persistent)
		for z, err := range s.WatchValue(ctx, "/x") {
			must(t, err)
			if z.Path != "/x" {
				t.Errorf("got %+v, want /x", z)
			}
			break
		}
		for range s.WatchChildren(ctx, "/x") {
			break
		}
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
		once := func(seq iter.Seq2[zk.Znode, error]) (last error) {
			for _, err := range seq {
				if last != nil {
					t.Error("it continues after an error")
				}
				last = err
			}
			return last
		}
		rig.Wants(t, once(s.WatchValue(ctx, "/x/")), zk.ErrBadArguments)
		secret := zk.OpCreate("/secret", nil, zk.Persistent).WithACL(zk.ACL{Perm: zk.PermWrite, Scheme: "world", ID: "anyone"})
		_, err := s.Do(ctx, secret)
		must(t, err)
		rig.Wants(t, once(s.WatchValue(ctx, "/secret")), zk.ErrNoAuth)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := once(s.WatchValue(short, "/x")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after its context: %v, want context.DeadlineExceeded", err)
		}
		ended := make(chan error, 2)
		go func() { ended <- once(s.WatchValue(ctx, "/x")) }()
		go func() { ended <- once(s.WatchValue(ctx, "/missing")) }()
		must(t, c.Expire(ctx, s))
		for range 2 {
			rig.Wants(t, <-ended, zk.ErrSessionExpired)
		}
		rig.Wants(t, once(s.WatchValue(ctx, "/x")), zk.ErrSessionExpired)
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
	})
}

// Each configuration is a state of the config znode (DM-15).
func TestWatchValueYieldsEachConfiguration(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{NonVoters: 2}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		values := follow(ctx, s.WatchValue(ctx, "/zookeeper/config"), func(z zk.Znode) string {
			return fmt.Sprint(strings.Count(z.Data, "server."), " servers")
		})
		yields(t, values, "3 servers")
		must(t, m.RemoveMember(ctx, zktest.Name(2)))
		yields(t, values, "2 servers")
		must(t, m.RemoveMember(ctx, zktest.Name(1)))
		yields(t, values, "1 servers")
	})
}

// However a session ends, every watch gets its pending events, then
// EventSession with the final state, and then its channel is closed. No watch
// is left, and the Session stays dead (WT-2, WT-36, WT-40, SS-32, P11).
func TestWatchesEndWithSession(t *testing.T) {
	for _, tc := range []struct {
		name  string
		end   func(ctx context.Context, c *zktest.Cluster, s *zk.Session, host int) error
		state zk.State
		code  zk.Code
	}{
		{"closed", func(_ context.Context, _ *zktest.Cluster, s *zk.Session, _ int) error { return s.Close() }, zk.StateClosed, zk.ErrClosed},
		{"expired", func(ctx context.Context, c *zktest.Cluster, s *zk.Session, _ int) error { return c.Expire(ctx, s) }, zk.StateExpired, zk.ErrSessionExpired},
		{"attached elsewhere", func(ctx context.Context, c *zktest.Cluster, s *zk.Session, host int) error {
			_, err := c.Member((host+1)%3).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
			<-s.Done()
			return err
		}, zk.StateClosed, zk.ErrSessionMoved},
		{"detached", func(_ context.Context, _ *zktest.Cluster, s *zk.Session, _ int) error {
			s.Listener().Detach()
			return nil
		}, zk.StateClosed, zk.ErrClosed},
		{"member closed", func(_ context.Context, c *zktest.Cluster, _ *zk.Session, host int) error { return c.Crash(host) }, zk.StateClosed, zk.ErrClosed},
		{"member shut down", func(ctx context.Context, c *zktest.Cluster, s *zk.Session, _ int) error {
			return s.Member().Shutdown(ctx)
		}, zk.StateClosed, zk.ErrClosed},
	} {
		t.Run(tc.name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 2}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				host := (rig.Leader(t, ctx, c) + 1) % 3
				m := c.Member(host)
				s := rig.Session(t, ctx, m)
				rig.Create(t, ctx, s, "/x", zk.Persistent)
				var ears []<-chan zk.Event
				for _, path := range []string{"/x", "/missing"} {
					for _, k := range setters {
						if ch, err := k.set(ctx, s, path); path == "/x" || k.name != "D" && k.name != "C" {
							must(t, err)
							ears = append(ears, ch)
						} else {
							rig.Wants(t, err, zk.ErrNoNode)
						}
					}
				}
				full, err := s.Watch(ctx, "/full", zk.WatchSubtree)
				must(t, err)
				for _, path := range []string{"/full", "/full/1", "/full/2", "/full/3"} {
					rig.Create(t, ctx, s, path, zk.Persistent)
				}
				must(t, full.Err())
				must(t, tc.end(ctx, c, s, host))
				<-s.Done()
				for _, ch := range ears {
					if got, want := drainEvents(ch), fmt.Sprintf("session:%v end", tc.state); got != want { // WT-40
						t.Errorf("heard %q, want %q", got, want)
					}
				}
				if got, want := drainEvents(full.Events()), fmt.Sprintf("1:/full 1:/full/1 5:/full/2 session:%v end", tc.state); got != want {
					t.Errorf("heard %q, want %q", got, want)
				}
				rig.Wants(t, full.Err(), tc.code)
				if n := m.Stats().Watches; n != 0 { // WT-36
					t.Errorf("%d entries are left, want 0", n)
				}
				for st, err := range s.States(ctx) {
					if st != tc.state || err != nil {
						t.Errorf("state %v, %v; want %v", st, err, tc.state)
					}
				}
				// SS-32, P11: the Session is dead and stays so.
				rig.Wants(t, s.Err(), tc.code)
				for _, k := range setters {
					_, err := k.set(ctx, s, "/x")
					rig.Wants(t, err, tc.code)
				}
				_, err = s.Create(ctx, "/late", nil, zk.Persistent)
				rig.Wants(t, err, tc.code)
				if s.Context().Err() == nil {
					t.Error("the lease is still valid")
				}
			})
		})
	}
}

// The cause of a session's end is known as soon as a watch reports that end
// (WT-40).
func TestWatchErrIsKnownWithItsLastEvent(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		var all sync.WaitGroup
		for i := range 20 {
			w, err := s.Watch(ctx, "/x", zk.WatchNode)
			must(t, err)
			all.Go(func() {
				if i%2 == 0 {
					for _, err = range w.All() {
					}
				} else {
					for range w.Events() {
					}
					err = w.Err()
				}
				if !errors.Is(err, zk.ErrSessionMoved) {
					t.Error(err)
				}
			})
		}
		_, err := c.Member(0).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
		must(t, err)
		all.Wait()
	})
}

// A watch that its caller ends is removed at once, whether or not its znode
// exists. It delivers no further event (WT-40, WT-44).
func TestWatchesEndWithCaller(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		rig.Create(t, ctx, s, "/x", zk.Persistent)
		for _, path := range []string{"/x", "/missing"} {
			for _, k := range setters {
				watching, cancel := context.WithCancel(ctx)
				ch, err := k.set(watching, s, path)
				if err != nil {
					cancel()
					continue
				}
				cancel()
				synctest.Wait()
				if n := m.Stats().Watches; n != 0 { // WT-44
					t.Errorf("%s on %s: %d entries are left, want 0", k.name, path, n)
				}
				_, err = s.Txn(ctx, zk.OpSet("/x", nil, zk.AnyVersion), zk.OpCreate("/missing", nil, zk.Persistent), zk.OpDelete("/missing", zk.AnyVersion))
				must(t, err)
				if got := drainEvents(ch); got != "end" {
					t.Errorf("%s on %s: %q, want %q", k.name, path, got, "end")
				}
			}
		}
		// The error distinguishes the caller's context from Close.
		watching, cancel := context.WithCancelCause(ctx)
		w, err := s.Watch(watching, "/x", zk.WatchNode)
		must(t, err)
		must(t, w.Err())
		enough := errors.New("enough")
		cancel(enough)
		synctest.Wait()
		if err := w.Err(); !errors.Is(err, context.Canceled) || !errors.Is(err, enough) {
			t.Errorf("after its context: %v, want context.Canceled and %v", err, enough)
		}
		w, err = s.Watch(ctx, "/x", zk.WatchNode)
		must(t, err)
		w.Close()
		w.Close()
		rig.Wants(t, w.Err(), zk.ErrClosed)
		// Leaving the loop closes the watch. A context's error is the last
		// thing that the loop yields.
		watching, stop := context.WithCancel(ctx)
		defer stop()
		w, err = s.Watch(watching, "/x", zk.WatchNode)
		must(t, err)
		_, err = s.Set(ctx, "/x", nil, zk.AnyVersion)
		must(t, err)
		for ev, err := range w.All() {
			if err == nil && ev.Type == zk.EventChanged {
				stop()
				continue
			}
			if !errors.Is(err, context.Canceled) {
				t.Errorf("got %+v, %v, want context.Canceled", ev, err)
			}
		}
		w, err = s.Watch(ctx, "/x", zk.WatchNode)
		must(t, err)
		_, err = s.Set(ctx, "/x", nil, zk.AnyVersion)
		must(t, err)
		for range w.All() {
			break
		}
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
		// WT-5: neither the znode nor a permission is needed, but a valid path
		// and a known kind.
		for _, k := range setters {
			_, err := k.set(ctx, s, "/x/")
			rig.Wants(t, err, zk.ErrBadArguments)
		}
		_, err = s.Watch(ctx, "/x", zk.WatchChildSet+1)
		rig.Wants(t, err, zk.ErrBadArguments)
	})
}

// A slow consumer gets an overflow marker and blocks no one. Events before the
// marker are kept. Later ones are dropped until the channel is empty, and then
// delivery resumes (WT-26, WT-38, WT-42).
func TestOverflowDropsEventsUntilTheChannelIsEmpty(t *testing.T) {
	var overflows []string
	base := zk.Config{WatchBuffer: 3}
	base.Hooks.WatchOverflow = func(path string, id zk.SessionID) { overflows = append(overflows, fmt.Sprintf("%s %v", path, id)) }
	rig.Bubble(t, 1, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		slow, err := s.Watch(ctx, "/", zk.WatchSubtree)
		must(t, err)
		quick, err := s.Watch(ctx, "/", zk.WatchSubtree)
		must(t, err)
		make := func(names ...string) {
			t.Helper()
			for _, n := range names {
				rig.Create(t, ctx, s, "/"+n, zk.Persistent)
				if got, want := drainEvents(quick.Events()), "1:/"+n; got != want { // WT-38
					t.Errorf("the other watch heard %q, want %q", got, want)
				}
			}
		}
		heard := func(want string) {
			t.Helper()
			if got := drainEvents(slow.Events()); got != want {
				t.Errorf("heard %q, want %q", got, want)
			}
		}
		make("a", "b", "c")
		heard("1:/a 1:/b 1:/c")
		make("d", "e", "f", "g", "h") // /g does not fit
		for range 3 {
			<-slow.Events()
		}
		make("i") // the marker is still there
		heard("5:/g")
		// A new read now sees everything: nothing was dropped after the marker
		// was received.
		names, _, err := s.Children(ctx, "/")
		must(t, err)
		if len(names) != 10 {
			t.Errorf("children %v, want 10", names)
		}
		make("j")
		heard("1:/j")
		make("k", "l", "m", "n", "o")
		heard("1:/k 1:/l 1:/m 5:/n")
		if n := m.Stats().WatchOverflows; n != 2 {
			t.Errorf("%d overflows, want 2", n)
		}
		if want := fmt.Sprintf("/g %v /n %v", s.ID(), s.ID()); strings.Join(overflows, " ") != want {
			t.Errorf("the hook was told %q, want %q", overflows, want)
		}
		must(t, slow.Err())
	})
}

// An event is coalesced with an equal one just before it, unless that one has
// been received (WT-42).
func TestEqualAdjacentEventsAreCoalesced(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/x", zk.Persistent)
		rig.Create(t, ctx, s, "/y", zk.Persistent)
		w, err := s.Watch(ctx, "/", zk.WatchSubtree)
		must(t, err)
		set := func(paths ...string) {
			t.Helper()
			for _, p := range paths {
				_, err := s.Set(ctx, p, nil, zk.AnyVersion)
				must(t, err)
			}
		}
		set("/x", "/x", "/x", "/y", "/x", "/x")
		must(t, s.Delete(ctx, "/x", zk.AnyVersion))
		if got := drainEvents(w.Events()); got != "3:/x 3:/y 3:/x 2:/x" {
			t.Errorf("heard %q, want %q", got, "3:/x 3:/y 3:/x 2:/x")
		}
		set("/y", "/y")
		<-w.Events()
		set("/y")
		if got := drainEvents(w.Events()); got != "3:/y" {
			t.Errorf("heard %q, want %q", got, "3:/y")
		}
	})
}

// Watches survive a partition of their member and a change of leader. Only
// States reports the suspension. Missed events arrive in order (WT-35, WT-37, TR-21).
func TestWatchesSurvivePartitionsAndElections(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Settled(t, ctx, c)
		f, other := (l+1)%3, (l+2)%3
		s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(other))
		rig.Create(t, ctx, o, "/x", zk.Persistent)
		must(t, s.Sync(ctx))
		var ears []<-chan zk.Event
		for _, k := range setters {
			ch, err := k.set(ctx, s, "/x")
			must(t, err)
			ears = append(ears, ch)
		}
		all := func() (got []string) {
			for _, ch := range ears {
				got = append(got, drainEvents(ch))
			}
			return got
		}
		must(t, c.Crash(l))
		rig.Eventually(t, "no new leader", func() bool { return o.Sync(ctx) == nil && s.Sync(ctx) == nil })
		must(t, c.Restart(ctx, l))
		must(t, c.Member(l).Ready(ctx))
		if got := strings.Join(all(), ""); got != "" { // TR-21
			t.Errorf("a change of leader: heard %q, want none", got)
		}
		c.Isolate(f)
		for st := range s.States(ctx) {
			if st == zk.StateSuspended {
				break
			}
		}
		if got := strings.Join(all(), ""); got != "" { // WT-37
			t.Errorf("suspension: heard %q, want none", got)
		}
		_, err := o.Set(ctx, "/x", nil, zk.AnyVersion)
		must(t, err)
		rig.Create(t, ctx, o, "/x/k", zk.Persistent)
		must(t, o.Delete(ctx, "/x/k", zk.AnyVersion))
		must(t, o.Delete(ctx, "/x", zk.AnyVersion))
		c.Heal()
		must(t, c.Member(f).WaitZxid(ctx, o.LastZxid()))
		got, want := strings.Join(all(), ", "), "3:/x end, 3:/x end, 4:/x end, 3:/x 4:/x 2:/x, 4:/x, 3:/x 1:/x/k 2:/x/k 2:/x"
		if got != want { // WT-35
			t.Errorf("\n got: %s\nwant: %s", got, want)
		}
	})
}

// Where an installed snapshot replaces the tree, the differences carry its
// zxid, and a read after one of them sees them all (WT-18, WT-34, WT-35).
func TestInstalledSnapshotFiresItsDifferences(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(l))
		for _, p := range []string{"/a", "/a/again", "/a/gone", "/a/set", "/a/same"} {
			rig.Create(t, ctx, o, p, zk.Persistent)
		}
		must(t, s.Sync(ctx))
		tree, err := s.Watch(ctx, "/a", zk.WatchSubtree)
		must(t, err)
		_, _, once, err := s.GetW(ctx, "/a/set")
		must(t, err)
		c.Isolate(f)
		rig.Create(t, ctx, o, "/other", zk.Persistent) // is in flight to it when the rest is written
		synctest.Wait()
		for _, op := range []zk.Op{
			zk.OpDelete("/a/again", zk.AnyVersion), zk.OpCreate("/a/again", nil, zk.Persistent), zk.OpDelete("/a/gone", zk.AnyVersion),
			zk.OpCreate("/a/new", nil, zk.Persistent), zk.OpCreate("/a/brief", nil, zk.Persistent), zk.OpDelete("/a/brief", zk.AnyVersion),
		} {
			_, err := o.Do(ctx, op)
			must(t, err)
		}
		for range 200 { // more than the log keeps
			_, err := o.Set(ctx, "/a/set", nil, zk.AnyVersion)
			must(t, err)
		}
		at := o.LastZxid()
		for _, i := range []int{l, (l + 2) % 3} {
			must(t, c.Member(i).WaitZxid(ctx, at))
			must(t, c.Member(i).Compact(ctx))
		}
		c.Heal()
		if ev := rig.Next(t, once); rig.Printed(ev) != "3:/a/set" || ev.Zxid != at { // WT-18
			t.Errorf("event %+v, the snapshot is of %v; want a change of /a/set at that zxid", ev, at)
		}
		if names, _, _ := s.Children(ctx, "/a"); fmt.Sprint(names) != "[again new same set]" {
			t.Errorf("children after the first event: %v, want %q", names, "[again new same set]")
		}
		heard := map[string]bool{}
		for len(tree.Events()) > 0 {
			ev := <-tree.Events()
			heard[rig.Printed(ev)] = true
			if ev.Zxid != at {
				t.Errorf("event %+v, the snapshot is of %v; want that zxid", ev, at)
			}
		}
		for _, want := range []string{"2:/a/again", "1:/a/again", "2:/a/gone", "1:/a/new", "3:/a/set", "5:/a"} { // WT-34
			if !heard[want] {
				t.Errorf("%s was not heard", want)
			}
			delete(heard, want)
		}
		if len(heard) > 0 {
			t.Errorf("heard too much: %v", heard)
		}
	})
}

// Two trees show that children came and went between them, but not which. A
// ZooKeeper client cannot be told, and must keep its watch (WT-34).
func TestInstalledSnapshotReportsWhatItMayHaveHidden(t *testing.T) {
	for name, row := range map[string]struct {
		ops  []zk.Op
		want string
	}{
		"one sibling came and another went": {[]zk.Op{rig.OpCreate("/app/new"), rig.OpDelete("/app/old")}, ""},
		"a sibling came and went":           {[]zk.Op{rig.OpCreate("/app/new"), rig.OpDelete("/app/new")}, "5:/app/stop"},
		"the znode came and went":           {[]zk.Op{rig.OpCreate("/app/stop"), rig.OpDelete("/app/stop")}, "5:/app/stop"},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				f := (l + 1) % 3
				s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(l))
				rig.DoAll(t, ctx, s, rig.OpCreate("/app"), rig.OpCreate("/app/old"))
				flag, err := s.Watch(ctx, "/app/stop", zk.WatchNode)
				must(t, err)
				_, _, once, err := s.ExistsW(ctx, "/app/stop")
				must(t, err)
				parent, err := s.Watch(ctx, "/app", zk.WatchChildSet)
				must(t, err)
				relayed := make(chan zk.Event, 8)
				port, err := c.Member(f).NewSession(ctx, zk.SessionConfig{Events: func(ev zk.Event) { relayed <- ev }})
				must(t, err)
				_, _, _, err = port.Listener().Stat(ctx, "/app/stop", true)
				must(t, err)
				c.Isolate(f)
				rig.Create(t, ctx, o, "/other", zk.Persistent) // is in flight to it when the rest is written
				synctest.Wait()
				rig.DoAll(t, ctx, o, row.ops...)
				for range 200 { // more than the log keeps
					rig.DoAll(t, ctx, o, rig.OpSet("/other"))
				}
				for _, i := range []int{l, (l + 2) % 3} {
					must(t, c.Member(i).WaitZxid(ctx, o.LastZxid()))
					must(t, c.Member(i).Compact(ctx))
				}
				c.Heal()
				must(t, s.Sync(ctx))
				if a, b := drainEvents(flag.Events()), drainEvents(once); a != row.want || strings.TrimSuffix(b, " end") != row.want {
					t.Errorf("the watches on /app/stop heard %q and %q, want %q", a, b, row.want)
				}
				if got := drainEvents(parent.Events()); got != "4:/app" {
					t.Errorf("the watch on /app heard %q, want a change of its children", got)
				}
				rig.Create(t, ctx, s, "/app/stop", zk.Persistent)
				if got := drainEvents(relayed); got != "1:/app/stop" {
					t.Errorf("the ZooKeeper client heard %q, want only the creation", got)
				}
			})
		})
	}
}
