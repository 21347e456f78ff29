// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkpath"
)

// Waiter stands for all readers that wait for a change at or below one path.
// A write elsewhere does not wake them, and they do not fall behind by it.
type Waiter struct {
	path  string
	woken chan struct{}

	// Guarded by the ring's mutex.
	readers int
	quiet   state.Zxid // once woken: nothing happened at the path up to here
}

// Wait registers a reader that has seen everything at or below path up to
// after. It returns nil if the ring has moved on since. Otherwise the reader
// must call Leave.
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

// Woken is closed when there may be something to read.
func (w *Waiter) Woken() <-chan struct{} { return w.woken }

// Leave ends a reader's wait. It returns the zxid up to which nothing has
// happened at the path since the reader called Wait.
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

// wakeLocked wakes the readers that e concerns. The head is not yet at e.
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
