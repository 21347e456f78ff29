// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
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

// ValidPath reports whether path names a znode: absolute, without a trailing
// slash, empty, "." or ".." segments, and without the characters ZooKeeper
// refuses. The error is ErrBadArguments.
func ValidPath(path string) error {
	if why := state.BadPath(path); why != "" {
		return reject("path", path, ErrBadArguments, why)
	}
	return nil
}

// Sequence returns the number at the end of a sequential znode's name. It is
// false if the name does not end in at least ten digits.
func Sequence(path string) (seq int64, ok bool) { return state.Sequence(path) }

// ReadOption says how fresh a read must be. The zero value is ReadYourWrites.
type ReadOption time.Duration

const (
	// ReadYourWrites is the default: local, never behind this session's own writes and events.
	ReadYourWrites ReadOption = iota
	// Local reads whatever this member has: it never waits and works without a quorum.
	Local
	// Linearizable reads what is current: it reflects every write that was
	// acknowledged anywhere before the read began. It costs one message round
	// through the leader, no log entry.
	Linearizable
)

// Fresh makes a read reflect every write that was acknowledged more than d
// before it began, or fail with ErrStale. A member confirms with a quorum that
// it is current once every Config.Heartbeat. If that was longer ago than d, the
// read asks again, and waits for at most Config.Election.
func Fresh(d time.Duration) ReadOption { return -ReadOption(max(d, 1)) }

// beginRead checks a read of at.path, maps that path to at.full, and waits until
// the backend is as fresh as opts demand.
func (s *Session) beginRead(ctx context.Context, at *target, opts []ReadOption) error {
	at.full = s.full(at.path)
	if err := s.checkPath(at.op, at.path, at.full); err != nil {
		return err
	}
	if err := s.begin(ctx, at.op, at.path); err != nil || len(opts) == 0 {
		return err
	}
	return s.awaitFresh(ctx, at, opts)
}

// awaitFresh applies the options of a read, in order.
func (s *Session) awaitFresh(ctx context.Context, at *target, opts []ReadOption) error {
	for _, opt := range opts {
		if opt == ReadYourWrites || opt == Local { // every read is that fresh
			continue
		}
		if err := s.backend.sync(ctx, *at, opt); err != nil {
			return err
		}
	}
	return nil
}

// znode gives a backend's znode the path that the caller knows it by.
func (s *Session) znode(n *node) Znode { return Znode{s.local(n.path), n.data, publicStat(n.stat)} }

// awaitCommitted returns once this member has applied every write that was
// acknowledged anywhere before the call.
func awaitCommitted(ctx context.Context, e *ensemble.Ensemble, op, path string) error {
	if err := public(e.Reads.Barrier(ctx)); err != nil {
		return &Error{Op: op, Path: path, Code: CodeOf(err), Err: err}
	}
	return nil
}

// awaitReadable keeps a member that has just started from reporting committed data as
// missing.
func awaitReadable(ctx context.Context, e *ensemble.Ensemble, op, path string) error {
	if err := e.Reads.Readable(ctx); err != nil {
		return &Error{Op: op, Path: path, Code: CodeOf(err), Err: public(ensemble.UnlessCode(err))}
	}
	return nil
}

func copyData(data string, null bool) []byte {
	if null {
		return nil
	}
	return []byte(data)
}

// Get returns a copy of a znode's data, or nil if it is null, and its Stat.
// Errors: ErrNoNode, ErrNoAuth.
func (s *Session) Get(ctx context.Context, path string, opt ...ReadOption) ([]byte, Stat, error) {
	return s.get(ctx, path, opt, nil)
}

func (s *Session) get(ctx context.Context, path string, opts []ReadOption, w *receiver) ([]byte, Stat, error) {
	at := target{op: "get", path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return nil, Stat{}, err
	}
	data, null, st, err := s.backend.get(ctx, at, w)
	if err != nil {
		return nil, Stat{}, err
	}
	return copyData(data, null), publicStat(st), nil
}

// GetString is Get without the copy.
func (s *Session) GetString(ctx context.Context, path string, opt ...ReadOption) (string, Stat, error) {
	at := target{op: "get", path: path}
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return "", Stat{}, err
	}
	data, _, st, err := s.backend.get(ctx, at, nil)
	if err != nil {
		return "", Stat{}, err
	}
	return data, publicStat(st), nil
}

// Exists returns a znode's Stat. It is false if there is no such znode. Error: ErrNoAuth.
func (s *Session) Exists(ctx context.Context, path string, opt ...ReadOption) (Stat, bool, error) {
	return s.exists(ctx, path, opt, nil)
}

