// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// Waiter is shared by all readers that wait for a change at or below the same
// path. A write elsewhere in the tree does not wake these readers. Nor does it
// make them fall behind, because Leave advances their cursors past it.
type Waiter struct {
	path  string
	woken chan struct{}

	// Guarded by the ring's mutex.
	readers int
	quiet   state.Zxid // set on waking: nothing changed in the subtree up to this zxid
}

// Wait registers a reader that wants to wait for a change at or below path. The
// after parameter is the reader's cursor, the zxid up to which it has seen all
// such changes. Wait itself does not block.
//
// Wait returns nil if the ring has already advanced past the reader's cursor,
// in which case the reader should read again. Otherwise it returns a Waiter.
// The reader waits on the Waiter's Woken channel, and must then call Leave.
func (r *Ring) Wait(path string, after state.Zxid) *Waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.head > after {
		return nil
	}
	w := r.waiting[path]
	if w == nil {
		w = &Waiter{path: path, woken: make(chan struct{})}
		r.waiting[path] = w
		r.lengths.Add(path, 1)
	}
	w.readers++
	return w
}

// Woken returns a channel that is closed when there may be something to read.
func (w *Waiter) Woken() <-chan struct{} { return w.woken }

// Leave ends a reader's wait. It returns a zxid to which the reader can advance
// its cursor, because nothing has changed in the subtree between the call to
// Wait and that zxid.
func (r *Ring) Leave(w *Waiter) state.Zxid {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting[w.path] != w {
		return w.quiet
	}
	w.readers--
	if w.readers == 0 {
		r.removeLocked(w)
	}
	return r.head
}

// wakeLocked wakes the readers whose subtrees the edit e affects. It must be
// called before r.head is advanced to e's zxid.
func (r *Ring) wakeLocked(e *state.Edit) {
	if e.Kind == lost || e.IsTree() {
		for path, w := range r.waiting {
			if zkpath.Within(path, e.Path) {
				r.releaseLocked(w)
			}
		}
	}
	for path := e.Path; ; path = zkpath.Parent(path) {
		if r.lengths.MayHave(path) && r.waiting[path] != nil {
			r.releaseLocked(r.waiting[path])
		}
		if path == "/" {
			return
		}
	}
}

func (r *Ring) releaseLocked(w *Waiter) {
	w.quiet = r.head
	close(w.woken)
	r.removeLocked(w)
}

func (r *Ring) removeLocked(w *Waiter) {
	delete(r.waiting, w.path)
	r.lengths.Add(w.path, -1)
}
