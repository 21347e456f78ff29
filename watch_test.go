// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"pgregory.net/rapid"
)

// watched is a state with what surrounds it on a member: the leader's stamp, watches, and the handles of sessions.
type watched struct {
	*state.State
	stamp state.Stamp
	table *watchTable
	lives map[SessionID]*hostedSession
}

func newWatched() *watched { return newWatchedOf(state.NewestFormat) }

func newWatchedOf(format uint64) *watched {
	w := &watched{State: state.New(), table: newWatchTable(), lives: map[SessionID]*hostedSession{}}
	w.stamp = state.Stamp{Now: 1000, Feature: format, Term: 1}
	w.OpenEpoch(state.Epoch{Cluster: "c", Members: []state.Member{{ID: "m1", Storage: "s1", Addr: "a1"}}}, w.stamp)
	w.reshape(state.Server{ID: "m1", Voter: true})
	return w
}

// reshape gives the ensemble another configuration.
func (w *watched) reshape(servers ...state.Server) {
	w.Configure(servers)
	w.settle()
}

// settle carries out the effects of what was applied, as the state machine does.
func (w *watched) settle() {
	for _, c := range w.Changes {
		w.table.fire([]state.Change{c}, w.Zxid)
	}
	w.Changes = nil
	for _, id := range w.Ended {
		if l := w.lives[id]; l != nil && w.Session(id) == nil {
			delete(w.lives, id)
			w.table.endSession(l, StateExpired)
		}
	}
	w.Ended = nil
}

func (w *watched) do(q state.Request) state.Outcome {
	w.Advance(w.stamp)
	out := w.Apply(state.AppendRequest(nil, &q), "m1", w.stamp)
	w.settle()
	return out
}

// newWatcher returns as much of a session as a watch table needs.
func newWatcher(id SessionID) *hostedSession {
	return &hostedSession{handle: handle{id: id, limits: limits{watches: defaultWatches}}}
}

// handle is what a member has of a session.
func (w *watched) handle(id SessionID, ids ...state.Identity) *hostedSession {
	l := newWatcher(id)
	l.ids.Store(&ids)
	w.lives[id] = l
	return l
}

func (w *watched) open() SessionID {
	out := w.do(state.Request{Kind: state.ReqOpen, Timeout: 10_000, Password: "pw"})
	w.handle(out.ID)
	return out.ID
}

func (w *watched) txn(id SessionID, ops ...Op) state.Outcome {
	return w.do(state.Request{Kind: state.ReqTxn, Session: id, AttachZxid: w.Session(id).AttachZxid, Ops: steps(ops...)})
}

// steps are the state's own.
func steps(ops ...Op) []state.Op {
	list := make([]state.Op, len(ops))
	for i := range ops {
		list[i] = *ops[i].step()
	}
	return list
}

// tester is what a testing.TB and a rapid.T have in common.
type tester interface {
	Helper()
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

func written(t tester, s *state.State) []byte {
	t.Helper()
	var b bytes.Buffer
	f := s.Freeze()
	if _, err := f.Write(&b, func(fn func()) { fn() }); err != nil {
		t.Fatal(err)
	}
	for f.View.Close(7) {
	}
	return b.Bytes()
}

// restored is the state after a snapshot and its restoration, which verify each other.
func restored(t tester, s *state.State) *state.State {
	t.Helper()
	got, err := state.ReadSnapshot(bytes.NewReader(written(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if got.Digest() != s.Digest() {
		t.Fatalf("the state is not what its znodes make it")
	}
	return got
}

// listing prints everything that clients can see of all znodes, in order.
func listing(s *state.State) (out []string) {
	var visit func(n *state.Znode) bool
	visit = func(n *state.Znode) bool {
		st := n.Stat()
		out = append(out, fmt.Sprintf("%s %q null=%v %+v acl=%v", n.Path(), n.Data(), n.Null, publicStat(st), n.ACL().Entries()))
		state.ChildrenAfter(&n.Content, n.Path(), "", visit)
		return true
	}
	visit(s.Find("/"))
	return out
}

func sameListing(t testing.TB, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("znodes differ:\n got %q\nwant %q", got, want)
	}
}

// nothingKept tests that closed views have left nothing behind.
func nothingKept(t testing.TB, s *state.State) {
	t.Helper()
	if n := s.Size(); n.Kept != 0 {
		t.Fatalf("%d bytes are kept", n.Kept)
	}
}

// A watch's error is known when the last event is, although the handle ends a moment later (WT-40).
func TestWatchErrWaitsForHandle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := idleManager(Config{})
		l := newHosted(m, 1, 1, SessionConfig{Timeout: time.Minute}, time.Now())
		w := &Watch{s: &Session{handle: &l.handle}, ctx: t.Context(), r: &receiver{session: l, ch: make(chan Event, 3)}}
		m.watches.register(w.r, "/x", false, watchPersistent)
		got := make(chan error, 1)
		go func() {
			for range w.Events() {
			}
			got <- w.Err()
		}()
		m.watches.endSession(l, StateExpired)
		synctest.Wait()
		l.finish(StateExpired, ErrSessionExpired)
		if err := <-got; !errors.Is(err, ErrSessionExpired) {
			t.Error(err)
		}
	})
}

