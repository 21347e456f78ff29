// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
	"sync/atomic"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

// View is a consistent, read-only snapshot of the tree at one zxid. Get one
// from [Session.View] or [Member.View], and use it only inside the function
// that you pass to those methods. A View is not safe for concurrent use, except
// that calls of Get may run concurrently with each other.
//
// Opening a View takes constant time and does not block other readers or
// writers. If a znode changes while a View is open, the member keeps the
// znode's previous content in memory for that View. This memory is limited to
// 256 MiB for all Views on the member together. If the limit is exceeded, the
// oldest View expires, and its methods fail with [ErrViewExpired].
//
// On a Remote, the snapshot stays on the member, so reading from it takes round
// trips. Such a View also expires if its connection is lost, and its methods
// then fail with an error that matches both ErrViewExpired and
// [ErrUnavailable].
type View struct {
	source session.View
	prefix string // the Session's path prefix; see Session.Sub
	done   atomic.Bool
}

// View calls fn with a snapshot of everything that the session may read.
func (s *Session) View(ctx context.Context, fn func(*View) error, opt ...ReadOption) error {
	if fn == nil {
		return badFunction("view", "")
	}
	if err := s.awaitFresh(ctx, &session.Target{Op: "view"}, opt); err != nil {
		return err
	}
	source, err := s.lease.Backend.OpenView(ctx)
	if err != nil {
		return public(err)
	}
	return (&View{source: source, prefix: s.prefix}).run(fn)
}

// View calls fn with a snapshot of the whole tree. It ignores ACLs, so it is
// only for trusted code. If the member has not yet caught up with the ensemble
// since it started, View waits for that, and fails with [ErrUnavailable] if
// there is no leader.
func (m *Member) View(ctx context.Context, fn func(*View) error) error {
	if ctx != nil && fn == nil {
		return badFunction("view", "")
	}
	if err := m.checkCall(ctx, "view"); err != nil {
		return err
	}
	source, err := m.sessions.Pin(ctx)
	if err != nil {
		return public(err)
	}
	return (&View{source: source}).run(fn)
}

func (v *View) run(fn func(*View) error) error {
	defer v.source.Release()
	defer v.done.Store(true)
	return fn(v)
}

// checkOpen returns ErrClosed if the View is used after the callback that
// received it has returned.
func (v *View) checkOpen(op, path string) error {
	if v.done.Load() {
		return &Error{Op: op, Path: path, Code: ErrClosed}
	}
	return nil
}

func (v *View) target(op, path string) session.Target {
	return session.Target{Op: op, Path: path, Full: state.AddPrefix(v.prefix, path)}
}

// Zxid returns the zxid at which the snapshot was taken.
func (v *View) Zxid() Zxid { return v.source.Zxid() }

// Get returns the znode at path as it was in the snapshot. It can fail with
// [ErrNoNode], [ErrNoAuth], [ErrViewExpired] or [ErrBadArguments].
func (v *View) Get(path string) (z Znode, err error) {
	if err := v.checkOpen("get", path); err != nil {
		return Znode{}, err
	}
	n, err := v.source.Get(v.target("get", path))
	if err != nil {
		return Znode{}, public(err)
	}
	return publicZnode(v.prefix, &n), nil
}

// Children returns an iterator over the names of a znode's children, sorted in
// byte order.
func (v *View) Children(path string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for at, after := v.target("children", path), ""; ; {
			if err := v.checkOpen(at.Op, path); err != nil {
				yield("", err)
				return
			}
			names, n, err := v.source.ScanNames(at, after)
			if err != nil {
				yield("", public(err))
				return
			}
			for _, after = range names[:n] {
				if !yield(after, nil) {
					return
				}
			}
			if n < len(names) {
				return
			}
		}
	}
}

// Prev returns the name of the child of path that directly precedes name in
// byte order. The result ok is false if there is no such child.
func (v *View) Prev(path, name string) (prev string, ok bool, err error) {
	if err := v.checkOpen("prev", path); err != nil {
		return "", false, err
	}
	prev, ok, err = v.source.Prev(v.target("prev", path), name)
	return prev, ok, public(err)
}

// Walk returns an iterator over root and all znodes below it. It yields parents
// before their children, and the children of each znode in byte order. If the
// session may not read a znode, Walk omits that znode and everything below it.
func (v *View) Walk(root string) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		if err := v.walk(context.Background(), root, yield); err != nil {
			yield(Znode{}, err)
		}
	}
}

// walk implements View.Walk and Session.Walk. It stops when ctx is done. It
// returns any error instead of passing it to yield.
func (v *View) walk(ctx context.Context, root string, yield func(Znode, error) bool) error {
	w := v.source.Walk(v.target("walk", root))
	for {
		if err := v.checkOpen("walk", root); err != nil {
			return err
		}
		nodes, more, err := w.Next()
		if err != nil {
			return public(err)
		}
		for i := range nodes {
			if ctx.Err() != nil {
				return canceled(ctx, "walk", root)
			}
			if !yield(publicZnode(v.prefix, &nodes[i]), nil) {
				return nil
			}
		}
		if !more {
			return nil
		}
	}
}
