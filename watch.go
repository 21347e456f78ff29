// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"crypto/sha256"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/internal/state"
)

// EventType says what happened to a znode.
type EventType uint8

// What an Event reports. The first four are ZooKeeper's, with its numbers.
const (
	EventCreated EventType = iota + 1
	EventDeleted
	EventChanged  // data
	EventChildren // a child was created or deleted

	// EventOverflow says that events may be missing: read again, then continue.
	// Either the consumer was too slow, or a client had no connection while
	// something changed.
	EventOverflow

	// EventSession says that the session is over, in the State the event carries.
	// It is the last event.
	EventSession

	// EventACL says that the ACL was set. Only a Feed reports it.
	EventACL
)

// String names the type.
func (t EventType) String() string {
	if t >= EventCreated && t <= EventACL {
		return [...]string{"created", "deleted", "changed", "children", "overflow", "session", "acl"}[t-1]
	}
	return "none"
}

// Event is one change that a watch has seen. It carries no data. Read again:
// the read shows at least this event's zxid.
type Event struct {
	Type  EventType
	Path  string
	Zxid  Zxid  // of the transaction, or of the snapshot that replaced the tree; -1 from Listener.SetWatches
	State State // of EventSession
}

// WatchKind says which events a persistent watch receives.
type WatchKind uint8

