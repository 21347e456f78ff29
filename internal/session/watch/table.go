// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/measure"
)

// stepSize is the maximum number of watches that the Table processes in one
// step, during which writes are blocked.
const stepSize = 16 * state.Chunk

// Table holds the watches of all sessions on one member. It is safe for
// concurrent use. The state's lock comes before the Table's lock, so a caller
// that needs the state's lock must take it before calling the Table, and a Sink
// must never take it.
type Table struct {
	*Lifetimes
	overflowed func(path string, id state.SessionID)
	spawn      func(func()) bool

	mu        sync.Mutex // guards the fields below, and the Watchers and Receivers
	data      *list      // watches for the creation, change or deletion of a znode
	child     *list      // watches for a change of a znode's children, or its deletion
	subtree   *list      // watches for changes at or below a path
	dirs      watchedDirs
	serial    uint64     // incremented for each change
	batch     uint64     // incremented for each group of changes that become visible atomically
	aclZxid   state.Zxid // zxid of the last ACL change, or of the last installed snapshot
	count     int
	overflows int64
	notified  [EventChildren + 1]measure.Recorder[int64] // watchers notified per change, by event type
}

// NewTable returns an empty Table. Whenever a Channel gets the overflow marker,
// the Table calls overflowed with its lock held. spawn must run a function on a
// new goroutine, or return false if it cannot.
func NewTable(overflowed func(path string, id state.SessionID), spawn func(func()) bool) *Table {
	t := &Table{overflowed: overflowed, spawn: spawn, dirs: watchedDirs{paths: map[string]int{}}}
	t.Lifetimes = NewLifetimes(&t.mu, func(r *Receiver) { t.endLocked(r, nil) })
	newList := func() *list { return &list{at: map[string]*chain{}, dirs: &t.dirs} }
	t.data, t.child, t.subtree = newList(), newList(), newList()
	return t
}

// neverFires is the prefix that Watcher.Path gives to the substitute for an
// invalid path. No znode's path begins with it.
const neverFires = "!"

// Path returns the path under which a Table stores a watch on path, which may
// be invalid. A valid path is returned unchanged.
//
// ZooKeeper accepts a watch on any string (WT-5). A watch on an invalid path
// can never fire, but the client can still check for it or remove it. A hash of
// the path is enough for that, so Path returns a hash, which stays small even
// if the path is a megabyte long.
func (w *Watcher) Path(path string) string {
	if w.Bounds.BadPath(path) == "" {
		return path
	}
	sum := sha256.Sum256([]byte(path))
	return neverFires + string(sum[:])
}

// Register adds a watch for the receiver r, unless r already has the same watch
// (WT-3). The caller holds the state's read lock, so that no change can happen
// between the caller's read and the registration (CG-13). While the session is
// alive, do not pass a receiver that has already ended.
//
// If the session has ended, Register returns the code that was passed to
// EndSession. If the session has reached its limit on watches, Register returns
// ErrThrottled.
func (t *Table) Register(w *Watcher, r *Receiver, path string, kind Kind) state.Code {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w.endedBy != 0 {
		return w.endedBy
	}
	weight := w.weight
	keys, n := kind.keys(path)
	for _, k := range keys[:n] {
		if r.find(k) == nil {
			weight += state.Weight(path)
			if weight > w.limit {
				return state.ErrThrottled
			}
		}
	}
	t.addLocked(w, r, path, kind)
	return 0
}

func (t *Table) addLocked(w *Watcher, r *Receiver, path string, kind Kind) {
	w.Adopt(r)
	keys, n := kind.keys(path)
	for _, k := range keys[:n] {
		if r.find(k) != nil {
			continue
		}
		e := &entry{key: k, to: r}
		switch {
		case strings.HasPrefix(path, neverFires): // a watch that cannot fire is kept only by its receiver
		case kind == Subtree:
			t.subtree.add(e)
		case k.child:
			t.child.add(e)
		default:
			t.data.add(e)
		}
		r.add(e)
		w.weight += state.Weight(path)
		t.count++
	}
}

