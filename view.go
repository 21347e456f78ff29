// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
	"sync/atomic"

	"github.com/zk/zk/internal/state"
)

// View is the tree as it was at one zxid. You can use it inside the function that it is given to. Opening it takes constant time,
// and does not hold up others. While it is open, the member keeps the old content of whatever changes. All Views of a member
// together may keep 256 MiB of that. Beyond it the oldest View ends, and its methods fail with ErrViewExpired. A View is for one
// goroutine.
type View struct {
	fsm     *fsm
	stats   *counters
	view    *state.View
	session *Session // whose permissions and paths apply; nil for trusted code
	done    atomic.Bool
}

// View calls fn with a frozen picture of everything that the session may read.
func (s *Session) View(ctx context.Context, fn func(*View) error, opt ...ReadOption) error {
	v := &View{fsm: s.m.fsm, stats: &s.m.stats, session: s}
	if fn == nil {
		return &Error{Op: "view", Code: ErrBadArguments, Err: errNilFunction}
	}
	if err := s.read(ctx, "view", "", opt, func(*state.State) Code { return 0 }); err != nil {
		return err
	}
	return v.run(fn)
}

// View calls fn with a frozen picture of the whole tree. It checks no permissions, so it is for trusted code.
func (m *Member) View(ctx context.Context, fn func(*View) error) error {
	if ctx == nil {
		return badContext("view")
	}
	if fn == nil {
		return &Error{Op: "view", Code: ErrBadArguments, Err: errNilFunction}
	}
	if err := m.running("view"); err != nil {
		return err
	}
	return (&View{fsm: m.fsm, stats: &m.stats}).run(fn)
}

func (v *View) run(fn func(*View) error) error {
	v.fsm.locked(func() { v.view = v.fsm.st.OpenView(v.fsm.st.Zxid, v.fsm.st.Now, false) })
	defer v.fsm.Thaw(v.view)
	defer v.done.Store(true)
	return fn(v)
}

// at runs fn while the tree stands still.
func (v *View) at(op, path string, fn func() Code) error {
	if v.done.Load() {
		return &Error{Op: op, Path: path, Code: ErrClosed}
	}
	code := Code(0)
	v.fsm.reading(func() {
		if v.view.Expired {
			code = ErrViewExpired
		} else {
			code = fn()
		}
	})
	if code != 0 {
		why := ""
		switch code {
		case ErrBadArguments:
			why = state.BadPath(path)
		case ErrViewExpired:
			why = "it was open while more than 256 MiB were changed"
		}
		return refuse(op, path, code, why)
	}
	return nil
}

func (v *View) full(path string) string {
	if v.session == nil {
		return path
	}
	return v.session.full(path)
}

func (v *View) znode(n *state.Znode, c *state.Content) Znode {
	st := c.Stat()
	path := n.Path
	if v.session != nil {
		path = v.session.local(path)
	}
	return Znode{path, c.Data, publicStat(st)}
}

func (v *View) readable(c *state.Content) bool {
	return v.session == nil || c.ACL.Allows(PermRead, v.session.identities())
}

// find returns a znode and its content in the view.
func (v *View) find(path string) (*state.Znode, *state.Content, Code) {
	full := v.full(path)
	if state.BadPath(path) != "" || state.BadPath(full) != "" {
		return nil, nil, ErrBadArguments
	}
	n, c := v.view.Get(full)
	switch {
	case c == nil:
		return nil, nil, ErrNoNode
	case !v.readable(c):
		return nil, nil, ErrNoAuth
	}
	return n, c, 0
}

// Zxid returns the zxid whose state the View shows.
func (v *View) Zxid() Zxid { return v.view.Zxid }

// Get returns a znode. Errors: ErrNoNode, ErrNoAuth, ErrViewExpired, ErrBadArguments.
func (v *View) Get(path string) (z Znode, err error) {
	err = v.at("get", path, func() Code {
		n, c, code := v.find(path)
		if code == 0 {
			z = v.znode(n, c)
		}
		return code
	})
	return z, err
}

// Children yields the names of a znode's children in byte order.
func (v *View) Children(path string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		after, page := "", make([]string, 0, state.Chunk)
		for more := true; more; {
			page = page[:0]
			err := v.at("children", path, func() Code {
				_, c, code := v.find(path)
				if code == 0 {
					state.ChildrenAfter(c, v.full(path), after, func(n *state.Znode) bool {
						page = append(page, state.BaseName(n.Path))
						return len(page) < cap(page)
					})
					v.stats.scanned.Add(int64(len(page)))
				}
				return code
			})
			if err != nil {
				yield("", err)
				return
			}
			for _, name := range page {
				if !yield(name, nil) {
					return
				}
			}
			if more = len(page) == cap(page); more {
				after = page[len(page)-1]
			}
		}
	}
}

// Prev returns the name of the child of path that comes before name in byte order. It is false if there is none.
func (v *View) Prev(path, name string) (prev string, ok bool, err error) {
	err = v.at("prev", path, func() Code {
		_, c, code := v.find(path)
		if code == 0 {
			if n := state.ChildBefore(c, v.full(path), name); n != nil {
				prev, ok = state.BaseName(n.Path), true
				v.stats.scanned.Add(1)
			}
		}
		return code
	})
	return prev, ok, err
}

// each calls fn for root and everything below it, whether or not it can be read. fn runs under the lock.
func (v *View) each(root string, fn func(*state.Znode, *state.Content)) error {
	var walk *state.Walker
	for more := true; more; {
		err := v.at("walk", root, func() Code {
			if walk == nil {
				if _, _, code := v.find(root); code != 0 {
					return code
				}
				walk = state.NewWalker(v.view, v.full(root))
			}
			passed := int64(0)
			for range state.Chunk {
				n, c := walk.Next()
				if more = n != nil; !more {
					break
				}
				passed++
				fn(n, c)
			}
			v.stats.scanned.Add(passed)
			return 0
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Walk yields root and everything below it, parents before their children, with the children of each directory in byte order. If
// the session may not read a znode, it leaves out that znode and everything below it.
func (v *View) Walk(root string) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		var walk *state.Walker
		page := make([]Znode, 0, state.Chunk)
		hidden := ""
		for more := true; more; {
			page = page[:0]
			err := v.at("walk", root, func() Code {
				if walk == nil {
					if _, _, code := v.find(root); code != 0 {
						return code
					}
					walk = state.NewWalker(v.view, v.full(root))
				}
				passed := int64(0)
				for range state.Chunk {
					n, c := walk.Next()
					if n == nil {
						more = false
						break
					}
					passed++
					if hidden != "" && state.Within(hidden, n.Path) {
						continue
					}
					if !v.readable(c) {
						hidden = n.Path
						continue
					}
					page = append(page, v.znode(n, c))
				}
				v.stats.scanned.Add(passed)
				return 0
			})
			if err != nil {
				yield(Znode{}, err)
				return
			}
			for _, z := range page {
				if !yield(z, nil) {
					return
				}
			}
		}
	}
}
