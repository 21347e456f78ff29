// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/internal/state"
)

// EventType says what happened to a znode.
type EventType uint8

// What an Event reports. The first four are ZooKeeper's (WT-17), with its numbers.
const (
	EventCreated EventType = iota + 1
	EventDeleted
	EventChanged  // data
	EventChildren // a child was created or deleted

	// EventOverflow says that the consumer was too slow and events were dropped: read again, then continue.
	EventOverflow

	// EventSession says that the session is over, in the State the event carries. It is the last event.
	EventSession
)

// String names the type.
func (t EventType) String() string {
	if t >= EventCreated && t <= EventSession {
		return [...]string{"created", "deleted", "changed", "children", "overflow", "session"}[t-1]
	}
	return "none"
}

// Event is one change that a watch has seen. It carries no data (WT-19). Read again: the read shows at least this event's zxid.
type Event struct {
	Type  EventType
	Path  string
	Zxid  Zxid  // of the transaction, or of the snapshot that replaced the tree; -1 from Listener.SetWatches
	State State // of EventSession
}

// WatchKind says which events a persistent watch receives.
type WatchKind uint8

const (
	WatchNode     WatchKind = iota // created, deleted, changed, children of the path (WT-7)
	WatchSubtree                   // created, deleted, changed at the path and below (WT-6); children where some came and went behind a snapshot
	WatchChildSet                  // children of the path only
)

// String names the kind.
func (k WatchKind) String() string {
	if k <= WatchChildSet {
		return [...]string{"node", "subtree", "children"}[k]
	}
	return "unknown"
}

type watchMode uint8

const (
	watchOnce watchMode = iota
	watchPersistent
	watchRecursive
	watchChildSet
)

// watch is one entry of a table: a receiver wants to hear of a path.
type watch struct {
	to         *receiver
	list       *watchList
	path       string
	mode       watchMode
	prev, next *watch
}

// watchList maps paths to the watches on them, the oldest first.
type watchList struct {
	child bool
	at    map[string]*watchEnds
	above state.Trail // of at
	dirs  *watchedDirs
}

// watchedDirs knows in which directories something is watched. Where a large tree is deleted most have nothing, and each is looked up
// once for all that was in it.
type watchedDirs struct {
	paths  map[string]int // how many, in each of the tables
	last   string         // looked up
	empty  bool           // of watched paths
	unread bool           // nobody watches its children
	missed uint64         // the batch of which nobody hears more who watches all that is below it
}

type watchEnds struct {
	first, last *watch
	missed      uint64 // the batch of which nobody here hears more
}

// changed notes that a path in a table is watched, or is not any more.
func (d *watchedDirs) changed(path string, by int) {
	d.last = ""
	dir := state.ParentPath(path)
	if d.paths[dir] += by; d.paths[dir] == 0 {
		delete(d.paths, dir)
	}
}

func (l *watchList) add(w *watch) {
	ends := l.at[w.path]
	if ends == nil {
		ends = &watchEnds{}
		l.at[w.path] = ends
		l.above = state.Trail{}
		l.dirs.changed(w.path, 1)
	}
	w.list, w.prev = l, ends.last
	if ends.last == nil {
		ends.first = w
	} else {
		ends.last.next = w
	}
	ends.last = w
}

