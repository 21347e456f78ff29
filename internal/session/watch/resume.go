// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"runtime"

	"github.com/zk/zk/internal/state"
)

// Set lists the paths of the watches that a ZooKeeper client sets again after a
// reconnect.
type Set struct {
	Data, Exist, Child, Persistent, Recursive []string
}

func (s *Set) weight() (sum int) {
	for _, paths := range [...][]string{s.Data, s.Exist, s.Child, s.Persistent, s.Persistent, s.Recursive} {
		for _, p := range paths {
			sum += state.Weight(p)
		}
	}
	return sum
}

// next removes the first watch from the set and returns it. ok is false if the
// set is empty.
//
// It also checks whether the client has missed an event for that watch. The
// since parameter is the last zxid that the client has seen. If the state t
// shows a later change that should have fired the watch, next returns the type
// of the missed event.
func (s *Set) next(t *state.State, since state.Zxid) (path string, kind Kind, missed EventType, ok bool) {
	take := func(paths *[]string) bool {
		if ok = len(*paths) > 0; ok {
			path, *paths = (*paths)[0], (*paths)[1:]
		}
		return ok
	}
	switch {
	case take(&s.Data):
		kind = OnceData
		if n := t.Find(path); n == nil {
			missed = EventDeleted
		} else if n.Mzxid > since {
			missed = EventChanged
		}
	case take(&s.Exist):
		kind = OnceData
		if t.Find(path) != nil {
			missed = EventCreated
		}
	case take(&s.Child):
		kind = OnceChildren
		if n := t.Find(path); n == nil {
			missed = EventDeleted
		} else if n.Pzxid() > since {
			missed = EventChildren
		}
	case take(&s.Persistent):
		kind = Node
	case take(&s.Recursive):
		kind = Subtree
	}
	return path, kind, missed, ok
}

// Resume sets a ZooKeeper client's watches again after a reconnect. The since
// parameter is the last zxid that the client has seen. If a one-shot watch has
// missed a later change, the watch fires immediately instead of being set, with
// zxid -1 in the event.
//
// read must call its argument under the state's read lock. Resume works in
// steps and calls read for each step, so that writes can proceed in between.
//
// Resume returns the same codes as Register. If it returns ErrThrottled, it has
// set no watch and sent no event.
func (t *Table) Resume(
	w *Watcher, r *Receiver, since state.Zxid, set Set, read func(func(*state.State)),
) (code state.Code) {
	needed, more := set.weight(), true
	step := func(st *state.State) {
		t.mu.Lock()
		defer t.mu.Unlock()
		switch {
		case w.endedBy != 0:
			code = w.endedBy
		case needed > 0 && w.weight+needed > w.limit:
			code = state.ErrThrottled
		}
		needed = 0             // the first step has checked the limit for all watches
		if st.Skipped(since) { // since is from another history, so every znode counts as changed
			since = -1
		}
		for n := 0; n < stepSize && more && code == 0; n++ {
			path, kind, missed, ok := set.next(st, since)
			more = ok
			if missed != 0 {
				r.Sink.Send(Event{Type: missed, Path: path, Zxid: -1})
			} else if ok {
				t.addLocked(w, r, w.Path(path), kind)
			}
		}
	}
	for read(step); more && code == 0; read(step) {
		runtime.Gosched()
	}
	return code
}
