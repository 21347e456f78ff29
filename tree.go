// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
)

// Znode is a znode as a read or a write has left it.
type Znode struct {
	Path string
	Data string // immutable and shared: never copied
	Stat Stat
}

// ValidPath reports whether path names a znode: absolute, without a trailing slash, empty, "." or ".."
// segments, and without the characters ZooKeeper refuses (DM-1 to DM-5). The error is ErrBadArguments.
func ValidPath(path string) error {
	if why := state.BadPath(path); why != "" {
		return refuse("path", path, ErrBadArguments, why)
	}
	return nil
}

// Sequence returns the number at the end of a sequential znode's name. It is false if the name does not end in at least ten
// digits.
func Sequence(path string) (seq int64, ok bool) { return state.Sequence(path) }

// ReadOption says how fresh a read must be. The zero value is ReadYourWrites.
type ReadOption time.Duration

const (
	// ReadYourWrites is the default: local, never behind this session's own writes and events (P7).
	ReadYourWrites ReadOption = iota
	// Local reads whatever this member has: it never waits and works without a quorum.
	Local
	// Linearizable reads what is current: it reflects every write that was answered anywhere before the read
	// began (P6). It costs one message round through the leader, no log entry.
	Linearizable
)

// Fresh makes a local read fail with ErrStale if this member has heard of no leader for longer than d (P8).
func Fresh(d time.Duration) ReadOption { return -ReadOption(max(d, 1)) }

// read runs fn on the state, under the read lock, as fresh as the options ask for.
func (s *Session) read(ctx context.Context, op, path string, opts []ReadOption, fn func(st *state.State) Code) error {
	if err := s.begin(ctx, op, path); err != nil {
		return err
	}
	for _, o := range opts {
		switch {
		case o < 0:
			if heard := s.m.ensemble.Heard(); heard > time.Duration(-o) {
				return &Error{Op: op, Path: path, Code: ErrStale}
			}
		case o == Linearizable:
			if s.readOnly {
				return refuse(op, path, ErrNotReadOnly, readOnlyText)
			}
			if err := awaitCommitted(ctx, s.m.ensemble, op, path); err != nil {
				return err
			}
		}
	}
	if err := awaitReadable(ctx, s.m.ensemble, op, path); err != nil {
		return err
	}
	code := Code(0)
	s.m.fsm.reading(func() { code = fn(s.m.fsm.st) })
	s.m.stats.reads.Add(1)
	if code != 0 {
		return s.refused(op, path, code)
	}
	return nil
}

// awaitCommitted returns once this member has applied every write that was
// acknowledged anywhere before the call.
func awaitCommitted(ctx context.Context, e *ensemble.Ensemble, op, path string) error {
	if err := public(e.Barrier(ctx)); err != nil {
		return &Error{Op: op, Path: path, Code: CodeOf(err), Err: err}
	}
	return nil
}

// awaitReadable keeps a member that has just started from reporting committed data as
// missing.
func awaitReadable(ctx context.Context, e *ensemble.Ensemble, op, path string) error {
	if err := e.Readable(ctx); err != nil {
		return &Error{Op: op, Path: path, Code: CodeOf(err), Err: public(ensemble.UnlessCode(err))}
	}
	return nil
}

// node finds a znode and checks that the session may read it (DM-46).
func (s *Session) node(st *state.State, full string) (*state.Znode, Code) {
	return st.Get(full, s.identities())
}

func (s *Session) get(ctx context.Context, op, path string, opts []ReadOption, also func(full string, n *state.Znode) Code) (data string, null bool, st state.Stat, err error) {
	full := s.full(path)
	if err = s.checkPath(op, path, full); err != nil {
		return
	}
	err = s.read(ctx, op, path, opts, func(t *state.State) Code {
		n, code := s.node(t, full)
		if code != 0 {
			return code
		}
		data, null, st = n.Data, n.Null, n.Stat()
		if also != nil {
			return also(full, n)
		}
		return 0
	})
	return
}

func copied(data string, null bool) []byte {
	if null {
		return nil
	}
	return []byte(data)
}

// Get returns a copy of a znode's data, or nil if it is null, and its Stat. Errors: ErrNoNode, ErrNoAuth.
func (s *Session) Get(ctx context.Context, path string, opt ...ReadOption) ([]byte, Stat, error) {
	data, null, st, err := s.get(ctx, "get", path, opt, nil)
	if err != nil {
		return nil, Stat{}, err
	}
	return copied(data, null), publicStat(st), nil
}