func (w *watch) unlink() {
	if w.list == nil {
		return
	}
	l := w.list
	ends := l.at[w.path]
	if w.prev == nil {
		ends.first = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		ends.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	if ends.first == nil {
		delete(l.at, w.path)
		l.above = state.Trail{}
		l.dirs.changed(w.path, -1)
	}
	w.list, w.prev, w.next = nil, nil, nil
}

// receiver is where events go: a channel of its own, or a sink that a listener or the engine provides.
type receiver struct {
	session *handle
	watches map[watchKey]*watch // guarded by the table's mutex, like everything below
	one     *watch              // the only watch of most receivers; watches is nil then
	ch      chan Event
	sink    func(Event)
	prefix  string // events show paths below it
	once    bool   // the first event is the last
	trusted bool   // the engine's own: no permission is asked for

	serial   uint64 // of the last change it heard of: one change, one event (WT-13)
	last     Event
	dropping bool   // since an overflow marker was sent
	missed   uint64 // the batch in which it was so: whoever receives the marker and reads again sees the whole batch
	ended    bool
	lost     bool   // it ended with its session
	ending   func() // called once, when the receiver has ended
}

type watchKey struct {
	path  string
	child bool
	mode  watchMode
}

// watchTable knows who watches what on this member. It is not replicated. Lock order: the fsm's lock, then this.
type watchTable struct {
	overflowed func(path string, id SessionID)
	beside     func(func()) bool // runs a function on a goroutine, if it can

	mu        sync.Mutex
	data      *watchList // created, changed, deleted
	child     *watchList // children changed, deleted
	subtree   *watchList // at or below the path
	dirs      watchedDirs
	serial    uint64
	batch     uint64 // counts the changes that become visible together as one
	count     int
	overflows int64
	told      [EventChildren + 1]Recorder[int64] // how many watchers each change was told to, by its kind
}

func newWatchTable() *watchTable {
	t := &watchTable{dirs: watchedDirs{paths: map[string]int{}}}
	list := func(child bool) *watchList {
		return &watchList{child: child, at: map[string]*watchEnds{}, dirs: &t.dirs}
	}
	t.data, t.child, t.subtree = list(false), list(true), list(false)
	return t
}

// register adds a watch for a receiver; the caller holds the fsm's read lock, so that no change slips between the
// read and the registration (CG-13). It refuses with ErrSessionExpired when the session is over, and with ErrThrottled
// when it has as many watches as it may have.
func (t *watchTable) register(r *receiver, path string, child bool, mode watchMode) Code {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := r.session
	if r.ended || l.over {
		return ErrSessionExpired
	}
	if key := (watchKey{path, child, mode}); r.watches[key] == nil && (r.one == nil || r.one.key() != key) && l.watching+state.Weight(path) > l.mayWatch {
		return ErrThrottled
	}
	t.addLocked(r, path, child, mode)
	return 0
}

// addLocked adds a watch for a receiver that lives and may have it. That it is there already is fine: registration is a set
// operation (WT-3).
func (t *watchTable) addLocked(r *receiver, path string, child bool, mode watchMode) {
	l, key := r.session, watchKey{path, child, mode}
	if r.watches[key] != nil || r.one != nil && r.one.key() == key {
		return
	}
	if l.receivers == nil {
		l.receivers = map[*receiver]struct{}{}
	}
	l.receivers[r] = struct{}{}
	l.watching += state.Weight(path)
	w := &watch{to: r, path: path, mode: mode}
	switch {
	case mode == watchRecursive:
		t.subtree.add(w)
	case child:
		t.child.add(w)
	default:
		t.data.add(w)
	}
	t.count++
	if r.watches == nil && r.one == nil && r.sink == nil {
		r.one = w
		return
	}
	if r.watches == nil {
		r.watches = map[watchKey]*watch{}
		if r.one != nil {
			r.watches[r.one.key()] = r.one
			r.one = nil
		}
	}
	r.watches[key] = w
}

func (w *watch) key() watchKey { return watchKey{w.path, w.list.child, w.mode} }

func (t *watchTable) drop(w *watch) {
	if w.to.one == w {
		w.to.one = nil
	} else {
		delete(w.to.watches, w.key())
	}
	t.release(w)
}

func (t *watchTable) release(w *watch) {
	w.unlink()
	w.to.session.watching -= state.Weight(w.path)
	t.count--
}

// fire tells the watchers of a request's changes. The caller holds the fsm's write lock: whoever reads a change later finds the event delivered (WT-20).
func (t *watchTable) fire(changes []state.Change, zxid Zxid) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.batch++
	if t.count == 0 {
		return
	}
	for i := range changes {
		changes[i].Each(func(c state.Change) { t.fireLocked(c, zxid) })
	}
}