// Has reports whether r has a watch of this kind on path.
func (t *Table) Has(r *Receiver, path string, kind Kind) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys, _ := kind.keys(path)
	return r.find(keys[0]) != nil
}

// Remove removes one watch of r, and reports whether there was one (WT-27).
func (t *Table) Remove(r *Receiver, path string, kind Kind) (found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys, n := kind.keys(path)
	for _, k := range keys[:n] {
		if e := r.find(k); e != nil {
			r.remove(e)
			t.releaseLocked(e)
			found = true
		}
	}
	return found
}

// releaseLocked removes an entry from its list, and subtracts it from the
// Table's count and from its session's weight.
func (t *Table) releaseLocked(e *entry) {
	if e.list != nil {
		e.list.remove(e)
	}
	e.to.watcher.weight -= state.Weight(e.path)
	t.count--
}

// End removes all watches of r, and closes its Channel.
func (t *Table) End(r *Receiver) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endLocked(r, nil)
}

// Ended calls r.Ended while holding the Table's lock.
func (t *Table) Ended(r *Receiver) (ended, lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return r.Ended()
}

func (t *Table) endLocked(r *Receiver, last *Event) {
	if r.ended {
		return
	}
	if r.one != nil {
		t.releaseLocked(r.one)
	}
	for _, e := range r.many {
		t.releaseLocked(e)
	}
	r.one, r.many = nil, nil
	if r.watcher != nil {
		delete(r.watcher.receivers, r)
	}
	r.Finish(last)
}

// EndSession sends EventSession to every receiver of a session, and ends the
// receivers (D30).
//
// The caller may hold the state's lock, so EndSession must not take long. If
// the session has many watches, EndSession therefore leaves their removal to
// another goroutine. Watches that are still waiting to be removed no longer
// fire when the tree changes.
func (t *Table) EndSession(w *Watcher, why state.Code) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.endedBy = cmp.Or(w.endedBy, why)
	last := Event{Type: EventSession, Expired: why == state.ErrSessionExpired}
	if w.weight > stepSize && t.spawn(func() { t.endInSteps(w, last) }) {
		return
	}
	for r := range w.receivers {
		t.endLocked(r, &last)
	}
}

func (t *Table) endInSteps(w *Watcher, last Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	passed := 0
	pause := func() {
		passed++
		if passed%state.Chunk == 0 {
			t.mu.Unlock()
			t.mu.Lock()
		}
	}
	for r := range w.receivers {
		entries := r.many
		r.many = nil
		t.endLocked(r, &last)
		for _, e := range entries {
			t.releaseLocked(e)
			pause()
		}
		pause()
	}
}

// Counts returns the number of watches, where a Node watch counts twice, and
// the number of times that a Channel has overflowed.
func (t *Table) Counts() (watches int, overflows int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count, t.overflows
}

// Notified returns statistics on how many watchers were notified per change,
// for changes of the given type.
func (t *Table) Notified(of EventType) measure.Summary[int64] { return t.notified[of].Summary() }

// Each lists the Table's watches by calling fn once per watch. A Node watch is
// reported with the kind Data. The Table's lock is held during the calls, but
// is released after every few paths. A watch that is set or removed during the
// listing therefore may or may not be reported.
func (t *Table) Each(fn func(path string, id state.SessionID, kind Kind)) {
	for _, l := range [...]*list{t.data, t.child, t.subtree} {
		t.mu.Lock()
		paths := slices.Collect(maps.Keys(l.at))
		t.mu.Unlock()
		for page := range slices.Chunk(paths, state.Chunk) {
			t.mu.Lock()
			for _, p := range page {
				c := l.at[p]
				if c == nil {
					continue
				}
				for e := c.first; e != nil; e = e.next {
					if e.kind != Data || !e.child {
						fn(p, e.to.watcher.id, e.kind)
					}
				}
			}
			t.mu.Unlock()
		}
	}
}
