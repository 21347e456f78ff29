// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
	"pgregory.net/rapid"
)

// A consumer that gets the overflow marker reads again, and sees the whole
// request. So it gets no more events of that request, even if it has room again,
// and all events of later ones (WT-20).
func TestOverflowCoversTheWholeRequest(t *testing.T) {
	table, w, slow := newTable(), newWatcher(1), make(channel, 5)
	var got []string
	marked := false
	drain := Func(func(Event) { // once there is a marker it empties slow, while the request goes on
		for marked = marked || len(slow) == cap(slow)-1; marked && len(slow) > 0; {
			ev := <-slow
			got = append(got, map[EventType]string{EventCreated: "+", EventOverflow: "!"}[ev.Type]+ev.Path)
		}
	})
	table.Register(w, &Receiver{Sink: slow}, "/", Subtree)
	table.Register(w, &Receiver{Sink: drain}, "/", Subtree)
	for zxid := range state.Zxid(2) {
		changes := make([]state.Change, 10)
		for i := range changes {
			changes[i] = state.Change{Kind: state.Created, Path: fmt.Sprintf("/%d-%d", zxid, i)}
		}
		table.Fire(changes, zxid)
	}
	const want = "+/0-0 +/0-1 +/0-2 !/0-3 +/1-0 +/1-1 +/1-2 +/1-3 +/1-4 +/1-5 +/1-6 +/1-7 +/1-8 +/1-9"
	if got := strings.Join(got, " "); got != want {
		t.Errorf("got %s, want %v", got, want)
	}
}

// The deletion of a tree gives the same events as that of its znodes one by one,
// also where a channel has no room for all of them.
func TestDeletedTreeFiresLikeSingleDeletes(t *testing.T) {
	names := []string{"data", "child", "persistent", "recursive"}
	paths := []string{"/", "/a", "/a/b", "/a/b/c", "/a/b/d", "/a/e", "/a/e/c", "/f"}
	rapid.Check(t, func(t *rapid.T) {
		st := newTree()
		tables, watchers := [2]*Table{newTable(), newTable()}, [2]*Watcher{newWatcher(1), newWatcher(1)}
		var got [2][]string
		var channels [2][]channel
		for range rapid.IntRange(1, 4).Draw(t, "rounds") {
			for _, path := range paths[1:] {
				op := create(path, state.Parents)
				switch rapid.IntRange(0, 2).Draw(t, "make "+path) {
				case 1:
					st.do(op)
				case 2:
					op.ACL = []state.ACL{{Perm: state.PermAll &^ state.PermRead, Scheme: "world", ID: "anyone"}}
					st.do(op)
				}
			}
			for range rapid.IntRange(0, 6).Draw(t, "watches") {
				kind, path := rapid.SampledFrom(names).Draw(t, "kind"), rapid.SampledFrom(paths).Draw(t, "path")
				room := rapid.IntRange(0, 6).Draw(t, "room")
				for i, table := range tables {
					var sink Sink = Func(func(ev Event) { got[i] = append(got[i], fmt.Sprintf("%s %s: %+v", kind, path, ev)) })
					if room > Reserve {
						ch := make(channel, room)
						sink, channels[i] = ch, append(channels[i], ch)
					}
					table.Register(watchers[i], &Receiver{Sink: sink}, path, kinds[kind])
				}
			}
			st.do(state.Op{Kind: state.DeleteTree, Path: rapid.SampledFrom(paths[1:]).Draw(t, "gone")})
			tables[0].Fire(st.Changes, st.Zxid)
			var single []state.Change
			for _, c := range st.Changes {
				c.Each(func(one state.Change) {
					single = append(single, state.Change{Kind: one.Kind, Path: one.Path, ACL: one.ACL})
				})
			}
			tables[1].Fire(single, st.Zxid)
			for i, list := range channels {
				for k, ch := range list {
					for len(ch) > 0 {
						got[i] = append(got[i], fmt.Sprintf("channel %d: %+v", k, <-ch))
					}
				}
			}
			if !slices.Equal(got[0], got[1]) {
				t.Fatalf("of the tree %q, one by one %q; want the same", got[0], got[1])
			}
		}
		table := tables[0]
		if watched := len(table.data.at)+len(table.child.at)+len(table.subtree.at) > 0; watched != (len(table.dirs.paths) > 0) {
			t.Fatalf("with %d watches the table knows the directories %v, want directories exactly while it has watches", table.count, table.dirs.paths)
		}
	})
}

var allKinds = []string{"data", "child", "persistent", "recursive", "childset"}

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