func (t *watchTable) fireLocked(c state.Change, zxid Zxid) {
	t.serial++
	ev := Event{Type: EventType(c.Kind), Path: c.Path, Zxid: zxid}
	told := 0
	switch quiet := t.quiet(&c); {
	case quiet && (ev.Type == EventChildren || t.dirs.missed == t.batch):
		return
	case quiet:
		if told = t.tellAbove(ev, c.Dir, c.ACL); told == 0 && t.missedAbove(c.Dir) {
			t.dirs.missed = t.batch
		}
	case ev.Type == EventChildren:
		told = t.tell(t.child, c.Path, ev, c.ACL)
	default:
		told = t.tell(t.data, c.Path, ev, c.ACL)
		if ev.Type == EventDeleted {
			told += t.tell(t.child, c.Path, ev, c.ACL)
		}
		told += t.tellAbove(ev, c.Path, c.ACL)
	}
	if told > 0 {
		t.told[c.Kind].Add(int64(told))
	}
}

// missedAbove reports whether nobody hears more of this batch who watches the subtree at a path or above it.
func (t *watchTable) missedAbove(path string) bool {
	return !slices.ContainsFunc(t.subtree.trail(path), func(n int) bool { return t.subtree.at[path[:n]].missed != t.batch })
}

// quiet reports whether nobody watches what a change is about, but perhaps all that is below some directory above it. It only looks
// where a tree was deleted.
func (t *watchTable) quiet(c *state.Change) bool {
	d := &t.dirs
	switch {
	case c.Dir == "":
		return c.Kind == state.Children && c.Path == d.last && d.unread
	case c.Dir != d.last:
		d.last, d.empty, d.unread, d.missed = c.Dir, d.paths[c.Dir] == 0, t.child.at[c.Dir] == nil, 0
	}
	return d.empty
}

// tellAbove tells the subtree watches at a path and above it.
func (t *watchTable) tellAbove(ev Event, path string, acl *state.AccessList) (told int) {
	for _, n := range slices.Backward(t.subtree.trail(path)) {
		told += t.tell(t.subtree, path[:n], ev, acl)
	}
	return told
}

// trail says which paths at and above path are watched.
func (l *watchList) trail(path string) []int {
	if len(l.at) == 0 {
		return nil
	}
	return l.above.Follow(path, func(path string) bool { return l.at[path] != nil })
}

// tell returns how many it told.
func (t *watchTable) tell(l *watchList, path string, ev Event, acl *state.AccessList) (told int) {
	ends := l.at[path]
	if ends == nil || ends.missed == t.batch {
		return 0
	}
	hears := false
	for w := ends.first; w != nil; {
		next, r := w.next, w.to
		if r.session.over || r.missed == t.batch {
			w = next
			continue
		}
		hears = true
		if w.mode == watchOnce {
			t.drop(w)
		}
		if w.mode != watchChildSet || ev.Type == EventChildren {
			// A filtered one-shot watch is consumed all the same (WT-24).
			readable := acl == nil || r.trusted || r.session.reads(acl)
			if readable && r.serial != t.serial && (ev.Type != EventChildren || l != t.subtree || r.sink == nil) {
				r.serial = t.serial
				t.post(r, ev)
				told++
			}
		}
		if r.once && !r.ended {
			t.endLocked(r, nil)
		}
		w = next
	}
	if !hears {
		ends.missed = t.batch
	}
	return told
}

// reads tells whether the session may read what has that list. The znodes of a large change have few lists.
func (l *handle) reads(acl *state.AccessList) bool {
	if ids := l.ids.Load(); l.asked.acl != acl || l.asked.ids != ids {
		l.asked.acl, l.asked.ids, l.asked.may = acl, ids, acl.Allows(PermRead, *ids)
	}
	return l.asked.may
}

