// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkerr"
)

// The error message for an expired View mentions 256 MiB. This line fails to
// compile if state.ViewBytesMax is changed, as a reminder to update the
// message.
var _ = [1]struct{}{}[state.ViewBytesMax^256<<20]

// View is a consistent snapshot of this member's state, which stays pinned
// until Release is called. It implements session.View.
type View struct {
	pinned  state.View // held by value, to save an allocation
	replica *Replica
	reader  *session.Lease // the session whose permissions apply; nil for trusted code
}

// OpenView implements session.Backend.
func (s *Session) OpenView(ctx context.Context) (session.View, error) {
	v, err := s.Pin(ctx)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// Pin is like OpenView, but returns the concrete type, for callers that need
// direct access to the tree.
func (s *Session) Pin(ctx context.Context) (*View, error) {
	v, err := s.m.Pin(ctx)
	if err != nil {
		return nil, err
	}
	s.m.Replica.countRead()
	if s.hasExpired() {
		v.Release()
		return nil, s.RejectRead("view", "", state.ErrSessionExpired)
	}
	v.reader = &s.Lease
	return v, nil
}

// Pin waits until the member's state is [Loaded], and returns a View of it,
// which stays pinned until it is released. The View does not check permissions.
func (m *Manager) Pin(ctx context.Context) (*View, error) {
	if err := m.Await(ctx, Loaded, "view", ""); err != nil {
		return nil, err
	}
	v := &View{replica: m.Replica}
	m.Replica.Update(func(l Locked) { l.State().OpenViewIn(&v.pinned) })
	return v, nil
}

// Zxid implements session.View.
func (v *View) Zxid() state.Zxid { return v.pinned.Zxid }

// Release implements session.View.
func (v *View) Release() { v.replica.Release(&v.pinned) }

// Read calls fn with the pinned state while holding the read lock. If fn
// returns a nonzero code, Read converts the code to an error.
func (v *View) Read(op, path string, fn func(*state.View) state.Code) error {
	code := state.ErrViewExpired
	v.replica.ReadAny(func(*state.State) {
		if !v.pinned.Expired {
			code = fn(&v.pinned)
		}
	})
	switch code {
	case 0:
		return nil
	case state.ErrBadArguments:
		return zkerr.Reject(op, path, code, state.BadPath(path))
	case state.ErrViewExpired:
		return zkerr.Reject(op, path, code, "it was open while more than 256 MiB were changed")
	}
	return zkerr.Reject(op, path, code, "")
}

func (v *View) readable(c *state.Content) bool {
	return v.reader == nil || c.ACL().Allows(state.PermRead, v.reader.Identities())
}

// Find returns the content that a znode has in the view. It must be called from
// a function that is passed to Read.
func (v *View) Find(at session.Target) (*state.Content, state.Code) {
	if state.BadPath(at.Path) != "" || state.BadPath(at.Full) != "" {
		return nil, state.ErrBadArguments
	}
	switch _, c := v.pinned.Get(at.Full); {
	case c == nil:
		return nil, state.ErrNoNode
	case !v.readable(c):
		return nil, state.ErrNoAuth
	default:
		return c, 0
	}
}

// readAt calls fn with a znode's content, under the read lock.
func (v *View) readAt(at session.Target, fn func(*state.Content)) error {
	return v.Read(at.Op, at.Path, func(*state.View) state.Code {
		c, code := v.Find(at)
		if code == 0 {
			fn(c)
		}
		return code
	})
}

// Get implements session.View.
func (v *View) Get(at session.Target) (n session.Node, err error) {
	err = v.readAt(at, func(c *state.Content) { n = nodeOf(at.Full, c) })
	return n, err
}

// ScanNames implements session.View.
func (v *View) ScanNames(at session.Target, after string) (names [state.Chunk]string, n int, err error) {
	err = v.readAt(at, func(c *state.Content) {
		state.ChildrenAfter(c, at.Full, after, func(child *state.Znode) bool {
			names[n] = zkpath.Base(child.Path())
			n++
			return n < len(names)
		})
		v.replica.countScanned(n)
	})
	return names, n, err
}

// Prev implements session.View.
func (v *View) Prev(at session.Target, name string) (prev string, ok bool, err error) {
	err = v.readAt(at, func(c *state.Content) {
		if n := state.ChildBefore(c, at.Full, name); n != nil {
			prev, ok = zkpath.Base(n.Path()), true
			v.replica.countScanned(1)
		}
	})
	return prev, ok, err
}

// Walk implements session.View.
func (v *View) Walk(at session.Target) session.Walker { return &walker{view: v, root: at} }

// walker iterates over a subtree of a View, one page at a time.
type walker struct {
	view   *View
	root   session.Target
	cursor *state.Walker                   // nil before the first page
	hidden string                          // the last unreadable znode, whose descendants are skipped too
	first  [session.FirstPage]session.Node // backing array for page, until page outgrows it
	page   []session.Node
}

// visit calls fn for each znode of the next page, whether or not the session
// may read it. It holds the read lock while it does so.
func (w *walker) visit(fn func(*state.Znode, *state.Content)) (more bool, err error) {
	v := w.view
	err = v.Read(w.root.Op, w.root.Path, func(pinned *state.View) state.Code {
		if w.cursor == nil {
			if _, code := v.Find(w.root); code != 0 {
				return code
			}
			w.cursor = state.NewWalker(pinned, w.root.Full)
		}
		passed := 0
		for ; passed < state.Chunk; passed++ {
			n, c := w.cursor.Next()
			if n == nil {
				break
			}
			fn(n, c)
		}
		v.replica.countScanned(passed)
		more = passed == state.Chunk
		return 0
	})
	return more, err
}

// Next implements session.Walker.
func (w *walker) Next() (nodes []session.Node, more bool, err error) {
	if w.page == nil {
		w.page = w.first[:]
	}
	w.page = w.page[:0]
	more, err = w.visit(func(z *state.Znode, c *state.Content) {
		switch {
		case w.hidden != "" && zkpath.Within(z.Path(), w.hidden):
		case !w.view.readable(c):
			w.hidden = z.Path()
		default:
			if len(w.page) == session.FirstPage {
				w.page = slices.Grow(w.page, state.Chunk-session.FirstPage)
			}
			w.page = append(w.page, nodeOf(z.Path(), c))
		}
	})
	return w.page, more, err
}
