// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/zkpath"
)

// Znode is a znode as a read or a write has left it.
type Znode struct {
	Path string
	Data string // immutable and shared: never copied
	Stat Stat
}

// Stat is a znode's metadata, as in ZooKeeper. Version counts the changes of its
// data, Cversion those of its children, and Aversion those of its ACL.
type Stat struct {
	Czxid, Mzxid, Pzxid         Zxid // of its creation, its last Set, the last change of its children
	Ctime, Mtime                time.Time
	Version, Cversion, Aversion int32
	EphemeralOwner              SessionID
	DataLength, NumChildren     int
}

// publicStat takes a pointer, because a copy would add 5 % to a local read.
func publicStat(s *state.Stat) Stat {
	return Stat{
		Czxid: s.Czxid, Mzxid: s.Mzxid, Pzxid: s.Pzxid, Ctime: time.UnixMilli(s.Ctime), Mtime: time.UnixMilli(s.Mtime),
		Version: s.Version, Cversion: s.Cversion, Aversion: s.Aversion, EphemeralOwner: s.Owner,
		DataLength: s.DataLength, NumChildren: s.NumChildren,
	}
}

// publicZnode gives a backend's znode the path that a caller below prefix knows
// it by.
func publicZnode(prefix string, n *session.Node) Znode {
	return Znode{state.TrimPrefix(prefix, n.Path), n.Data, publicStat(&n.Stat)}
}

// Zxid is an int64 that orders every write of the ensemble. It is the
// replicated state's own counter, and every write request takes one, even if it
// fails. It never repeats and never goes back, not even when a backup is
// restored. With each new leader it jumps to the time in microseconds, so that
// an ensemble which is put back to an older copy does not use the lost ones
// again. That fails while it is ahead of the clock, as after a wrong time was
// corrected: [the manual] has the steps for that case.
//
// Its method is:
//
//	func (Zxid) String() string // 0x and lower-case hex, as in ZooKeeper
//
// [the manual]: https://github.com/zk/zk/blob/main/docs/recovery.md#if-the-zxid-is-ahead-of-the-clock
type Zxid = state.Zxid

// Token is the zxid that created a znode, used as a fencing token. It strictly
// increases from one holder of a lock to the next, for ever. It is an int64
// without methods, so it prints in decimal.
type Token = state.Token

// CreateMode says what kind of znode to create.
//
// Its method is:
//
//	func (CreateMode) String() string // such as "ephemeral|sequential"
type CreateMode = state.CreateMode

// Modes can be combined: Ephemeral|Sequential|Parents. Container combines with
// Parents alone. The parents that Parents creates are deleted like containers,
// until they are written to.
const (
	Persistent CreateMode = 0
	Ephemeral  CreateMode = 1 << (iota - 1) // is deleted when its session ends
	Sequential                              // a number from the parent is appended to the name
	Container                               // is deleted, with its data, once it has lost its last child
	Parents                                 // creates missing parents in the same transaction
)

// AnyVersion matches every version, where a call takes one.
const AnyVersion int32 = -1

// ValidPath reports whether path names a znode: absolute, without a trailing
// slash, empty, "." or ".." segments, and without the characters ZooKeeper
// refuses. The error is [ErrBadArguments].
func ValidPath(path string) error {
	if why := state.BadPath(path); why != "" {
		return reject("path", path, ErrBadArguments, why)
	}
	return nil
}

// Sequence returns the number at the end of a sequential znode's name. It is
// false if the name does not end in at least ten digits.
func Sequence(path string) (seq int64, ok bool) { return zkpath.Sequence(path) }

// Create creates a znode and returns it. Its path includes the sequence number,
// if you asked for one. Data is copied, and nil is stored as null. The ACL is
// [OpenACL]. For another ACL, or a time to live, use [OpCreate] and Do. Errors:
// [ErrNodeExists], [ErrNoNode] (parent), [ErrNoChildrenForEphemerals], [ErrNoAuth],
// [ErrQuotaExceeded], [ErrTooLarge], [ErrThrottled], [ErrBadArguments], [ErrNoSpace], and
// those of every write.
func (s *Session) Create(ctx context.Context, path string, data []byte, mode CreateMode) (Znode, error) {
	o := OpCreate(path, data, mode)
	r, err := s.Do(ctx, o)
	if err != nil {
		return Znode{}, err
	}
	return Znode{Path: r.Path, Data: o.step().Data, Stat: r.Stat}, nil
}

// Set replaces a znode's data if its version is the one given, or [AnyVersion].
// Errors: [ErrNoNode], [ErrBadVersion], [ErrNoAuth], [ErrQuotaExceeded], [ErrTooLarge],
// [ErrNoSpace], and those of every write.
func (s *Session) Set(ctx context.Context, path string, data []byte, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSet(path, data, version))
	return r.Stat, err
}

