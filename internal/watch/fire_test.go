// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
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