// The kinds of watch. WatchSubtree also gets EventChildren where a snapshot has
// hidden children that were created and deleted again.
const (
	WatchNode     WatchKind = iota // created, deleted, changed, children of the path
	WatchSubtree                   // created, deleted, changed at the path and below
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

// watch is one entry of a table: one receiver's interest in one path.
type watch struct {
	to         *receiver
	list       *watchList // nil for a path that no znode can have
	path       string
	child      bool
	mode       watchMode
	prev, next *watch
}

// watchList maps paths to the watches on them, the oldest first.
type watchList struct {
	at    map[string]*watchEnds
	above state.Trail // of at
	dirs  *watchedDirs
}

// watchedDirs knows in which directories something is watched. Where a large
// tree is deleted most have nothing, and each is looked up once for all that
// was in it.
type watchedDirs struct {
	paths  map[string]int // how many, in each of the tables
	last   string         // looked up
	empty  bool           // of watched paths
	unread bool           // no watch is on its children
	missed uint64         // the batch whose further events all subtree watches above it drop
}

type watchEnds struct {
	first, last *watch
	missed      uint64 // the batch whose further events all these watches drop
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

// receiver is where events go: a channel of its own, or a sink that a listener
// or the engine provides.
type receiver struct {
	session *hostedSession      // set by the backend
	watches map[watchKey]*watch // guarded by the table's mutex, like everything below
	one     *watch              // the only watch of most receivers; watches is nil then
	ch      chan Event
	sink    func(Event)
	prefix  string // events show paths below it
	once    bool   // the first event is the last
	relay   bool   // the sink passes events to a client, which may have a channel
	trusted bool   // the engine's own: no permission is asked for

	serial   uint64 // of the last change it got: one change, one event (WT-13)
	last     Event
	dropping bool   // since an overflow marker was sent
	missed   uint64 // the last batch it dropped; a read after the marker shows all of that batch
	ended    bool
	lost     bool        // it ended with its session
	ending   func() bool // detaches it from the context of endWith
}

type watchKey struct {
	path  string
	child bool
	mode  watchMode
}

// watchTable has the watches of this member's sessions. It is not replicated.
// Lock order: the fsm's lock, then this.
type watchTable struct {
	overflowed func(path string, id SessionID)
	spawn      func(func()) bool // runs a function on a goroutine, if it can

	mu        sync.Mutex
	data      *watchList // created, changed, deleted
	child     *watchList // children changed, deleted
	subtree   *watchList // at or below the path
	dirs      watchedDirs
	serial    uint64
	batch     uint64 // counts the changes that become visible together as one
	count     int
	overflows int64
	notified  [EventChildren + 1]Recorder[int64] // watchers notified of each change, by its kind
}

func newWatchTable() *watchTable {
	t := &watchTable{dirs: watchedDirs{paths: map[string]int{}}}
	list := func() *watchList { return &watchList{at: map[string]*watchEnds{}, dirs: &t.dirs} }
	t.data, t.child, t.subtree = list(), list(), list()
	return t
}

// neverFires begins the key of a watch on an invalid path.
const neverFires = "!"

// watchedPath returns the path under which the table keeps a listener's watch.
// ZooKeeper accepts a watch on any text (WT-5). On an invalid path it can never
// fire, but the client may check or remove it. A hash is enough for that, and
// stays small if the path has a megabyte.
func watchedPath(path string) string {
	if state.BadPath(path) == "" {
		return path
	}
	sum := sha256.Sum256([]byte(path))
	return neverFires + string(sum[:])
}

// register adds a watch for a receiver; the caller holds the fsm's read lock,
// so that no change slips between the read and the registration (CG-13). It
// refuses with ErrSessionExpired when the session is over, and with
// ErrThrottled when it has as many watches as it may have.
func (t *watchTable) register(r *receiver, path string, child bool, mode watchMode) Code {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := r.session
	if r.ended || h.over {
		return ErrSessionExpired
	}
	key := watchKey{path, child, mode}
	isNew := r.watches[key] == nil && (r.one == nil || r.one.key() != key)
	if isNew && h.watching+state.Weight(path) > h.limits.watches {
		return ErrThrottled
	}
	t.addLocked(r, path, child, mode)
	return 0
}

// addLocked adds a watch for a receiver that lives and may have it. That it is
// there already is fine: registration is a set operation (WT-3).
func (t *watchTable) addLocked(r *receiver, path string, child bool, mode watchMode) {
	h, key := r.session, watchKey{path, child, mode}
	if r.watches[key] != nil || r.one != nil && r.one.key() == key {
		return
	}
	if h.receivers == nil {
		h.receivers = map[*receiver]struct{}{}
	}
	h.receivers[r] = struct{}{}
	h.watching += state.Weight(path)
	w := &watch{to: r, path: path, child: child, mode: mode}
	switch {
	case strings.HasPrefix(path, neverFires): // the receiver alone knows it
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

func (w *watch) key() watchKey { return watchKey{w.path, w.child, w.mode} }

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

// fire notifies the watchers of a request's changes. The caller holds the fsm's
// write lock, so each event is delivered before a read can show its change
// (WT-20).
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
	notified := 0
	switch quiet := t.isUnwatched(&c); {
	case quiet && (ev.Type == EventChildren || t.dirs.missed == t.batch):
		return
	case quiet:
		if notified = t.notifyAbove(ev, c.Dir, c.ACL); notified == 0 && t.droppedAbove(c.Dir) {
			t.dirs.missed = t.batch
		}
	case ev.Type == EventChildren:
		notified = t.notifyAt(t.child, c.Path, ev, c.ACL)
	default:
		notified = t.notifyAt(t.data, c.Path, ev, c.ACL)
		if ev.Type == EventDeleted {
			notified += t.notifyAt(t.child, c.Path, ev, c.ACL)
		}
		notified += t.notifyAbove(ev, c.Path, c.ACL)
	}
	if notified > 0 {
		t.notified[c.Kind].Add(int64(notified))
	}
}

// droppedAbove reports whether all subtree watches at path and above it drop
// the rest of this batch.
func (t *watchTable) droppedAbove(path string) bool {
	return !slices.ContainsFunc(t.subtree.trail(path), func(n int) bool {
		return t.subtree.at[path[:n]].missed != t.batch
	})
}

// isUnwatched reports whether only subtree watches further up can match a
// change. It checks only changes in a deleted tree, where one lookup serves a
// whole directory.
func (t *watchTable) isUnwatched(c *state.Change) bool {
	d := &t.dirs
	switch {
	case c.Dir == "":
		return c.Kind == state.Children && c.Path == d.last && d.unread
	case c.Dir != d.last:
		d.last, d.empty, d.unread, d.missed = c.Dir, d.paths[c.Dir] == 0, t.child.at[c.Dir] == nil, 0
	}
	return d.empty
}

// notifyAbove notifies the subtree watches at a path and above it.
func (t *watchTable) notifyAbove(ev Event, path string, acl *state.AccessList) (notified int) {
	for _, n := range slices.Backward(t.subtree.trail(path)) {
		notified += t.notifyAt(t.subtree, path[:n], ev, acl)
	}
	return notified
}

// trail says which paths at and above path are watched.
func (l *watchList) trail(path string) []int {
	if len(l.at) == 0 {
		return nil
	}
	return l.above.Follow(path, func(path string) bool { return l.at[path] != nil })
}

// notifyAt delivers ev to the watches that l has at path, and returns how many
// receivers it notified.
func (t *watchTable) notifyAt(l *watchList, path string, ev Event, acl *state.AccessList) (notified int) {
	ends := l.at[path]
	if ends == nil || ends.missed == t.batch {
		return 0
	}
	listening := false
	for w := ends.first; w != nil; {
		next, r := w.next, w.to
		if r.session.over || r.missed == t.batch {
			w = next
			continue
		}
		listening = true
		if w.mode == watchOnce {
			t.drop(w)
		}
		if w.mode != watchChildSet || ev.Type == EventChildren {
			// A filtered one-shot watch is consumed all the same (WT-24).
			readable := acl == nil || r.trusted || r.session.mayRead(acl)
			wanted := ev.Type != EventChildren || l != t.subtree || r.sink == nil || r.relay
			if readable && wanted && r.serial != t.serial {
				r.serial = t.serial
				t.deliver(r, ev)
				notified++
			}
		}
		if r.once && !r.ended {
			t.endLocked(r, nil)
		}
		w = next
	}
	if !listening {
		ends.missed = t.batch
	}
	return notified
}

// mayRead reports whether acl lets the session read. It caches the last answer,
// because the znodes of a large change share few ACLs.
func (h *hostedSession) mayRead(acl *state.AccessList) bool {
	if ids := h.ids.Load(); h.lastACL.acl != acl || h.lastACL.ids != ids {
		h.lastACL.acl, h.lastACL.ids, h.lastACL.may = acl, ids, acl.Allows(PermRead, *ids)
	}
	return h.lastACL.may
}

// deliver hands one event to a receiver, and counts an overflow.
func (t *watchTable) deliver(r *receiver, ev Event) {
	if r.receive(ev) {
		t.overflows++
		if t.overflowed != nil {
			t.overflowed(r.last.Path, r.session.id)
		}
	}
	if r.dropping {
		r.missed = t.batch
	}
}

// receive takes one event, and reports whether it had to send the overflow marker
// instead. It never blocks, because the caller may hold the state's lock.
func (r *receiver) receive(ev Event) (overflowed bool) {
	ev.Path = trimPrefix(r.prefix, ev.Path)
	if r.sink != nil {
		r.sink(ev)
		return false
	}
	if r.once {
		r.ch <- ev // capacity 1: this event, or the end of the session
		return false
	}
	waiting := len(r.ch)
	if r.dropping = r.dropping && waiting > 0; r.dropping {
		return false
	}
	if waiting > 0 && ev.Type == r.last.Type && ev.Path == r.last.Path {
		return false // the one before has not been received: it says the same, and reading again shows both
	}
	if waiting >= cap(r.ch)-2 { // the last two places are for the marker and for the end of the session
		r.dropping = true
		ev = Event{Type: EventOverflow, Path: ev.Path, Zxid: ev.Zxid}
	}
	r.last = ev
	r.ch <- ev
	return r.dropping
}

// finish closes the receiver's channel, after a last event if there is one.
func (r *receiver) finish(last *Event) {
	r.ended = true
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

// end takes a receiver out of all tables and closes its channel, after a last
// event if there is one.
func (t *watchTable) end(r *receiver, last *Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endLocked(r, last)
}

// endWith ends a receiver when ctx is canceled. No goroutine waits for that.
func (t *watchTable) endWith(ctx context.Context, r *receiver) {
	if ctx.Done() == nil {
		return
	}
	stop := context.AfterFunc(ctx, func() { t.end(r, nil) })
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.ended {
		stop()
		return
	}
	r.ending = stop
}

// hasEnded reports whether a receiver has ended, and whether it did so with its
// session.
func (t *watchTable) hasEnded(r *receiver) (ended, lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return r.ended, r.lost
}

func (t *watchTable) endLocked(r *receiver, last *Event) {
	if r.ended {
		return
	}
	if r.one != nil {
		t.release(r.one)
	}
	for _, w := range r.watches {
		t.release(w)
	}
	r.one, r.watches = nil, nil
	delete(r.session.receivers, r)
	r.finish(last)
}

// endSession ends every receiver of a session, with a last event that has the
// state st (D30). The caller may hold the state's lock, so many watches are
// removed on another goroutine; they get no more events meanwhile.
func (t *watchTable) endSession(h *hostedSession, st State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h.over = true
	last := Event{Type: EventSession, State: st}
	if h.watching > countAtOnce && t.spawn != nil && t.spawn(func() { t.endMany(h, last) }) {
		return
	}
	for r := range h.receivers {
		t.endLocked(r, &last)
	}
}

func (t *watchTable) endMany(h *hostedSession, last Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	passed := 0
	pause := func() {
		if passed++; passed%state.Chunk == 0 {
			t.mu.Unlock()
			t.mu.Lock()
		}
	}
	for r := range h.receivers {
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

// fireDifferences notifies every watcher of what changed between two states
// when a snapshot replaces the tree. Changes in between collapse (WT-34), but
// none is lost.
func (t *watchTable) fireDifferences(old, now *state.State) {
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
				t.notifyAbove(Event{Type: EventType(c.Kind), Path: c.Path, Zxid: now.Zxid}, c.Path, c.ACL)
			} else {
				t.fireLocked(c, now.Zxid)
			}
		})
	}
}

func (s *Session) oneShot() *receiver {
	return &receiver{ch: make(chan Event, 1), once: true, prefix: s.prefix}
}

// GetW is Get with a one-shot watch on the znode's data. The channel yields one
// event and is then closed. The event comes when the znode is changed or
// deleted; if the session ends first, it is EventSession. When ctx ends, the
// channel is closed without an event. If Get fails, no watch is left.
func (s *Session) GetW(ctx context.Context, path string) ([]byte, Stat, <-chan Event, error) {
	r := s.oneShot()
	data, st, err := s.get(ctx, path, nil, r)
	if err != nil {
		return nil, Stat{}, nil, err
	}
	return data, st, r.ch, nil
}

// ExistsW is Exists with a one-shot watch, which it sets whether or not the
// znode exists. The channel yields one event when the znode is created, changed
// or deleted. On a Remote it may be EventOverflow, if the znode may have come and
// gone while there was no connection. Otherwise it works as GetW.
func (s *Session) ExistsW(ctx context.Context, path string) (Stat, bool, <-chan Event, error) {
	r := s.oneShot()
	st, ok, err := s.exists(ctx, path, nil, r)
	if err != nil {
		return Stat{}, false, nil, err
	}
	return st, ok, r.ch, nil
}

// ChildrenW is Children with a one-shot watch on the znode's children. The
// channel yields one event when a child is created or deleted, or the znode
// itself is deleted. Otherwise it works as GetW.
func (s *Session) ChildrenW(ctx context.Context, path string) ([]string, Stat, <-chan Event, error) {
	r := s.oneShot()
	names, st, err := s.children(ctx, path, nil, r)
	if err != nil {
		return nil, Stat{}, nil, err
	}
	return names, st, r.ch, nil
}

// Watch is a persistent watch. It survives a change of leader, and the deletion
// and creation of its path. It ends with its context, with Close, or with its
// session. It is safe for concurrent use.
type Watch struct {
	_    noCopy
	s    *Session
	ctx  context.Context
	r    *receiver
	from Zxid
}

// Watch reports what happens to path, which need not exist. It ends with ctx,
// with Close, or with the session. At most Config.WatchBuffer events wait for a
// slow consumer, which then gets an EventOverflow.
func (s *Session) Watch(ctx context.Context, path string, kind WatchKind) (*Watch, error) {
	return s.watch(ctx, path, kind, &receiver{ch: make(chan Event, s.limits.watchBuffer+2)})
}

// WatchFunc is Watch for consumers that must not lose an event. It calls fn
// with each event, in order, before any read can show the change. It does so
// under the state machine's lock, so fn must not block or call back. Soon after
// ctx has ended, or after EventSession, fn is called no more. In a process that
// is not a member, fn gets an EventOverflow for what it has missed.
func (s *Session) WatchFunc(ctx context.Context, path string, kind WatchKind, fn func(Event)) error {
	if fn == nil {
		return reject("watch", path, ErrBadArguments, "nil function")
	}
	_, err := s.watch(ctx, path, kind, &receiver{sink: fn})
	return err
}

func (s *Session) watch(ctx context.Context, path string, kind WatchKind, r *receiver) (*Watch, error) {
	full := s.full(path)
	if err := s.checkPath("watch", path, full); err != nil {
		return nil, err
	}
	if kind > WatchChildSet {
		return nil, reject("watch", path, ErrBadArguments, "unknown kind of watch")
	}
	if err := s.begin(ctx, "watch", path); err != nil {
		return nil, err
	}
	r.prefix = s.prefix
	from, err := s.backend.watch(ctx, target{"watch", path, full}, kind, r)
	if err != nil {
		return nil, err
	}
	return &Watch{s: s, ctx: ctx, r: r, from: from}, nil
}

// Events returns the channel of events, in the order of zxids. Equal events in
// a row come as one. The watch closes the channel: after an EventSession if the
// session is over, and without one if the caller has ended the watch.
func (w *Watch) Events() <-chan Event { return w.r.ch }

// From returns the zxid after which the watch reports every matching change.
func (w *Watch) From() Zxid { return w.from }

// Err returns why Events was closed: ctx's error, ErrSessionExpired, or
// ErrClosed after Close. Before that it is nil.
func (w *Watch) Err() error {
	ended, lost := w.s.backend.watchEnded(w.r)
	switch {
	case !ended:
		return nil
	case lost:
		<-w.s.done // the handle ends a moment after its watches
		return &Error{Op: "watch", Code: CodeOf(w.s.Err()), Err: causeOf(w.s.Err())}
	case w.ctx.Err() != nil:
		return ctxError("watch", "", w.ctx)
	}
	return &Error{Op: "watch", Code: ErrClosed}
}

// All yields the events, and at the end the error that ended the watch. If you
// leave the loop, the watch is closed.
func (w *Watch) All() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		defer w.Close()
		for ev := range w.r.ch {
			if ev.Type == EventSession {
				break
			}
			if !yield(ev, nil) {
				return
			}
		}
		yield(Event{}, w.Err())
	}
}

