// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
)

// mirrorIdle is how long an unused mirror keeps its watch. So a Provider that is
// never closed leaves nothing behind.
const mirrorIdle = time.Minute

// mirror is a copy of a directory that its readers bring up to date. Unlike a
// Cache it has no goroutine, and is never behind its session. The zero value is
// ready for use.
type mirror struct {
	watch  atomic.Pointer[mirrorWatch]
	closed atomic.Bool

	readMu   ctxMutex // guards the fields below
	tree     *treap
	children int // in tree
	hidden   int // further children, which the session may not read
}

// mirrorWatch collects what a mirror must read again. The watch and the timer
// refer only to it, so that an abandoned mirror is garbage at once.
type mirrorWatch struct {
	session zk.SessionID
	cancel  context.CancelFunc
	idle    *time.Timer
	heard   atomic.Uint64 // counts events
	shown   atomic.Uint64 // how many of them the mirror has read

	mu   sync.Mutex // guards the field below
	todo backlog
}

// catchUp returns once publish has been given a state of dir that has all
// changes which s could read before the call. Calls of publish do not overlap.
func (m *mirror) catchUp(ctx context.Context, s *zk.Session, dir string, publish func(*treap)) error {
	// A watch that is set later is read later too, so its first state will do.
	first, wanted := m.watch.Load(), uint64(1)
	if first != nil && first.session == s.ID() {
		first.idle.Reset(mirrorIdle)
		if wanted = first.heard.Load(); first.shown.Load() >= wanted {
			return nil
		}
	}
	if err := m.readMu.lock(ctx); err != nil {
		return err
	}
	defer m.readMu.unlock()
	w := m.watch.Load()
	if w != first {
		wanted = 1
	}
	switch {
	case w == nil || w.session != s.ID() || w.ended():
		var err error
		if w, err = m.rewatch(ctx, s, dir); err != nil {
			return err
		}
	case w.shown.Load() >= wanted:
		return nil
	}
	return preferContextError(ctx, m.read(ctx, s, w, dir, publish))
}

// rewatch replaces the watch. ctx bounds only the call.
func (m *mirror) rewatch(ctx context.Context, s *zk.Session, dir string) (*mirrorWatch, error) {
	life, cancel := context.WithCancel(context.Background())
	w := &mirrorWatch{session: s.ID(), cancel: cancel}
	w.record(zk.Event{Type: zk.EventOverflow})
	keep := context.AfterFunc(ctx, cancel)
	err := s.WatchFunc(life, dir, zk.WatchSubtree, w.record)
	if !keep() || err != nil {
		cancel()
		if ctx.Err() != nil {
			err = contextError(ctx)
		}
		return nil, err
	}
	w.idle = time.AfterFunc(mirrorIdle, w.end)
	m.watch.Swap(w).close()
	if m.closed.Load() {
		w.close()
	}
	return w, nil
}

// read reads what w has collected.
func (m *mirror) read(ctx context.Context, s *zk.Session, w *mirrorWatch, dir string, publish func(*treap)) error {
	var todo backlog
	var heard uint64
	w.locked(func() { todo, w.todo, heard = w.todo, backlog{ended: w.todo.ended}, w.heard.Load() })
	done := false
	defer func() {
		if !done {
			w.locked(func() { w.todo.add(&todo) })
		}
	}()
	return inView(ctx, s, func(v *zk.View) error {
		// Events since then may be older or newer than v, so they count twice.
		w.locked(func() { todo.add(&w.todo) })
		if err := m.refresh(s, v, dir, &todo); err != nil {
			return err
		}
		publish(m.tree)
		if done = true; !todo.ended { // otherwise the next reader must set another watch
			w.shown.Store(heard)
		}
		return nil
	})
}

// refresh brings the tree to v. It fails if the session may not read dir.
func (m *mirror) refresh(s *zk.Session, v *zk.View, dir string, todo *backlog) error {
	r := subtreeReader{root: dir, depth: 2, view: v, remote: s.Member() == nil, pause: func() {}}
	tree, err := r.refresh(m.tree, todo)
	if err != nil {
		return err
	}
	root, found := tree.get(dir)
	children := m.children
	for _, c := range changes(m.tree, tree) {
		switch {
		case c.Path == dir:
		case c.Kind == Added:
			children++
		case c.Kind == Removed:
			children--
		}
	}
	// No event reports the deletion of a child whose ACL has locked us out.
	hidden := root.Stat.NumChildren - children
	if !todo.whole && (hidden != m.hidden || !found) {
		todo.whole = true
		return m.refresh(s, v, dir, todo)
	}
	if !found {
		if _, err := v.Get(dir); !noNode(err) {
			return err
		}
	}
	m.tree, m.children, m.hidden = tree, children, hidden
	return nil
}

// close ends the watch.
func (m *mirror) close() {
	m.closed.Store(true)
	m.watch.Load().close()
}

func (w *mirrorWatch) locked(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn()
}

func (w *mirrorWatch) record(ev zk.Event) {
	w.locked(func() {
		w.todo.record(ev, true)
		w.heard.Add(1)
	})
}

func (w *mirrorWatch) ended() (ended bool) {
	w.locked(func() { ended = w.todo.ended })
	return ended
}

// end tells the readers before it removes the watch.
func (w *mirrorWatch) end() {
	w.record(zk.Event{Type: zk.EventSession})
	w.cancel()
}

// close is end for a watch that may be nil, and stops its timer.
func (w *mirrorWatch) close() {
	if w != nil {
		w.idle.Stop()
		w.end()
	}
}