func (s *Session) exists(ctx context.Context, path string, opts []ReadOption, w *receiver) (Stat, bool, error) {
	at := target{op: "exists", path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return Stat{}, false, err
	}
	st, ok, err := s.backend.exists(ctx, at, w)
	if err != nil || !ok {
		return Stat{}, false, err
	}
	return publicStat(st), true, nil
}

func isCode(err error, c Code) bool {
	e, ok := err.(*Error)
	return ok && e.Code == c
}

// Children returns the names of a znode's children in byte order, and its Stat.
// Errors: ErrNoNode, ErrNoAuth. For large directories use ChildrenSeq.
func (s *Session) Children(ctx context.Context, path string, opt ...ReadOption) ([]string, Stat, error) {
	return s.children(ctx, path, opt, nil)
}

func (s *Session) children(ctx context.Context, path string, opts []ReadOption, w *receiver) ([]string, Stat, error) {
	at := target{op: "children", path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return nil, Stat{}, err
	}
	names, st, err := s.backend.children(ctx, at, w)
	if err != nil {
		return nil, Stat{}, err
	}
	return names, publicStat(st), nil
}

// ChildrenSeq yields the names of a znode's children in byte order, from the
// one after the name after, or all for "". It reads them in pages. So it may or
// may not show changes that are made meanwhile, but it yields every child that
// is there all the time, once.
func (s *Session) ChildrenSeq(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		// Copies, because the caller may range over the sequence again.
		at, after, opt := target{op: "children", path: path}, after, opt
		for buf := []string(nil); ; {
			if err := s.beginRead(ctx, &at, opt); err != nil {
				yield("", err)
				return
			}
			p, err := s.backend.scanNames(ctx, at, after, buf)
			if err != nil {
				yield("", err)
				return
			}
			names := p.slots()
			for _, name := range names[:p.n] {
				if !yield(name, nil) {
					return
				}
			}
			if p.n < len(names) {
				return
			}
			after, opt, buf = names[p.n-1], nil, p.nextBuffer(4*state.Chunk)
		}
	}
}

// Sequential yields the children of a znode that have a sequence number, in the
// order of these numbers, whatever their names start with. It reads them in
// pages, as ChildrenSeq does.
func (s *Session) Sequential(ctx context.Context, path string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return s.SequentialAfter(ctx, path, "", opt...)
}

// SequentialAfter is Sequential for the children that follow one called after
// in that order, whether it is still there or not; "" for all.
func (s *Session) SequentialAfter(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		at, last, opt := target{op: "children", path: path}, after, opt
		for buf := []node(nil); ; {
			if err := s.beginRead(ctx, &at, opt); err != nil {
				yield(Znode{}, err)
				return
			}
			p, err := s.backend.scanNumbered(ctx, at, last, buf)
			if err != nil {
				yield(Znode{}, err)
				return
			}
			nodes := p.slots()
			for i := range p.n {
				if !yield(s.znode(&nodes[i]), nil) {
					return
				}
			}
			if p.n < len(nodes) {
				return
			}
			last, opt, buf = state.BaseName(nodes[p.n-1].path), nil, p.nextBuffer(state.Chunk)
		}
	}
}

// Preceding returns the nearest sibling before path, in the order of sequence
// numbers, whose name matches. It is false if there is none. It takes O(log n)
// if the nearest one matches, copies nothing, and needs no list. match runs
// under the state's lock, so it must only look at the name. If the session may
// not read the sibling, it gets only its path, which Children shows too.
// Errors: ErrNoNode if path is gone, ErrNoAuth.
func (s *Session) Preceding(
	ctx context.Context, path string, match func(name string) bool, opt ...ReadOption,
) (Znode, bool, error) {
	if match == nil {
		return Znode{}, false, &Error{Op: "preceding", Path: path, Code: ErrBadArguments, Err: errNilFunction}
	}
	at := target{op: "preceding", path: path}
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return Znode{}, false, err
	}
	n, readable, err := s.backend.preceding(ctx, at, match)
	switch {
	case err != nil || n.path == "":
		return Znode{}, false, err
	case !readable:
		return Znode{Path: s.local(n.path)}, true, nil
	}
	return s.znode(&n), true, nil
}

// GetACL returns a znode's access control list. Without PermAdmin the hashes of
// digest identities are hidden. Errors: ErrNoNode, ErrNoAuth.
func (s *Session) GetACL(ctx context.Context, path string, opt ...ReadOption) ([]ACL, Stat, error) {
	at := target{op: "get acl", path: path}
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return nil, Stat{}, err
	}
	acl, st, _, err := s.backend.getACL(ctx, at)
	if err != nil {
		return nil, Stat{}, err
	}
	return listedACL(acl), publicStat(st), nil
}