// Whoever receives an overflow marker reads again, and sees the whole request of which it is. So it is told no more of that, even if it has room again,
// and all of what comes later (WT-20).
func TestOverflowIsOfTheWholeRequest(t *testing.T) {
	m := idleManager(Config{})
	l := newHosted(m, 1, 1, SessionConfig{Timeout: time.Minute}, time.Now())
	slow := &receiver{session: l, ch: make(chan Event, 5)}
	var told []Event
	marked := false
	reads := &receiver{session: l, sink: func(Event) { // once there is a marker it reads for the other one, while the request goes on
		for marked = marked || len(slow.ch) == cap(slow.ch)-1; marked && len(slow.ch) > 0; {
			told = append(told, <-slow.ch)
		}
	}}
	m.watches.register(slow, "/", false, watchRecursive)
	m.watches.register(reads, "/", false, watchRecursive)
	for zxid := range Zxid(2) {
		changes := make([]state.Change, 10)
		for i := range changes {
			changes[i] = state.Change{Kind: state.Created, Path: fmt.Sprintf("/%d-%d", zxid, i)}
		}
		m.watches.fire(changes, zxid)
	}
	var got []string
	for _, ev := range told {
		got = append(got, ev.Type.String()+" "+ev.Path)
	}
	want := []string{"created /0-0", "created /0-1", "created /0-2", "overflow /0-3", "created /1-0", "created /1-1", "created /1-2", "created /1-3", "created /1-4", "created /1-5", "created /1-6", "created /1-7", "created /1-8", "created /1-9"}
	if !slices.Equal(got, want) {
		t.Errorf("it was told %q", got)
	}
}

// observed is what a watch of each kind is to keep its owner informed of.
func observed(s *state.State, kind, path string) string {
	n := s.Find(path)
	children := func(n *state.Znode) string {
		var names []string
		state.ChildrenAfter(&n.Content, n.Path(), "", func(c *state.Znode) bool {
			names = append(names, fmt.Sprintf("%s:%d", c.Path(), c.Czxid))
			return true
		})
		return strings.Join(names, " ")
	}
	if n == nil && kind != "recursive" {
		return ""
	}
	switch kind {
	case "data":
		return fmt.Sprint(n.Czxid, n.Mzxid)
	case "child":
		return fmt.Sprint(n.Czxid, children(n))
	case "childset":
		return children(n)
	case "persistent":
		return fmt.Sprint(n.Czxid, n.Mzxid, children(n))
	}
	var all []string
	var visit func(n *state.Znode) bool
	visit = func(n *state.Znode) bool {
		all = append(all, fmt.Sprint(n.Path(), n.Czxid, n.Mzxid))
		state.ChildrenAfter(&n.Content, n.Path(), "", visit)
		return true
	}
	if n != nil {
		visit(n)
	}
	return strings.Join(all, " ")
}

// Whatever happened between two states, each watch whose owner would read something else hears of it when a snapshot
// replaces one by the other, and a watch where nothing happened hears nothing (WT-34, WT-35).
func TestDifference(t *testing.T) {
	kinds := []string{"data", "child", "persistent", "recursive", "childset"}
	paths := []string{"/", "/a", "/a/b", "/a/b/c", "/a/d", "/e"}
	rapid.Check(t, func(t *rapid.T) {
		w := newWatched()
		id := w.open()
		act := func(label string) {
			for range rapid.IntRange(0, 12).Draw(t, label) {
				path := rapid.SampledFrom(paths[1:]).Draw(t, "path")
				w.txn(id, rapid.SampledFrom([]Op{
					OpCreate(path, nil, Persistent), OpCreate(path, nil, Parents), OpSet(path, nil, AnyVersion), OpDelete(path, AnyVersion),
					{&state.Op{Kind: state.DeleteTree, Path: path}},
				}).Draw(t, "op"))
			}
		}
		act("before")
		old := restored(t, w.State)
		act("meanwhile")
		// Any set of watches, each with a receiver of its own: some walks cover others.
		table := newWatchTable()
		l := newWatcher(id)
		l.ids.Store(&[]state.Identity{})
		type ear struct {
			kind, path string
			events     []Event
		}
		var ears []*ear
		for _, path := range paths {
			for _, kind := range kinds {
				if !rapid.Bool().Draw(t, kind+path) {
					continue
				}
				if kind == "child" && old.Find(path) == nil {
					continue // there is no such watch
				}
				e := &ear{kind: kind, path: path}
				ears = append(ears, e)
				r := &receiver{session: l, sink: func(ev Event) { e.events = append(e.events, ev) }}
				for _, k := range watchKeys(kind, path) {
					table.register(r, k.path, k.child, k.mode)
				}
			}
		}
		table.fireDifferences(old, w.State)
		for _, e := range ears {
			before, after := observed(old, e.kind, e.path), observed(w.State, e.kind, e.path)
			if before != after && len(e.events) == 0 {
				t.Fatalf("%s on %s heard nothing: %q became %q", e.kind, e.path, before, after)
			}
			for _, ev := range e.events {
				if ev.Zxid != w.Zxid { // WT-18
					t.Fatalf("%s on %s: event %+v, the state is of %v", e.kind, e.path, ev, w.Zxid)
				}
			}
		}
	})
}

