// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/internal/measure"
	"github.com/zk/zk/internal/state"
)

// stepSize is how many watches the Table handles while it holds up writes.
const stepSize = 16 * state.Chunk

// Table has the watches of one member's sessions. It is safe for concurrent
// use. Take the state's lock before calling it, never inside a Sink.
type Table struct {
	*Lifetimes
	overflowed func(path string, id state.SessionID)
	spawn      func(func()) bool

	mu        sync.Mutex // guards the fields below, and the Watchers and Receivers
	data      *list      // created, changed, deleted
	child     *list      // children changed, deleted
	subtree   *list      // at or below the path
	dirs      watchedDirs
	serial    uint64     // counts changes
	batch     uint64     // counts the changes that become visible together as one
	aclZxid   state.Zxid // of the last change of an ACL, or of the last snapshot
	count     int
	overflows int64
	notified  [EventChildren + 1]measure.Recorder[int64] // watchers notified of each change, by its type
}

// NewTable returns an empty Table. It calls overflowed under its lock when a
// Channel gets the overflow marker. spawn runs a function on a goroutine, and
// reports false if it cannot.
func NewTable(overflowed func(path string, id state.SessionID), spawn func(func()) bool) *Table {
	t := &Table{overflowed: overflowed, spawn: spawn, dirs: watchedDirs{paths: map[string]int{}}}
	t.Lifetimes = NewLifetimes(&t.mu, func(r *Receiver) { t.endLocked(r, nil) })
	newList := func() *list { return &list{at: map[string]*chain{}, dirs: &t.dirs} }
	t.data, t.child, t.subtree = newList(), newList(), newList()
	return t
}

// neverFires begins the path of a watch that no znode can match.
const neverFires = "!"

// Path returns what to give a Table for a path that may be invalid. ZooKeeper
// accepts a watch on any text (WT-5). On an invalid path it can never fire, but
// the client may check or remove it. A hash is enough for that, and stays small
// if the path has a megabyte.
func (w *Watcher) Path(path string) string {
	if w.Bounds.BadPath(path) == "" {
		return path
	}
	sum := sha256.Sum256([]byte(path))
	return neverFires + string(sum[:])
}

// Register adds a watch, unless r has it already (WT-3). The caller holds the
// state's read lock, so that no change slips between its read and the watch
// (CG-13). The code is that of EndSession if the session is over, and
// ErrThrottled if it may have no more watches. r must not have ended before its session.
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

// Has reports whether r has a watch.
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

// releaseLocked takes an entry out of its list and out of the counts.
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

// Ended is Receiver.Ended under the Table's lock.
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

// EndSession ends every receiver of a session with an EventSession (D30). The
// caller may hold the state's lock, so many watches are removed on another
// goroutine. They get no more events meanwhile.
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

// Counts returns the number of entries, of which a Node watch has two, and how
// often a Channel has overflowed.
func (t *Table) Counts() (watches int, overflows int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count, t.overflows
}

// Notified summarizes how many watchers each change of a type has reached.
func (t *Table) Notified(of EventType) measure.Summary[int64] { return t.notified[of].Summary() }

// Each calls fn for every watch, under the Table's lock, and reports a Node
// watch as Data. It takes a few at a time, so a watch that is set or removed
// meanwhile may or may not show.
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