// GetString is Get without the copy.
func (s *Session) GetString(ctx context.Context, path string, opt ...ReadOption) (string, Stat, error) {
	data, _, st, err := s.get(ctx, "get", path, opt, nil)
	if err != nil {
		return "", Stat{}, err
	}
	return data, publicStat(st), nil
}

// Exists returns a znode's Stat. It is false if there is no such znode. Error: ErrNoAuth (DM-45).
func (s *Session) Exists(ctx context.Context, path string, opt ...ReadOption) (Stat, bool, error) {
	_, _, st, err := s.get(ctx, "exists", path, opt, nil)
	if err != nil {
		if isCode(err, ErrNoNode) {
			err = nil
		}
		return Stat{}, false, err
	}
	return publicStat(st), true, nil
}

func isCode(err error, c Code) bool {
	e, ok := err.(*Error)
	return ok && e.Code == c
}

// Children returns the names of a znode's children in byte order, and its Stat. Errors: ErrNoNode, ErrNoAuth. For
// large directories use ChildrenSeq.
func (s *Session) Children(ctx context.Context, path string, opt ...ReadOption) ([]string, Stat, error) {
	names, st, err := s.children(ctx, "children", path, opt, nil)
	if err != nil {
		return nil, Stat{}, err
	}
	return names, publicStat(st), nil
}

func (s *Session) children(ctx context.Context, op, path string, opts []ReadOption, also func(full string, n *state.Znode) Code) (names []string, st state.Stat, err error) {
	var l lister
	_, _, st, err = s.get(ctx, op, path, opts, func(full string, n *state.Znode) Code {
		l.take(s.m.fsm, n)
		if also != nil {
			return also(full, n)
		}
		return 0
	})
	return l.all(s.m.stats), st, err
}

// lister has the names of a znode's children. Those of a large directory it reads when the lock is free again: nobody waits for it.
type lister struct {
	names []string
	rest  *state.Content
}

// take needs the lock for reading.
func (l *lister) take(f *fsm, n *state.Znode) {
	if n.NumChildren() <= countAtOnce {
		l.read(&n.Content)
		return
	}
	f.detaching.Lock()
	defer f.detaching.Unlock()
	l.rest = n.Detached()
}

func (l *lister) read(c *state.Content) {
	l.names = make([]string, 0, c.NumChildren())
	state.ChildrenAfter(c, "", "", func(n *state.Znode) bool {
		l.names = append(l.names, state.BaseName(n.Path))
		return true
	})
}

func (l *lister) all(stats *counters) []string {
	if l.rest != nil {
		l.read(l.rest)
	}
	stats.scanned.Add(int64(len(l.names)))
	return l.names
}

// firstPage is how many children are read at first, so that who looks for the first of a kind goes over few others;
// nextPage grows from there.
const firstPage = 8

func nextPage[T any](page []T, most int) []T {
	if cap(page) >= most {
		return page[:0]
	}
	return make([]T, 0, min(4*cap(page), most))
}