// Who watches hears the same of a tree that is deleted at once as of its znodes one by one, also where there is no room for all of it.
func TestDeletedTreeIsTold(t *testing.T) {
	kinds := []string{"data", "child", "persistent", "recursive"}
	paths := []string{"/", "/a", "/a/b", "/a/b/c", "/a/b/d", "/a/e", "/a/e/c", "/f"}
	rapid.Check(t, func(t *rapid.T) {
		w := newWatched()
		id := w.open()
		l := newWatcher(id)
		l.ids.Store(&[]state.Identity{})
		tables := [2]*watchTable{newWatchTable(), newWatchTable()}
		var heard [2][]string
		var channels [2][]chan Event
		for range rapid.IntRange(1, 4).Draw(t, "rounds") {
			for _, path := range paths[1:] {
				switch rapid.IntRange(0, 2).Draw(t, "make "+path) {
				case 1:
					w.txn(id, OpCreate(path, nil, Parents))
				case 2:
					w.txn(id, OpCreate(path, nil, Parents).WithACL(ACL{PermAll &^ PermRead, "world", "anyone"}))
				}
			}
			for range rapid.IntRange(0, 6).Draw(t, "watches") {
				kind, path := rapid.SampledFrom(kinds).Draw(t, "kind"), rapid.SampledFrom(paths).Draw(t, "path")
				room := rapid.IntRange(0, 6).Draw(t, "room")
				for i, table := range tables {
					r := &receiver{session: l, sink: func(ev Event) { heard[i] = append(heard[i], fmt.Sprintf("%s %s: %+v", kind, path, ev)) }}
					if room > 2 {
						r = &receiver{session: l, ch: make(chan Event, room)}
						channels[i] = append(channels[i], r.ch)
					}
					for _, k := range watchKeys(kind, path) {
						table.register(r, k.path, k.child, k.mode)
					}
				}
			}
			w.Advance(w.stamp)
			deletion := state.Op{Kind: state.DeleteTree, Path: rapid.SampledFrom(paths[1:]).Draw(t, "gone")}
			w.Apply(state.AppendRequest(nil, &state.Request{Kind: state.ReqTxn, Session: id, AttachZxid: w.Session(id).AttachZxid, Ops: []state.Op{deletion}}), "m1", w.stamp)
			tables[0].fire(w.Changes, w.Zxid)
			var single []state.Change
			for _, c := range w.Changes {
				c.Each(func(one state.Change) {
					single = append(single, state.Change{Kind: one.Kind, Path: one.Path, ACL: one.ACL})
				})
			}
			w.Changes = nil
			tables[1].fire(single, w.Zxid)
			for i, list := range channels {
				for k, ch := range list {
					for len(ch) > 0 {
						heard[i] = append(heard[i], fmt.Sprintf("channel %d: %+v", k, <-ch))
					}
				}
			}
			if !slices.Equal(heard[0], heard[1]) {
				t.Fatalf("of the tree %q, one by one %q", heard[0], heard[1])
			}
		}
		if len(tables[0].dirs.paths) > 0 != (len(tables[0].data.at)+len(tables[0].child.at)+len(tables[0].subtree.at) > 0) {
			t.Fatalf("of %d watches it knows the directories %v", tables[0].count, tables[0].dirs.paths)
		}
	})
}