// Close ends the watch. You may close twice.
func (w *Watch) Close() { w.s.backend.unwatch(w.r) }

// WatchValue yields a znode as it is now, and again after it has changed. You
// only get the newest state: a slow consumer skips states, and never falls
// behind. Stat.Czxid is 0 if the znode does not exist. The loop ends with ctx
// or the session, and yields their error.
func (s *Session) WatchValue(ctx context.Context, path string) iter.Seq2[Znode, error] {
	wanted := func(ev EventType) bool { return ev != EventChildren }
	return subscribe(s, ctx, path, WatchNode, wanted, func(ctx context.Context) (Znode, edition, error) {
		data, st, err := s.GetString(ctx, path)
		if isCode(err, ErrNoNode) {
			return Znode{Path: path}, edition{}, nil
		}
		return Znode{path, data, st}, edition{st.Mzxid, data}, err
	})
}

// WatchChildren yields the names of a znode's children in byte order, and
// yields them again after every change, as WatchValue does. A missing znode has
// none.
func (s *Session) WatchChildren(ctx context.Context, path string) iter.Seq2[[]string, error] {
	wanted := func(ev EventType) bool { return ev != EventChanged }
	return subscribe(s, ctx, path, WatchNode, wanted, func(ctx context.Context) ([]string, edition, error) {
		names, st, err := s.Children(ctx, path)
		if isCode(err, ErrNoNode) {
			return nil, edition{}, nil
		}
		return names, edition{zxid: st.Pzxid}, err
	})
}

// edition identifies a state of a znode. The config znode may change more than once at one zxid.
type edition struct {
	zxid Zxid
	data string
}

// subscribe turns events into states: it reads after having registered, and
// again after each event, once for all events that have piled up. No state is
// yielded twice.
func subscribe[T any](
	s *Session, ctx context.Context, path string, kind WatchKind, wanted func(EventType) bool,
	read func(context.Context) (T, edition, error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var zero T
		w, err := s.Watch(ctx, path, kind)
		if err != nil {
			yield(zero, err)
			return
		}
		defer w.Close()
		last := edition{zxid: -1}
		for {
			v, now, err := read(ctx)
			if err != nil {
				yield(zero, err)
				return
			}
			if now != last && !yield(v, nil) {
				return
			}
			last = now
			for again := false; !again; {
				ev, ok := <-w.r.ch
				if !ok || ev.Type == EventSession {
					yield(zero, w.Err())
					return
				}
				again = wanted(ev.Type)
				for more := true; more; {
					select {
					case ev, ok := <-w.r.ch:
						again = again || ok && wanted(ev.Type)
						more = ok && ev.Type != EventSession
						if !more {
							yield(zero, w.Err())
							return
						}
					default:
						more = false
					}
				}
			}
		}
	}
}
