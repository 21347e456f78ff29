// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/util/wait"
)

// mirrorIdle is how long a Mirror keeps its watch after it was last used. The
// watch is then removed, so that a recipes.Provider that is never closed does
// not leak it.
const mirrorIdle = time.Minute

// mirrorPatience is how long CatchUp waits for a read on a client before it
// lets the caller continue with the previous version of the copy.
const mirrorPatience = time.Second

// Mirror is a copy of a directory, meaning a znode and its children, that is
// updated on demand: a caller checks [Mirror.Current], and calls
// [Mirror.CatchUp] if there are changes to read. Unlike a recipes.Cache, a
// Mirror needs no goroutine of its own, and does not lag behind its session.
// The zero value is ready for use.
type Mirror struct {
	watch  atomic.Pointer[mirrorWatch]
	closed atomic.Bool
	primed atomic.Bool // at least one version has been published

	mu       sync.Mutex // guards the field below
	detached *detachedRead

	readMu   wait.Mutex // guards the fields below
	tree     *Tree
	children int   // the number of children in tree
	hidden   int   // the number of further children, which the session may not read
	refused  error // the ACL error while the directory is unreadable; tree is then the last readable version
}

// Source tells a Mirror which directory to copy, and where to deliver each
// version of the copy.
type Source struct {
	Session *zk.Session
	Dir     string

	// Publish is called with each new version of the copy. If an ACL denies
	// reading the directory, it is called with the previous version and the
	// error. Calls to Publish never overlap.
	Publish func(tree *Tree, refused error)

	// AwaitNextView is called when a zk.View has expired during a read. It
	// waits until the read should be retried.
	AwaitNextView func(ctx context.Context, expired error, attempt int) error
}

// mirrorWatch collects the paths that a Mirror must read again. The watch
// callback and the idle timer refer only to the mirrorWatch and not to the
// Mirror, so that an abandoned Mirror can be garbage collected immediately.
type mirrorWatch struct {
	session zk.SessionID
	cancel  context.CancelFunc
	idle    *time.Timer
	heard   atomic.Uint64 // the number of events received
	shown   atomic.Uint64 // how many of those events the published version reflects

	mu   sync.Mutex // guards the field below
	todo Backlog
}

// detachedRead is a call to catchUp that runs on its own goroutine, so that it
// can continue after the callers of CatchUp have stopped waiting for it.
type detachedRead struct {
	session zk.SessionID
	began   time.Time
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
}

// Current reports whether a call to CatchUp is unnecessary, either because the
// published version reflects every event that the session s has received, or
// because the Mirror is closed.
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

// CatchUp publishes a version of the copy that includes every change that the
// session could read before the call.
//
// On a client, a read blocks indefinitely while there is no quorum. If a
// version has been published before, CatchUp therefore waits for at most
// mirrorPatience for a client's read. It then returns nil, and the previous
// version stays in use.
//
// CatchUp does not wait for the read at all while the session is suspended.
func (m *Mirror) CatchUp(ctx context.Context, src Source) error {
	s := src.Session
	if s.Member() != nil || !m.primed.Load() {
		return m.catchUp(ctx, src)
	}
	// A read that was already running when this call began may miss recent
	// changes. In that case, wait for it to end and then wait for the next
	// read, which includes them.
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

// detach returns the read that is running in the background. If there is none,
// it starts one, and its second result is true. After Close it starts no new
// read, and returns nil instead.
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

// catchUp does the work of CatchUp. It waits for the read to finish, however
// long that takes.
func (m *Mirror) catchUp(ctx context.Context, src Source) error {
	s := src.Session
	// We can return once the published version reflects the events that the
	// watch has received so far. The variable wanted is the number of those
	// events. Another caller may replace the watch while we wait for readMu.
	// Any read on the new watch is recent enough, so wanted is then set to 1, a
	// number that the first read on a watch always reaches.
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

// rewatch sets a new watch on dir, closes the previous watch, and marks the
// whole directory to be read again. ctx bounds only this call, not the life of
// the watch.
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

// read reads the paths that w has collected, and publishes the resulting
// version. If it fails, it returns the paths to w for the next attempt.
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
	ctx, ahead := readahead.Begin(ctx, src.Session)
	update := func(v *zk.View) error {
		// More events may have arrived since we took todo from the watch. We
		// cannot tell whether their changes happened before or after the view
		// v. Add them to todo, and also leave them in the watch's backlog, so
		// that both this read and the next one cover their paths.
		w.locked(func() { todo.Add(&w.todo) })
		if m.refused != nil {
			todo.Recheck(src.Dir)
		}
		// If an ACL denies the read, keep publishing the previous version
		// unless it is known to be outdated. Otherwise one wrong ACL would make
		// all callers fail at the same time.
		outdated := todo.Whole || len(todo.paths) > 0
		r := Reader{
			Root: src.Dir, Depth: 2, View: v, Remote: src.Session.Member() == nil, Pause: func() {}, Ahead: ahead,
		}
		err := m.refresh(&r, &todo)
		if err != nil && (outdated || !errors.Is(err, zk.ErrNoAuth)) {
			return err
		}
		m.refused = err
		src.Publish(m.tree, m.refused)
		m.primed.Store(true)
		done = true
		if !todo.Ended { // if the watch has ended, Current must stay false so that a new watch is set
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

// refresh updates m.tree to the state of r's view, by reading the paths in todo.
// It fails if the session may not read r.Root.
func (m *Mirror) refresh(r *Reader, todo *Backlog) error {
	dir := r.Root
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
	// The watch gets no event when a child that the session may not read is
	// deleted. To notice such a deletion, read the whole directory again
	// whenever the number of unreadable children has changed.
	hidden := root.Stat.NumChildren - children
	if !todo.Whole && (hidden != m.hidden || !found) {
		todo.Whole = true
		return m.refresh(r, todo)
	}
	m.tree, m.children, m.hidden = tree, children, hidden
	return nil
}

// Close removes the watch. If a background read is in progress, Close cancels
// it and waits for it to end.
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

// end removes the watch. It first records that the watch has ended, so that
// callers of the Mirror know to set a new one.
func (w *mirrorWatch) end() {
	w.record(zk.Event{Type: zk.EventSession})
	w.cancel()
}

// close stops the idle timer and removes the watch. w may be nil.
func (w *mirrorWatch) close() {
	if w != nil {
		w.idle.Stop()
		w.end()
	}
}