// Delete removes a znode without children if its version is the one given, or
// [AnyVersion]. Errors: [ErrNoNode], [ErrNotEmpty], [ErrBadVersion], [ErrNoAuth], and
// those of every write.
func (s *Session) Delete(ctx context.Context, path string, version int32) error {
	_, err := s.Do(ctx, OpDelete(path, version))
	return err
}

// DeleteTree removes a znode and everything below it in one transaction, so no
// reader sees a part of it. It refuses more than 100,000 znodes with
// [ErrTooLarge], because readers have to wait meanwhile.
func (s *Session) DeleteTree(ctx context.Context, path string) error {
	if s.guard != nil {
		return s.deleteTreeGuarded(ctx, path)
	}
	_, err := s.Do(ctx, Op{&state.Op{Kind: state.DeleteTree, Path: path}})
	return err
}

// ReadOption says how fresh a read must be. The zero value is [ReadYourWrites].
type ReadOption time.Duration

const (
	// ReadYourWrites is the default: it reads the state of the session's member,
	// which is never behind this session's writes and events. It needs no quorum,
	// except that a member that has restarted must have caught up once. On a
	// Remote it waits for a connection.
	ReadYourWrites ReadOption = iota
	// Local is the same as ReadYourWrites.
	//
	// Deprecated: pass no option.
	Local
	// Linearizable reads what is current: it reflects every write that was
	// acknowledged anywhere before the read began. It costs one message round
	// through the leader, no log entry.
	Linearizable
)

// Fresh makes a read reflect every write that was acknowledged more than d
// before it began, or fail with [ErrStale]. A member confirms with a quorum that
// it is current once every [Config.Heartbeat]. If that was longer ago than d, the
// read asks again, and waits for at most [Config.Election]. On a Remote it also
// fails if no member answers within d, or within a sixth of the session's
// timeout if that is longer.
func Fresh(d time.Duration) ReadOption { return -ReadOption(max(d, 1)) }

// beginRead maps and checks the path of a read, and waits until the backend is
// as fresh as opts demand. It sets at.Full in place, because copying a Target
// that was just built costs a local read several percent.
func (s *Session) beginRead(ctx context.Context, at *session.Target, opts []ReadOption) error {
	at.Full = state.AddPrefix(s.prefix, at.Path)
	if err := at.Check(); err != nil {
		return public(err)
	}
	return s.awaitFresh(ctx, at, opts)
}

// awaitFresh checks ctx and the session, and applies the options of a read in
// order.
func (s *Session) awaitFresh(ctx context.Context, at *session.Target, opts []ReadOption) error {
	if err := s.lease.Check(ctx, at.Op, at.Path); err != nil {
		return public(err)
	}
	for _, opt := range opts {
		if opt == ReadYourWrites || opt == Local { // every read is that fresh
			continue
		}
		if err := s.lease.Backend.Sync(ctx, *at, session.ReadOption(opt)); err != nil {
			return public(err)
		}
	}
	return nil
}

// Sync returns once the session's member has applied everything that was
// acknowledged anywhere before the call. A read after it is linearizable.
func (s *Session) Sync(ctx context.Context) error {
	return s.awaitFresh(ctx, &session.Target{Op: "sync"}, []ReadOption{Linearizable})
}

// Get returns a copy of a znode's data, or nil if it is null, and its Stat.
// Errors: [ErrNoNode], [ErrNoAuth].
func (s *Session) Get(ctx context.Context, path string, opt ...ReadOption) ([]byte, Stat, error) {
	return s.get(ctx, path, opt, nil)
}

func (s *Session) get(ctx context.Context, path string, opts []ReadOption, r *watch.Receiver) ([]byte, Stat, error) {
	at := session.Target{Op: "get", Path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return nil, Stat{}, err
	}
	data, st, err := s.lease.Backend.GetCopy(ctx, at, r)
	if err != nil {
		return nil, Stat{}, public(err)
	}
	return data, publicStat(&st), nil
}

// GetString is [Session.Get] without the copy.
func (s *Session) GetString(ctx context.Context, path string, opt ...ReadOption) (string, Stat, error) {
	at := session.Target{Op: "get", Path: path}
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return "", Stat{}, err
	}
	n, _, err := s.lease.Backend.Get(ctx, at, nil)
	if err != nil {
		return "", Stat{}, public(err)
	}
	return n.Data, publicStat(&n.Stat), nil
}

// Exists returns a znode's Stat. It is false if there is no such znode. Error:
// [ErrNoAuth].
func (s *Session) Exists(ctx context.Context, path string, opt ...ReadOption) (Stat, bool, error) {
	return s.exists(ctx, path, opt, nil)
}

func (s *Session) exists(ctx context.Context, path string, opts []ReadOption, r *watch.Receiver) (Stat, bool, error) {
	at := session.Target{Op: "exists", Path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return Stat{}, false, err
	}
	st, ok, _, err := s.lease.Backend.Exists(ctx, at, r)
	if err != nil || !ok {
		return Stat{}, false, public(err)
	}
	return publicStat(&st), true, nil
}