// Sync returns once this member has applied everything that was acknowledged
// anywhere before the call. A read after it is linearizable.
func (s *Session) Sync(ctx context.Context) error {
	if err := s.begin(ctx, "sync", ""); err != nil {
		return err
	}
	return s.backend.sync(ctx, target{op: "sync"}, Linearizable)
}

// Walk yields root and everything below it as it was at one zxid, with the
// children of each directory in order. If the session may not read a znode, it
// leaves out that znode and everything below it.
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

// View is the tree as it was at one zxid. You can use it inside the function
// that it is given to. Opening it takes constant time, and does not hold up
// others. While it is open, the member keeps the old content of whatever
// changes. All Views of a member together may keep 256 MiB of that. Beyond it
// the oldest View ends, and its methods fail with ErrViewExpired. A View is for
// one goroutine.
type View struct {
	source viewSource
	prefix string // of the Session, see Session.Sub
	done   atomic.Bool
}

// View calls fn with a snapshot of everything that the session may read.
func (s *Session) View(ctx context.Context, fn func(*View) error, opt ...ReadOption) error {
	if fn == nil {
		return &Error{Op: "view", Code: ErrBadArguments, Err: errNilFunction}
	}
	if err := s.begin(ctx, "view", ""); err != nil {
		return err
	}
	if err := s.awaitFresh(ctx, &target{op: "view"}, opt); err != nil {
		return err
	}
	v, err := s.backend.openView(ctx)
	if err != nil {
		return err
	}
	v.prefix = s.prefix
	return v.run(fn)
}

// View calls fn with a snapshot of the whole tree. It checks no permissions, so
// it is for trusted code. After a start it waits until the member has caught
// up, and fails with ErrUnavailable if there is no leader.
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
	return pinView(m.fsm, &m.stats, nil).public.run(fn)
}

func (v *View) run(fn func(*View) error) error {
	defer v.source.release()
	defer v.done.Store(true)
	return fn(v)
}

// checkOpen rejects a call after the function that was given the View has
// returned.
func (v *View) checkOpen(op, path string) error {
	if v.done.Load() {
		return &Error{Op: op, Path: path, Code: ErrClosed}
	}
	return nil
}

func (v *View) target(op, path string) target { return target{op, path, addPrefix(v.prefix, path)} }

func (v *View) znode(n *node) Znode {
	return Znode{trimPrefix(v.prefix, n.path), n.data, publicStat(n.stat)}
}

// Zxid returns the zxid whose state the View shows.
func (v *View) Zxid() Zxid { return v.source.zxid() }

// Get returns a znode. Errors: ErrNoNode, ErrNoAuth, ErrViewExpired, ErrBadArguments.
func (v *View) Get(path string) (z Znode, err error) {
	if err := v.checkOpen("get", path); err != nil {
		return Znode{}, err
	}
	n, err := v.source.get(v.target("get", path))
	if err != nil {
		return Znode{}, err
	}
	return v.znode(&n), nil
}

// Children yields the names of a znode's children in byte order.
func (v *View) Children(path string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for at, after := v.target("children", path), ""; ; {
			if err := v.checkOpen(at.op, path); err != nil {
				yield("", err)
				return
			}
			names, n, err := v.source.scanNames(at, after)
			if err != nil {
				yield("", err)
				return
			}
			for _, name := range names[:n] {
				if !yield(name, nil) {
					return
				}
			}
			if n < len(names) {
				return
			}
			after = names[n-1]
		}
	}
}

// Prev returns the name of the child of path that comes before name in byte
// order. It is false if there is none.
func (v *View) Prev(path, name string) (prev string, ok bool, err error) {
	if err := v.checkOpen("prev", path); err != nil {
		return "", false, err
	}
	return v.source.prev(v.target("prev", path), name)
}

// Walk yields root and everything below it, parents before their children, with
// the children of each directory in byte order. If the session may not read a
// znode, it leaves out that znode and everything below it.
func (v *View) Walk(root string) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		for w := v.source.walk(v.target("walk", root)); ; {
			if err := v.checkOpen("walk", root); err != nil {
				yield(Znode{}, err)
				return
			}
			nodes, more, err := w.next()
			if err != nil {
				yield(Znode{}, err)
				return
			}
			for i := range nodes {
				if !yield(v.znode(&nodes[i]), nil) {
					return
				}
			}
			if !more {
				return
			}
		}
	}
}