// When a snapshot replaces the state, each watch whose owner would read something
// else gets an event, whatever happened in between (WT-34, WT-35).
func TestSnapshotFiresEveryAffectedWatch(t *testing.T) {
	paths := []string{"/", "/a", "/a/b", "/a/b/c", "/a/d", "/e"}
	rapid.Check(t, func(t *rapid.T) {
		st := newTree()
		changed := map[string]bool{}
		act := func(label string) {
			clear(changed)
			for range rapid.IntRange(0, 12).Draw(t, label) {
				path := rapid.SampledFrom(paths[1:]).Draw(t, "path")
				st.do(rapid.SampledFrom([]state.Op{
					create(path, 0), create(path, state.Parents),
					change(state.Set, path), change(state.Delete, path), {Kind: state.DeleteTree, Path: path},
				}).Draw(t, "op"))
				for _, c := range st.Changes {
					c.Each(func(c state.Change) { changed[c.Path] = changed[c.Path] || c.Kind != state.Children })
				}
			}
		}
		act("before")
		old := st.snapshot(t)
		act("meanwhile")
		// Any set of watches, so that some walks cover others.
		type watched struct {
			kind, path string
			*recorder
		}
		table, w := newTable(), newWatcher(1)
		var watches []watched
		for _, path := range paths {
			for _, kind := range allKinds {
				if rapid.Bool().Draw(t, kind+path) && (kind != "child" || old.Find(path) != nil) {
					watches = append(watches, watched{kind, path, record(table, w, kind, path)})
				}
			}
		}
		table.FireDifferences(old, st.State)
		for _, x := range watches {
			before, after := observed(old, x.kind, x.path), observed(st.State, x.kind, x.path)
			if before != after && len(x.events) == 0 {
				t.Fatalf("%s on %s got no event: %q became %q", x.kind, x.path, before, after)
			}
			for _, path := range paths { // also if the change has left no trace
				covered := x.kind == "recursive" && zkpath.Within(path, x.path) ||
					path == x.path && (x.kind == "data" || x.kind == "persistent")
				told := func(ev Event) bool { return ev.Path == path || ev.Type == EventOverflow }
				if changed[path] && covered && !slices.ContainsFunc(x.events, told) {
					t.Fatalf("%s on %s got %+v, want an event for %s or an overflow", x.kind, x.path, x.events, path)
				}
			}
			for _, ev := range x.events {
				if ev.Zxid != st.Zxid { // WT-18
					t.Fatalf("%s on %s: event %+v, the state is of %v; want that zxid", x.kind, x.path, ev, st.Zxid)
				}
			}
		}
	})
}

// The events of each kind of difference, for each kind of watch (WT-34).
func TestSnapshotEvents(t *testing.T) {
	for _, tc := range []struct{ name, before, meanwhile, want string }{
		{"nothing", "+/a +/a/b", "", ""},
		{"elsewhere", "+/a", "+/e", ""},
		{"set twice", "+/a", "=/a =/a", "data 3:/a, persistent 3:/a, recursive 3:/a"},
		{"created", "", "+/a", "data 1:/a, persistent 1:/a, recursive 1:/a"},
		{"created and set", "", "+/a =/a", "data 1:/a, persistent 1:/a 5:/a, recursive 1:/a 5:/a, childset 5:/a"},
		{"created and deleted", "", "+/a -/a", "data 5:/a, persistent 5:/a, recursive 5:/a, childset 5:/a"},
		{"created twice", "", "+/a -/a +/a", "data 1:/a, persistent 1:/a 5:/a, recursive 1:/a 5:/a, childset 5:/a"},
		{"a sibling replaced", "+/e", "-/e +/e +/f", ""},
		{"deleted", "+/a", "-/a", "data 2:/a, child 2:/a, persistent 2:/a 5:/a, recursive 2:/a 5:/a, childset 5:/a"},
		{"created again", "+/a", "-/a +/a", "data 2:/a, child 2:/a, persistent 2:/a 1:/a 5:/a, recursive 2:/a 1:/a 5:/a, childset 5:/a"},
		{"with a child", "", "+/a +/a/b", "data 1:/a, persistent 1:/a 4:/a, recursive 1:/a 1:/a/b, childset 4:/a"},
		{"a child created", "+/a", "+/a/b", "child 4:/a, persistent 4:/a, recursive 1:/a/b, childset 4:/a"},
		{"a child created and deleted", "+/a", "+/a/b -/a/b", "child 4:/a, persistent 4:/a, recursive 5:/a, childset 4:/a"},
		{"one of two children deleted", "+/a", "+/a/b +/a/c -/a/b", "child 4:/a, persistent 4:/a, recursive 1:/a/c 5:/a, childset 4:/a"},
		{"a child set", "+/a +/a/b", "=/a/b", "recursive 3:/a/b"},
		{"a child created again", "+/a +/a/b", "-/a/b +/a/b", "child 4:/a, persistent 4:/a, recursive 2:/a/b 1:/a/b 5:/a, childset 4:/a"},
		{"an ACL set", "+/a", "!/a", ""},
		{"deleted with a child", "+/a +/a/b", "-/a/b -/a", "data 2:/a, child 4:/a, persistent 4:/a 2:/a 5:/a, recursive 2:/a/b 2:/a 5:/a, childset 4:/a 5:/a"},
		{"created again without its child", "+/a +/a/b", "-/a/b -/a +/a",
			"data 2:/a, child 4:/a, persistent 4:/a 2:/a 1:/a 5:/a, recursive 2:/a/b 2:/a 1:/a 5:/a, childset 4:/a 5:/a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			st := newTree()
			play := func(script string) {
				for step := range strings.FieldsSeq(script) {
					path := step[1:]
					out := st.do(map[byte]state.Op{
						'+': create(path, 0), '=': change(state.Set, path), '-': change(state.Delete, path),
						'!': {Kind: state.SetACL, Path: path, Version: -1, ACL: st.Find("/").ACL().Entries()},
					}[step[0]])
					if out.Code != 0 {
						t.Fatalf("%s: got %v, want success", step, out.Code)
					}
				}
			}
			play(tc.before)
			old := st.snapshot(t)
			play(tc.meanwhile)
			// Each kind alone, and all together: a walk for another watch fires the same.
			for _, together := range []bool{false, true} {
				table, recorders := newTable(), map[string]*recorder{}
				for _, kind := range allKinds {
					if kind == "child" && old.Find("/a") == nil {
						continue // there is no such watch
					}
					recorders[kind] = record(table, newWatcher(1), kind, "/a")
					if !together {
						table.FireDifferences(old, st.State)
						table = newTable()
					}
				}
				table.FireDifferences(old, st.State)
				var got []string
				for _, kind := range allKinds {
					if r := recorders[kind]; r != nil && r.events != nil {
						for _, ev := range r.events {
							kind += fmt.Sprintf(" %d:%s", ev.Type, ev.Path)
						}
						got = append(got, kind)
					}
				}
				if got := strings.Join(got, ", "); got != tc.want {
					t.Errorf("together %v\n got: %s\nwant: %s", together, got, tc.want)
				}
			}
		})
	}
}

