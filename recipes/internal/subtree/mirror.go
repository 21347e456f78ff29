// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// mirrorIdle is how long an unused Mirror keeps its watch. So a Provider that is
// never closed leaves nothing behind.
const mirrorIdle = time.Minute

// mirrorPatience is how long a client's read may hold up the readers of a Mirror
// that has an older state.
const mirrorPatience = time.Second

// Mirror is a copy of a directory that its readers bring up to date. Unlike a
// Cache it needs no goroutine, and is never behind its session. The zero value is
// ready for use.
type Mirror struct {
	watch  atomic.Pointer[mirrorWatch]
	closed atomic.Bool
	primed atomic.Bool // a state has been published

	mu       sync.Mutex // guards the field below
	detached *detachedRead

	readMu   wait.Mutex // guards the fields below
	tree     *Tree
	children int   // in tree
	hidden   int   // further children, which the session may not read
	refused  error // why the session may not read the directory; tree is then the last that it could read
}

// Source says what a Mirror copies, and who gets each version.
type Source struct {
	Session *zk.Session
	Dir     string

	// Publish gets each version, or the last one again with the refusal of an ACL.
	// Its calls do not overlap.
	Publish func(tree *Tree, refused error)

	// AwaitNextView pauses before another attempt, after a View has expired.
	AwaitNextView func(ctx context.Context, expired error, attempt int) error
}

// mirrorWatch collects what a Mirror must read again. The watch and the timer
// refer only to it, so that an abandoned Mirror is garbage at once.
type mirrorWatch struct {
	session zk.SessionID
	cancel  context.CancelFunc
	idle    *time.Timer
	heard   atomic.Uint64 // counts events
	shown   atomic.Uint64 // how many of them the Mirror has read

	mu   sync.Mutex // guards the field below
	todo Backlog
}

// detachedRead is a catchUp that continues when its callers stop waiting.
type detachedRead struct {
	session zk.SessionID
	began   time.Time
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
}

// Current reports whether CatchUp has nothing to do: the last version has all
// changes that s has heard of, or the Mirror is closed.
func (m *Mirror) Current(s *zk.Session) bool {
	if m.closed.Load() {
		return true
	}
	w := m.watch.Load()
	if w == nil || w.session != s.ID() {
		return false
	}
	w.idle.Reset(mirrorIdle)
	return w.heard.Load() <= w.shown.Load()
}

// CatchUp publishes a version with all changes that the session could read before
// the call. If a client's read takes long, the last version stays in use instead,
// because without a quorum that read waits indefinitely.
func (m *Mirror) CatchUp(ctx context.Context, src Source) error {
	s := src.Session
	if s.Member() != nil || !m.primed.Load() {
		return m.catchUp(ctx, src)
	}
	// A read that has begun before this call may lack changes. The next one has them.
	for first := true; ; first = false {
		r, began := m.detach(src)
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
// Close.
func (m *Mirror) detach(src Source) (_ *detachedRead, began bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.detached != nil || m.closed.Load() {
		return m.detached, false
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &detachedRead{session: src.Session.ID(), began: time.Now(), cancel: cancel, done: make(chan struct{})}
	m.detached = r
	go func() {
		defer close(r.done)
		defer cancel()
		r.err = m.catchUp(ctx, src)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.detached = nil
	}()
	return r, true
}

// catchUp is CatchUp that waits however long the read takes.
func (m *Mirror) catchUp(ctx context.Context, src Source) error {
	s := src.Session
	// wanted counts the events that the version must include. If the watch is
	// replaced meanwhile, the first read of the new one is recent enough.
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
		if w, err = m.rewatch(ctx, s, src.Dir); err != nil {
			return err
		}
	case w.shown.Load() >= wanted:
		return nil
	}
	return m.read(ctx, src, w)
}

// rewatch replaces the watch. ctx bounds only the call.
func (m *Mirror) rewatch(ctx context.Context, s *zk.Session, dir string) (*mirrorWatch, error) {
	life, cancel := context.WithCancel(context.Background())
	w := &mirrorWatch{session: s.ID(), cancel: cancel}
	w.record(zk.Event{Type: zk.EventOverflow})
	keep := context.AfterFunc(ctx, cancel)
	err := s.WatchFunc(life, dir, zk.WatchSubtree|zk.WatchAccess, w.record)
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
func (m *Mirror) read(ctx context.Context, src Source, w *mirrorWatch) error {
	var todo Backlog
	var heard uint64
	w.locked(func() { todo, w.todo, heard = w.todo, Backlog{Ended: w.todo.Ended}, w.heard.Load() })
	done := false
	defer func() {
		if !done {
			w.locked(func() { w.todo.Add(&todo) })
		}
	}()
	update := func(v *zk.View) error {
		// The events that have come since todo was taken may be older or newer
		// than v. So this read and the next both cover them.
		w.locked(func() { todo.Add(&w.todo) })
		if m.refused != nil {
			todo.Recheck(src.Dir)
		}
		// A wrong ACL would stop all callers at once, so the tree stays unless it is known to be outdated.
		outdated := todo.Whole || len(todo.paths) > 0
		err := m.refresh(src.Session, v, src.Dir, &todo)
		if err != nil && (outdated || !errors.Is(err, zk.ErrNoAuth)) {
			return err
		}
		m.refused = err
		src.Publish(m.tree, m.refused)
		m.primed.Store(true)
		done = true
		if !todo.Ended { // otherwise the next reader must set another watch
			w.shown.Store(heard)
		}
		return nil
	}
	for attempt := 0; ; attempt++ {
		err := src.Session.View(ctx, update)
		if !errors.Is(err, zk.ErrViewExpired) {
			return err
		}
		if err := src.AwaitNextView(ctx, err, attempt); err != nil {
			return err
		}
	}
}

// refresh brings the tree to v. It fails if the session may not read dir.
func (m *Mirror) refresh(s *zk.Session, v *zk.View, dir string, todo *Backlog) error {
	r := Reader{Root: dir, Depth: 2, View: v, Remote: s.Member() == nil, Pause: func() {}}
	tree, err := r.Refresh(m.tree, todo)
	if err != nil {
		return err
	}
	root, found := tree.Get(dir)
	children := m.children
	differ(m.tree, tree, func(old, now *Tree) {
		switch {
		case old == nil && now.z.Path != dir:
			children++
		case now == nil && old.z.Path != dir:
			children--
		}
	})
	// No event reports the deletion of a child whose ACL has locked us out. So
	// everything is read again if the number of hidden children has changed.
	hidden := root.Stat.NumChildren - children
	if !todo.Whole && (hidden != m.hidden || !found) {
		todo.Whole = true
		return m.refresh(s, v, dir, todo)
	}
	m.tree, m.children, m.hidden = tree, children, hidden
	return nil
}

// Close ends the watch, and waits for the end of a detached read.
func (m *Mirror) Close() {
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
		w.todo.record(ev)
		w.heard.Add(1)
	})
}

func (w *mirrorWatch) ended() (ended bool) {
	w.locked(func() { ended = w.todo.Ended })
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
