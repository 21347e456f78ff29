// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/state/script"
)

var update = flag.Bool("update", false, "rewrite the expectations of the golden scripts")

// TestGoldenScripts runs the scripts of package state, with watches. Run it with
// -update to rewrite what the commands print, and read the difference.
func TestGoldenScripts(t *testing.T) {
	files, err := filepath.Glob("../../state/testdata/golden/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			watches := &scriptWatches{newTable(), map[state.SessionID]*Watcher{}, map[string]*Receiver{}}
			now, err := script.Play(string(text), watches, func(*state.State) error { return nil })
			if err != nil {
				t.Fatal(err)
			}
			if *update {
				if err := os.WriteFile(file, []byte(now), 0o666); err != nil {
					t.Fatal(err)
				}
			} else if now != string(text) {
				t.Error(script.Difference(now, string(text)))
			}
		})
	}
}

// scriptWatches has the watches of a script. Each session has one receiver for
// all its watches, as on a connection.
type scriptWatches struct {
	table     *Table
	watchers  map[state.SessionID]*Watcher
	receivers map[string]*Receiver // by the session's name
}

func (s *scriptWatches) Opened(id state.SessionID, ids []state.Identity) {
	s.watchers[id] = newWatcher(id)
	s.Identified(id, ids)
}

func (s *scriptWatches) Identified(id state.SessionID, ids []state.Identity) {
	s.watchers[id].ids.Store(&ids)
}

func (s *scriptWatches) Changed(st *state.State) {
	for _, c := range st.Changes {
		s.table.Fire([]state.Change{c}, st.Zxid)
	}
	for _, id := range st.Ended {
		if w := s.watchers[id]; w != nil && st.Session(id) == nil {
			delete(s.watchers, id)
			s.table.EndSession(w, state.ErrSessionExpired)
		}
	}
}

func (s *scriptWatches) Replaced(old, now *state.State) { s.table.FireDifferences(old, now) }

// Heard lists the events since the last call, session by session.
func (s *scriptWatches) Heard() (list []string) {
	names := [...]string{EventCreated: "created", "deleted", "changed", "children"}
	for _, name := range slices.Sorted(maps.Keys(s.receivers)) {
		r := s.receivers[name].Sink.(*recorder)
		for _, ev := range r.events {
			if ev.Expired {
				list = append(list, name+" hears session expired")
			} else {
				list = append(list, fmt.Sprintf("%s hears %s %s %v", name, names[ev.Type], ev.Path, ev.Zxid))
			}
		}
		r.events = nil
	}
	return list
}

func (s *scriptWatches) receiver(name string) *Receiver {
	if r := s.receivers[name]; r == nil || r.ended {
		s.receivers[name] = &Receiver{Sink: &recorder{}}
	}
	return s.receivers[name]
}

func (s *scriptWatches) Watch(name string, id state.SessionID, kind, path string) {
	s.table.Register(s.watchers[id], s.receiver(name), path, kinds[kind])
}

func (s *scriptWatches) Unwatch(name string, _ state.SessionID, kind, path string, dry bool) (found bool) {
	try := s.table.Remove
	if dry {
		try = s.table.Has
	}
	_, one := kinds[kind]
	for called, k := range kinds {
		if !one || called == kind {
			found = try(s.receiver(name), path, k) || found
		}
	}
	return found
}

func (s *scriptWatches) Watches() int {
	count, _ := s.table.Counts()
	return count
}

// A call may pass its session's check just before the session ends. One that has moved,
// or whose member has closed, lives on elsewhere, and must not be called expired (SS-32).
func TestLateWatchGetsTheReasonForItsSessionsEnd(t *testing.T) {
	st := state.New()
	read := func(fn func(*state.State)) { fn(st) }
	for _, why := range []state.Code{state.ErrSessionExpired, state.ErrSessionMoved, state.ErrClosed} {
		table, w, listener := newTable(), newWatcher(1), &Receiver{Sink: &recorder{}}
		w.Adopt(listener)
		table.EndSession(w, why)
		table.EndSession(w, state.ErrClosed) // the first reason stays, as it does in the lease
		for _, r := range []*Receiver{listener, {Sink: &recorder{}}} {
			if got := table.Register(w, r, "/a", OnceData); got != why {
				t.Errorf("Register: got %v, want %v", got, why)
			}
			if got := table.Resume(w, r, 0, Set{Persistent: []string{"/a"}}, read); got != why {
				t.Errorf("Resume: got %v, want %v", got, why)
			}
		}
	}
}
