// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// mirrorIdle is how long an unused mirror keeps its watch. So a Provider that is
// never closed leaves nothing behind.
const mirrorIdle = time.Minute

// mirrorPatience is how long a client's read may hold up the readers of a mirror
// that has an older state.
const mirrorPatience = time.Second

// mirror is a copy of a directory that its readers bring up to date. Unlike a
// Cache it needs no goroutine to follow, and is not behind its session. The zero
// value is ready for use.
type mirror struct {
	watch  atomic.Pointer[mirrorWatch]
	closed atomic.Bool
	primed atomic.Bool // a state has been published

	mu       sync.Mutex // guards the field below
	detached *detachedRead

	readMu   wait.Mutex // guards the fields below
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

// detachedRead is a catchUp that continues when its callers stop waiting.
type detachedRead struct {
	session zk.SessionID
	began   time.Time
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
}

// current reports whether the last state has all changes that s has heard of.
func (m *mirror) current(s *zk.Session) bool {
	w := m.watch.Load()
	if w == nil || w.session != s.ID() {
		return false
	}
	w.idle.Reset(mirrorIdle)
	return w.heard.Load() <= w.shown.Load()
}

// catchUpSoon is catchUp, except that it leaves the last state in use while a
// client's read takes long. Without a quorum that read waits indefinitely.
func (m *mirror) catchUpSoon(ctx context.Context, s *zk.Session, dir string, publish func(*treap)) error {
	if s.Member() != nil || !m.primed.Load() {
		return m.catchUp(ctx, s, dir, publish)
	}
	// A read that has begun before this call may lack changes. The next one has them.
	for first := true; ; first = false {
		r, began := m.detach(s, dir, publish)
		if r == nil || s.State() == zk.StateSuspended {
			return nil
		}
		select {
		case <-r.done:
		case <-time.After(mirrorPatience - time.Since(r.began)):
			return nil
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
		if m.closed.Load() {
			return nil
		}
		if began || !first && r.session == s.ID() {
			return r.err
		}
	}
}

// detach returns the read that is under way, or begins one. It returns nil after
// close.
func (m *mirror) detach(s *zk.Session, dir string, publish func(*treap)) (_ *detachedRead, began bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.detached != nil || m.closed.Load() {
		return m.detached, false
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &detachedRead{session: s.ID(), began: time.Now(), cancel: cancel, done: make(chan struct{})}
	m.detached = r
	go func() {
		defer close(r.done)
		defer cancel()
		r.err = m.catchUp(ctx, s, dir, publish)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.detached = nil
	}()
	return r, true
}

// catchUp returns once publish has been given a state of dir that has all
// changes which s could read before the call. Calls of publish do not overlap.
func (m *mirror) catchUp(ctx context.Context, s *zk.Session, dir string, publish func(*treap)) error {
	// A watch that is set later is read later too, so its first state will do.
	first, wanted := m.watch.Load(), uint64(1)
	if first != nil && first.session == s.ID() {
		wanted = first.heard.Load()
	}
	if err := m.readMu.Lock(ctx); err != nil {
		return err
	}
	defer m.readMu.Unlock()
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
			err = wait.Cause(ctx)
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
		m.primed.Store(true)
		done = true
		if !todo.ended { // otherwise the next reader must set another watch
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

// close ends the watch, and waits for the end of a detached read.
func (m *mirror) close() {
	m.closed.Store(true)
	m.mu.Lock()
	r := m.detached
	m.mu.Unlock()
	if r != nil {
		r.cancel()
		<-r.done
	}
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