// post hands one event over; it never blocks.
func (t *watchTable) post(r *receiver, ev Event) {
	if r.prefix != "" {
		ev.Path = strings.TrimPrefix(ev.Path, r.prefix)
		if ev.Path == "" {
			ev.Path = "/"
		}
	}
	if r.sink != nil {
		r.sink(ev)
		return
	}
	if r.once {
		r.ch <- ev // capacity 1: this event, or the end of the session
		return
	}
	waiting := len(r.ch)
	if r.dropping {
		if waiting > 0 {
			r.missed = t.batch
			return
		}
		r.dropping = false
	}
	if waiting > 0 && ev.Type == r.last.Type && ev.Path == r.last.Path {
		return // the one before has not been received: it says the same, and reading again shows both
	}
	if waiting >= cap(r.ch)-2 { // the last two places are for the marker and for the end of the session
		r.dropping, r.missed = true, t.batch
		t.overflows++
		if t.overflowed != nil {
			t.overflowed(ev.Path, r.session.id)
		}
		ev = Event{Type: EventOverflow, Path: ev.Path, Zxid: ev.Zxid}
	}
	r.last = ev
	r.ch <- ev
}

// end takes a receiver out of all tables and closes its channel, after a last event if there is one.
func (t *watchTable) end(r *receiver, last *Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endLocked(r, last)
}

func (t *watchTable) endLocked(r *receiver, last *Event) {
	if r.ended {
		return
	}
	r.ended = true
	if r.one != nil {
		t.release(r.one)
	}
	for _, w := range r.watches {
		t.release(w)
	}
	r.one, r.watches = nil, nil
	delete(r.session.receivers, r)
	if last != nil {
		r.lost = true
		if r.sink != nil {
			r.sink(*last)
		} else {
			r.ch <- *last
		}
	}
	if r.ch != nil {
		close(r.ch)
	}
	if r.ending != nil {
		r.ending()
	}
}

// endSession ends every receiver of a session; each hears the state it ended in (D30). Where there are many it is done
// beside, for the caller holds everybody up; events are not told to them any more.
func (t *watchTable) endSession(l *handle, st State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l.over = true
	last := Event{Type: EventSession, State: st}
	if l.watching > countAtOnce && t.beside != nil && t.beside(func() { t.endMany(l, last) }) {
		return
	}
	for r := range l.receivers {
		t.endLocked(r, &last)
	}
}

func (t *watchTable) endMany(l *handle, last Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	passed := 0
	pause := func() {
		if passed++; passed%state.Chunk == 0 {
			t.mu.Unlock()
			t.mu.Lock()
		}
	}
	for r := range l.receivers {
		watches := r.watches
		r.watches = nil
		t.endLocked(r, &last)
		for _, w := range watches {
			t.release(w)
			pause()
		}
		pause()
	}
}

// remove takes one watch of a sink away (WT-27). It reports whether there was one.
func (t *watchTable) remove(r *receiver, key watchKey, dry bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := r.watches[key]
	if w == nil {
		return false
	}
	if !dry {
		t.drop(w)
	}
	return true
}

func (t *watchTable) counts() (watches int, overflows int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count, t.overflows
}

// difference tells every watcher what changed between two states when a snapshot replaces the tree. Changes in
// between collapse (WT-34), but none is lost.
func (t *watchTable) difference(old, now *state.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.batch++
	var paths []string
	for _, l := range [...]*watchList{t.data, t.child, t.subtree} {
		for p := range l.at {
			paths = append(paths, p)
		}
	}
	slices.Sort(paths)
	paths = slices.DeleteFunc(slices.Compact(paths), func(p string) bool {
		above := t.subtree.trail(p) // a watch there makes a walk that comes by anyway
		return len(above) > 1 || len(above) == 1 && above[0] < len(p)
	})
	// What is below comes first: a znode's own event before its parent's Children (WT-10).
	for _, p := range slices.Backward(paths) {
		now.Differences(old, p, t.subtree.at[p] != nil, func(c state.Change, silent bool) {
			if silent { // clients of the port do not expect it (WT-6)
				t.tellAbove(Event{Type: EventType(c.Kind), Path: c.Path, Zxid: now.Zxid}, c.Path, c.ACL)
			} else {
				t.fireLocked(c, now.Zxid)
			}
		})
	}
}