// ChildrenSeq yields the names of a znode's children in byte order, from the one after the name after, or all for "". It reads
// them in pages. So it may or may not show changes that are made meanwhile, but it yields every child that is there all the time,
// once.
func (s *Session) ChildrenSeq(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for page := make([]string, 0, firstPage); ; page = nextPage(page, 4*state.Chunk) {
			_, _, _, err := s.get(ctx, "children", path, opt, func(full string, n *state.Znode) Code {
				state.ChildrenAfter(&n.Content, full, after, func(c *state.Znode) bool {
					page = append(page, state.BaseName(c.Path))
					return len(page) < cap(page)
				})
				s.m.stats.scanned.Add(int64(len(page)))
				return 0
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
			if len(page) < cap(page) {
				return
			}
			after, opt = page[len(page)-1], nil
		}
	}
}

// Sequential yields the children of a znode that have a sequence number, in the order of these numbers, whatever their names
// start with. It reads them in pages, as ChildrenSeq does.
func (s *Session) Sequential(ctx context.Context, path string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return s.SequentialAfter(ctx, path, "", opt...)
}

// SequentialAfter is Sequential for the children that follow one called after in that order, whether it is still there or not; "" for all.
func (s *Session) SequentialAfter(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		var last *state.Znode
		if after != "" {
			last = &state.Znode{Path: strings.TrimSuffix(s.full(path), "/") + "/" + after}
		}
		for page := make([]Znode, 0, firstPage); ; page = nextPage(page, state.Chunk) {
			_, _, _, err := s.get(ctx, "children", path, opt, func(full string, n *state.Znode) Code {
				passed := int64(0)
				n.Numbered(last, func(c *state.Znode) bool {
					passed++
					if c.ACL.Allows(PermRead, s.identities()) {
						st := c.Stat()
						page = append(page, Znode{s.local(c.Path), c.Data, publicStat(st)})
					}
					last = c
					return len(page) < cap(page)
				})
				s.m.stats.scanned.Add(passed)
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
			if len(page) < cap(page) {
				return
			}
			opt = nil
		}
	}
}

// Preceding returns the nearest sibling before path, in the order of sequence numbers, whose name matches. It is false if there
// is none. It takes O(log n) if the nearest one matches, copies nothing, and needs no list. match runs under the state's lock, so
// it must only look at the name. If the session may not read the sibling, it gets only its path, which Children shows too.
// Errors: ErrNoNode if path is gone, ErrNoAuth.
func (s *Session) Preceding(ctx context.Context, path string, match func(name string) bool, opt ...ReadOption) (Znode, bool, error) {
	var found Znode
	ok := false
	full := s.full(path)
	if match == nil {
		return Znode{}, false, &Error{Op: "preceding", Path: path, Code: ErrBadArguments, Err: errNilFunction}
	}
	if err := s.checkPath("preceding", path, full); err != nil {
		return Znode{}, false, err
	}
	err := s.read(ctx, "preceding", path, opt, func(t *state.State) Code {
		if full == "/" {
			return ErrNoNode
		}
		n, code := s.node(t, full)
		if code != 0 {
			return code
		}
		if _, code = s.node(t, state.ParentPath(full)); code != 0 {
			return code
		}
		passed := int64(0)
		o := t.Precedes(n, func(name string) bool {
			passed++
			return match(name)
		})
		s.m.stats.scanned.Add(passed)
		if o != nil {
			ok = true
			found.Path = s.local(o.Path)
			if o.ACL.Allows(PermRead, s.identities()) {
				st := o.Stat()
				found.Data, found.Stat = o.Data, publicStat(st)
			}
		}
		return 0
	})
	return found, ok, err
}

// GetACL returns a znode's access control list. Without PermAdmin the hashes of digest identities are hidden
// (DM-50). Errors: ErrNoNode, ErrNoAuth.
func (s *Session) GetACL(ctx context.Context, path string, opt ...ReadOption) ([]ACL, Stat, error) {
	full := s.full(path)
	if err := s.checkPath("get acl", path, full); err != nil {
		return nil, Stat{}, err
	}
	acl, st, _, err := s.acl(ctx, path, full, opt)
	return acl, st, err
}

func (s *Session) acl(ctx context.Context, path, full string, opts []ReadOption) (acl []ACL, st Stat, z Zxid, err error) {
	var list []state.ACL
	var inner state.Stat
	err = s.read(ctx, "get acl", path, opts, func(t *state.State) Code {
		z = t.Zxid
		var code Code
		list, inner, code = t.GetACL(full, s.identities())
		return code
	})
	if err != nil {
		return nil, Stat{}, z, err
	}
	return listedACL(list), publicStat(inner), z, nil
}

// Sync returns once this member has applied everything that was answered anywhere before the call. A read after it is
// linearizable (DM-51).
func (s *Session) Sync(ctx context.Context) error {
	if err := s.begin(ctx, "sync", ""); err != nil {
		return err
	}
	if s.readOnly {
		return refuse("sync", "", ErrNotReadOnly, readOnlyText)
	}
	if err := awaitCommitted(ctx, s.m.ensemble, "sync", ""); err != nil {
		return err
	}
	return nil
}

// Walk yields root and everything below it as it was at one zxid, with the children of each directory in order. If the session
// may not read a znode, it leaves out that znode and everything below it.
func (s *Session) Walk(ctx context.Context, root string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		stopped := false
		err := s.View(ctx, func(v *View) error {
			for z, err := range v.Walk(root) {
				if err == nil && ctx.Err() != nil {
					err = ctxError("walk", root, ctx)
				}
				if err != nil {
					return err
				}
				if !yield(z, nil) {
					stopped = true
					return nil
				}
			}
			return nil
		}, opt...)
		if err != nil && !stopped {
			yield(Znode{}, err)
		}
	}
}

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
	v := &View{fsm: s.m.fsm, stats: s.m.stats, session: s}
	if fn == nil {
		return &Error{Op: "view", Code: ErrBadArguments, Err: errNilFunction}
	}
	if err := s.read(ctx, "view", "", opt, func(*state.State) Code { return 0 }); err != nil {
		return err
	}
	return v.run(fn)
}

// View calls fn with a frozen picture of the whole tree. It checks no permissions, so it is for trusted code.
// After a start it waits until the member has caught up, and fails with
// ErrUnavailable if there is no leader.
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
	if err := awaitReadable(ctx, m.ensemble, "view", ""); err != nil {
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