// Children returns the names of a znode's children in byte order, and its Stat.
// Errors: [ErrNoNode], [ErrNoAuth], and on a Remote [ErrTooLarge] above 64 MiB of
// names. For large directories use [Session.ChildrenSeq].
func (s *Session) Children(ctx context.Context, path string, opt ...ReadOption) ([]string, Stat, error) {
	return s.children(ctx, path, opt, nil)
}

func (s *Session) children(
	ctx context.Context, path string, opts []ReadOption, r *watch.Receiver,
) ([]string, Stat, error) {
	at := session.Target{Op: "children", Path: path}
	if err := s.beginRead(ctx, &at, opts); err != nil {
		return nil, Stat{}, err
	}
	names, st, _, err := s.lease.Backend.Children(ctx, at, r)
	if err != nil {
		return nil, Stat{}, public(err)
	}
	return names, publicStat(&st), nil
}

// ChildrenSeq yields the names of a znode's children in byte order, from the
// one after the name after, or all for "". It reads them in pages. So it may or
// may not show changes that are made meanwhile, but it yields every child that
// is there all the time, once.
func (s *Session) ChildrenSeq(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		// Copies, because the caller may range over the sequence again.
		at, after, opt := s.target("children", path), after, opt
		for buf := []string(nil); ; {
			if err := s.beginRead(ctx, &at, opt); err != nil {
				yield("", err)
				return
			}
			p, err := s.lease.Backend.ScanNames(ctx, at, after, buf)
			if err != nil {
				yield("", public(err))
				return
			}
			for _, after = range p.Items() {
				if !yield(after, nil) {
					return
				}
			}
			if p.Room() > 0 {
				return
			}
			opt, buf = nil, p.NextBuffer(4*state.Chunk)
		}
	}
}

// FullPath returns what a valid path of this Session is called in the whole tree: it
// adds the prefixes of [Session.Sub].
func (s *Session) FullPath(path string) string { return state.AddPrefix(s.prefix, path) }

// Sequential yields the children of a znode that have a sequence number, in the
// order of these numbers, whatever their names start with. It reads them in
// pages, as [Session.ChildrenSeq] does, and leaves out those that the session may not read.
func (s *Session) Sequential(ctx context.Context, path string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return s.SequentialAfter(ctx, path, "", opt...)
}

// SequentialAfter is [Session.Sequential] from the child that follows the name after.
// No child need have that name any more. With "" it yields all children.
func (s *Session) SequentialAfter(ctx context.Context, path, after string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		at, after, opt := s.target("children", path), after, opt
		for buf := []session.Node(nil); ; {
			if err := s.beginRead(ctx, &at, opt); err != nil {
				yield(Znode{}, err)
				return
			}
			p, err := s.lease.Backend.ScanNumbered(ctx, at, after, buf)
			if err != nil {
				yield(Znode{}, public(err))
				return
			}
			nodes := p.Items()
			for i := range nodes {
				if !yield(publicZnode(s.prefix, &nodes[i]), nil) {
					return
				}
			}
			if p.Room() > 0 {
				return
			}
			after, opt, buf = zkpath.Base(nodes[len(nodes)-1].Path), nil, p.NextBuffer(state.Chunk)
		}
	}
}

// Preceding returns the nearest sibling before path, in the order of sequence
// numbers, whose name matches. It is false if there is none. If the nearest one
// matches, it takes O(log n), or one round trip on a Remote. On a member match
// runs under the state's lock, so it must only look at the name. If the session
// may not read the sibling, it gets only its path, which Children shows too.
// Errors: [ErrNoNode] if path is gone, [ErrNoAuth].
func (s *Session) Preceding(
	ctx context.Context, path string, match func(name string) bool, opt ...ReadOption,
) (Znode, bool, error) {
	if match == nil {
		return Znode{}, false, badFunction("preceding", path)
	}
	at := s.target("preceding", path)
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return Znode{}, false, err
	}
	n, readable, err := s.lease.Backend.Preceding(ctx, at, match)
	switch {
	case err != nil || n.Path == "":
		return Znode{}, false, public(err)
	case !readable:
		return Znode{Path: s.local(n.Path)}, true, nil
	}
	return publicZnode(s.prefix, &n), true, nil
}

// Walk yields root and everything below it as it was at one zxid, with the
// children of each directory in order. If the session may not read a znode, it
// leaves out that znode and everything below it. It reads a View, and so can
// fail with [ErrViewExpired].
func (s *Session) Walk(ctx context.Context, root string, opt ...ReadOption) iter.Seq2[Znode, error] {
	return func(yield func(Znode, error) bool) {
		if err := s.View(ctx, func(v *View) error { return v.walk(ctx, root, yield) }, opt...); err != nil {
			yield(Znode{}, err)
		}
	}
}
