// SPDX-License-Identifier: Apache-2.0

package session

import (
	"context"
	"time"

	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/zkerr"
)

// Backend is all that a session needs of the ensemble. Its callers have mapped
// the paths and validated the arguments.
//
// Results are copies or immutable strings, never pointers into the tree, and
// have absolute paths. Reads take no callback or buffer where they can avoid
// it: whatever passes through an interface escapes, and a read must not
// allocate.
type Backend interface {
	// Sync returns once reads are as fresh as opt demands.
	Sync(ctx context.Context, at Target, opt ReadOption) error

	// Unless r is nil, these three also set a one-shot watch. No change comes
	// between the read and the watch. If r.Once is set, r ends with ctx. Only a
	// member returns the zxid of the state that it has read.
	Get(ctx context.Context, at Target, r *watch.Receiver) (Node, state.Zxid, error)
	Exists(ctx context.Context, at Target, r *watch.Receiver) (st state.Stat, ok bool, z state.Zxid, err error)
	Children(ctx context.Context, at Target, r *watch.Receiver) ([]string, state.Stat, state.Zxid, error)

	// GetCopy is Get for a caller that may change the data, which is nil if it is null.
	GetCopy(ctx context.Context, at Target, r *watch.Receiver) ([]byte, state.Stat, error)

	GetACL(ctx context.Context, at Target) ([]state.ACL, state.Stat, state.Zxid, error)

	// These two read the page of children that follows after, by name and by
	// sequence number. They fill buf, or the page itself if buf is nil.
	ScanNames(ctx context.Context, at Target, after string, buf []string) (Page[string], error)
	ScanNumbered(ctx context.Context, at Target, after string, buf []Node) (Page[Node], error)

	// Preceding implements zk.Session.Preceding. The path of its result is "" if
	// no sibling matches.
	Preceding(ctx context.Context, at Target, match func(name string) bool) (n Node, readable bool, err error)

	// OpenView pins the present state until the View is released.
	OpenView(ctx context.Context) (View, error)

	// Watch sends r every change after the zxid that it returns, until ctx is
	// canceled. kind is Node, Subtree or ChildSet.
	Watch(ctx context.Context, at Target, kind watch.Kind, r *watch.Receiver) (state.Zxid, error)

	// WatchCreated sends r the changes of the znode that was created at t. It
	// fails with ErrNoNode if that znode is gone. ctx limits only the call.
	WatchCreated(ctx context.Context, at Target, t state.Token, r *watch.Receiver) error

	// Unwatch ends r. WatchEnded reports whether r has ended, and whether the
	// end of the session was the reason.
	Unwatch(r *watch.Receiver)
	WatchEnded(r *watch.Receiver) (ended, lost bool)

	// Changes reads the next page of the change feed at and below at. With
	// q.Wait it waits until there is a change, until the page's Stale differs
	// from the query's, or for a few seconds if only the cursor has moved.
	Changes(ctx context.Context, at Target, q feed.Query) (feed.Page, error)

	// AwaitTurn implements zk.Session.AwaitTurn.
	AwaitTurn(ctx context.Context, at Target) error

	// Submit sends a transaction and waits for its outcome. If the caller stops
	// waiting first, late gets the outcome or the error instead, unless it is nil.
	// The outcome's Reason names the version or the quota that made a step fail.
	Submit(ctx context.Context, t Txn, late func(state.Outcome, error)) (state.Outcome, error)

	// RenewNow asks for a heartbeat at once, because a clock has jumped. The
	// backend extends the Lease for each heartbeat that the leader confirms.
	RenewNow(jump hostclock.Jump)

	// ReportSuspended logs that the lease has lapsed.
	ReportSuspended()

	// Close ends the session and its Lease.
	Close(ctx context.Context) error

	// These four answer without I/O. Stale reports that the member is not known
	// to be current. Failure returns why the backend has stopped by itself, or nil.
	Stale() bool
	Now() time.Time
	LastZxid() state.Zxid
	Failure() error
}

// View reads a state that a Backend has pinned.
type View interface {
	Zxid() state.Zxid
	Get(at Target) (Node, error)
	ScanNames(at Target, after string) (names [state.Chunk]string, n int, err error)
	Prev(at Target, name string) (prev string, ok bool, err error)
	Walk(at Target) Walker
	Release()
}

// Walker reads a subtree page by page, parents before their children.
type Walker interface {
	// Next returns a page, which is valid until the next call.
	Next() (nodes []Node, more bool, err error)
}

// ReadOption has the values of zk.ReadOption: Linearizable, or the negated bound
// of a Fresh read.
type ReadOption time.Duration

// Linearizable asks for every write that was acknowledged before the read.
const Linearizable ReadOption = 2

// Target is the znode that a call is about.
type Target struct {
	Op, Path string // as the caller knows them, for errors
	Full     string // the absolute path
}

// At returns the Target of a call with an absolute path.
func At(op, path string) Target { return Target{op, path, path} }

// Check rejects an invalid path.
func (t *Target) Check() error {
	why := state.BadPath(t.Full)
	if t.Path == "" || t.Path[0] != '/' { // check the caller's path, which a prefix could make valid
		why = state.BadPath(t.Path)
	}
	if why != "" {
		return t.Reject(state.ErrBadArguments, why)
	}
	return nil
}

// Reject returns the error of the call, with the reason why unless that is empty.
func (t *Target) Reject(code state.Code, why string) error {
	return zkerr.Reject(t.Op, t.Path, code, why)
}

// Node is a znode as a Backend returns it.
type Node struct {
	Path, Data string
	Null       bool
	Stat       state.Stat
}

// Copy returns a copy of the data, or nil if it is null.
func (n *Node) Copy() []byte {
	if n.Null {
		return nil
	}
	return []byte(n.Data)
}

// FirstPage is the size of a scan's first page. It is small, because many
// callers stop at the first child that matches.
const FirstPage = 8

// Page is one part of a scan. The first part is held by value, so scanning a
// small directory does not allocate.
type Page[T any] struct {
	first [FirstPage]T
	buf   []T // nil for the first part
	n     int
}

// Use makes an empty page fill buf, unless that is nil.
func (p *Page[T]) Use(buf []T) { p.buf = buf }

func (p *Page[T]) slots() []T {
	if p.buf != nil {
		return p.buf
	}
	return p.first[:]
}

// Items returns what was added.
func (p *Page[T]) Items() []T { return p.slots()[:p.n] }

// Room returns how many more items fit. A page with room is the last of its scan.
func (p *Page[T]) Room() int { return len(p.slots()) - p.n }

// Add appends v, and reports whether there is room for more.
func (p *Page[T]) Add(v T) bool {
	slots := p.slots()
	slots[p.n] = v
	p.n++
	return p.n < len(slots)
}

// NextBuffer returns the buffer for the following page. Pages grow up to limit.
func (p *Page[T]) NextBuffer(limit int) []T {
	if p.n >= limit {
		return p.buf
	}
	return make([]T, min(4*p.n, limit))
}