// Two configurations may be committed at one zxid, and still differ (WT-34).
func TestSnapshotFiresConfigChangeAtSameZxid(t *testing.T) {
	st := newTree()
	st.Configure([]state.Server{{ID: "m1", Voter: true}, {ID: "m2", Voter: true}})
	old := st.snapshot(t)
	st.Configure([]state.Server{{ID: "m1", Voter: true}})
	if old.Zxid != st.Zxid {
		t.Fatalf("zxid %v was %v, want no change", st.Zxid, old.Zxid)
	}
	for _, kind := range []string{"data", "persistent", "recursive"} {
		table := newTable()
		r := record(table, newWatcher(1), kind, state.ConfigPath)
		table.FireDifferences(old, st.State)
		if want := []Event{{Type: EventChanged, Path: state.ConfigPath, Zxid: st.Zxid}}; !slices.Equal(r.events, want) {
			t.Errorf("%s got %+v, want %+v", kind, r.events, want)
		}
		table.FireDifferences(st.State, st.snapshot(t))
		if len(r.events) != 1 {
			t.Errorf("%s got %+v without a change", kind, r.events[1:])
		}
	}
}

// A waiter must learn that its own znode is gone before it learns that of its
// predecessor, whatever their names (WT-35).
func TestDifferencesEndGrantsFirst(t *testing.T) {
	st := newTree()
	for _, path := range []string{"/a", "/gone", "/kept", "/replaced", "/z"} {
		st.do(create(path, 0))
	}
	old := st.snapshot(t)
	for _, path := range []string{"/a", "/gone", "/replaced", "/z"} {
		st.do(change(state.Delete, path))
	}
	st.do(create("/replaced", 0))
	for own, want := range map[string]string{"/gone": "/gone /z /a", "/replaced": "/z /replaced /a", "/kept": "/z /a"} {
		table, w := newTable(), newWatcher(1)
		var deleted []string
		sink := Func(func(ev Event) {
			if ev.Type == EventDeleted {
				deleted = append(deleted, ev.Path)
			}
		})
		table.Register(w, &Receiver{Sink: sink}, "/a", OnceData)
		table.Register(w, &Receiver{Sink: sink, Grant: true}, own, Data)
		table.Register(w, &Receiver{Sink: sink}, "/z", OnceData)
		table.FireDifferences(old, st.State)
		if got := strings.Join(deleted, " "); got != want {
			t.Errorf("with a grant on %s: got the deletions %q, want %q", own, got, want)
		}
	}
}