// The differences, one by one (WT-34).
func TestDifferences(t *testing.T) {
	for _, tc := range []struct{ name, before, meanwhile, want string }{
		{"nothing", "+/a +/a/b", "", ""},
		{"elsewhere", "+/a", "+/e", ""},
		{"set twice", "+/a", "=/a =/a", "data 3:/a, persistent 3:/a, recursive 3:/a"},
		{"created", "", "+/a", "data 1:/a, persistent 1:/a, recursive 1:/a"},
		{"created and set", "", "+/a =/a", "data 1:/a, persistent 1:/a, recursive 1:/a"},
		{"created and deleted", "", "+/a -/a", ""},
		{"deleted", "+/a", "-/a", "data 2:/a, child 2:/a, persistent 2:/a, recursive 2:/a"},
		{"created again", "+/a", "-/a +/a", "data 2:/a, child 2:/a, persistent 2:/a 1:/a, recursive 2:/a 1:/a"},
		{"with a child", "", "+/a +/a/b", "data 1:/a, persistent 1:/a 4:/a, recursive 1:/a 1:/a/b, childset 4:/a"},
		{"a child created", "+/a", "+/a/b", "child 4:/a, persistent 4:/a, recursive 1:/a/b, childset 4:/a"},
		{"a child created and deleted", "+/a", "+/a/b -/a/b", "child 4:/a, persistent 4:/a, childset 4:/a"},
		{"a child set", "+/a +/a/b", "=/a/b", "recursive 3:/a/b"},
		{"a child created again", "+/a +/a/b", "-/a/b +/a/b", "child 4:/a, persistent 4:/a, recursive 2:/a/b 1:/a/b, childset 4:/a"},
		{"an ACL set", "+/a", "!/a", ""},
		{"deleted with a child", "+/a +/a/b", "-/a/b -/a", "data 2:/a, child 4:/a, persistent 4:/a 2:/a, recursive 2:/a/b 2:/a, childset 4:/a"},
		{"created again without its child", "+/a +/a/b", "-/a/b -/a +/a",
			"data 2:/a, child 4:/a, persistent 4:/a 2:/a 1:/a, recursive 2:/a/b 2:/a 1:/a, childset 4:/a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWatched()
			id := w.open()
			play := func(script string) {
				for _, step := range strings.Fields(script) {
					path := step[1:]
					out := w.txn(id, map[byte]Op{
						'+': OpCreate(path, nil, Persistent), '=': OpSet(path, nil, AnyVersion), '-': OpDelete(path, AnyVersion),
						'!': OpSetACL(path, OpenACL(), AnyVersion),
					}[step[0]])
					if out.Code != 0 {
						t.Fatalf("%s: %v", step, out.Code)
					}
				}
			}
			play(tc.before)
			old := restored(t, w.State)
			play(tc.meanwhile)
			// Each kind by itself, and all together: a walk that comes by anyway fires the same.
			for _, together := range []bool{false, true} {
				table := newWatchTable()
				l := newWatcher(id)
				l.ids.Store(&[]state.Identity{})
				var got []string
				heard := map[string][]string{}
				kinds := []string{"data", "child", "persistent", "recursive", "childset"}
				for _, kind := range kinds {
					if kind == "child" && old.Find("/a") == nil {
						continue // there is no such watch
					}
					r := &receiver{session: l, sink: func(ev Event) { heard[kind] = append(heard[kind], fmt.Sprintf("%d:%s", ev.Type, ev.Path)) }}
					for _, k := range watchKeys(kind, "/a") {
						table.register(r, k.path, k.child, k.mode)
					}
					if !together {
						table.fireDifferences(old, w.State)
						table = newWatchTable()
					}
				}
				table.fireDifferences(old, w.State)
				for _, kind := range kinds {
					if heard[kind] != nil {
						got = append(got, kind+" "+strings.Join(heard[kind], " "))
					}
				}
				if got := strings.Join(got, ", "); got != tc.want {
					t.Errorf("together %v\n got: %s\nwant: %s", together, got, tc.want)
				}
			}
		})
	}
}

// Two configurations may have been committed at one zxid: their difference is one all the same (WT-34).
func TestConfigDifference(t *testing.T) {
	w := newWatched()
	l := newWatcher(w.open())
	l.ids.Store(&[]state.Identity{})
	w.reshape(state.Server{ID: "m1", Voter: true}, state.Server{ID: "m2", Voter: true})
	old := restored(t, w.State)
	w.reshape(state.Server{ID: "m1", Voter: true})
	if old.Zxid != w.Zxid {
		t.Fatalf("zxid %v was %v", w.Zxid, old.Zxid)
	}
	for _, kind := range []string{"data", "persistent", "recursive"} {
		var heard []Event
		table := newWatchTable()
		r := &receiver{session: l, sink: func(ev Event) { heard = append(heard, ev) }}
		for _, k := range watchKeys(kind, "/zookeeper/config") {
			table.register(r, k.path, k.child, k.mode)
		}
		table.fireDifferences(old, w.State)
		if want := []Event{{Type: EventChanged, Path: "/zookeeper/config", Zxid: w.Zxid}}; !slices.Equal(heard, want) {
			t.Errorf("%s heard %+v", kind, heard)
		}
		table.fireDifferences(w.State, restored(t, w.State))
		if len(heard) != 1 {
			t.Errorf("%s heard %+v of nothing", kind, heard[1:])
		}
	}
}
