// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/watch"
	"github.com/zk/zk/internal/watchqueue"
)

// EventType says what happened to a znode.
type EventType uint8

// What an Event reports. The first four are ZooKeeper's, with its numbers.
const (
	EventCreated EventType = iota + 1
	EventDeleted
	EventChanged  // data
	EventChildren // a child was created or deleted

	// EventOverflow says that events may be missing: read again, then continue.
	// Either the consumer or its connection was too slow, or a client had no
	// connection while something changed.
	EventOverflow

	// EventSession says that the session is over, in the State the event carries.
	// It is the last event.
	EventSession

	// EventACL says that the ACL was set. A Feed reports it, and in some cases
	// a watch with WatchAccess.
	EventACL
)

// String names the type.
func (t EventType) String() string {
	if t >= EventCreated && t <= EventACL {
		return [...]string{"created", "deleted", "changed", "children", "overflow", "session", "acl"}[t-1]
	}
	return "none"
}

// Event is one change that a watch has seen. It carries no data. Read again:
// the read shows at least this event's zxid.
type Event struct {
	Type  EventType
	Path  string
	Zxid  Zxid  // of the transaction, or of the snapshot that replaced the tree; -1 from Listener.SetWatches
	State State // of EventSession
}

func publicEvent(ev watch.Event) Event {
	e := Event{Type: EventType(ev.Type), Path: ev.Path, Zxid: ev.Zxid}
	if ev.Expired {
		e.State = StateExpired
	} else if e.Type == EventSession {
		e.State = StateClosed
	}
	return e
}

// eventFunc is a program's function as a watch.Sink.
type eventFunc func(Event)

func (f eventFunc) Send(ev watch.Event) { f(publicEvent(ev)) }

// eventChan is a program's channel as a watch.Channel.
type eventChan chan Event

func (c eventChan) Send(ev watch.Event) { c <- publicEvent(ev) }
func (c eventChan) Len() int            { return len(c) }
func (c eventChan) Cap() int            { return cap(c) }
func (c eventChan) Close()              { close(c) }

// eventQueue is the queue of a recipes.Cache as a watch.Channel.
type eventQueue struct {
	*watchqueue.Queue[Event]
	room int
}

func (q eventQueue) Send(ev watch.Event) { q.Put(publicEvent(ev)) }
func (q eventQueue) Cap() int            { return q.room + watch.Reserve }

// WatchKind says which events a persistent watch receives.
type WatchKind uint8

// The kinds of watch. WatchSubtree also gets EventChildren where a snapshot has
// hidden children that were created and deleted again.
const (
	WatchNode     WatchKind = iota // created, deleted, changed, children of the path
	WatchSubtree                   // created, deleted, changed at the path and below
	WatchChildSet                  // children of the path only
)

// WatchAccess is a flag for any kind of a [Session]'s watch, as in WatchNode|WatchAccess. A
// watch gets no events of a znode that its session may not read. With this flag it gets
// an [EventACL] when reads of its path begin or cease to fail with [ErrNoAuth]. A subtree
// watch also gets one when a new ACL opens a znode below. A member of an earlier release
// sends none to its clients. The watch gets an [EventOverflow] if the session's identities
// change, as when a client reconnects with a new password.
const WatchAccess WatchKind = 1 << 4

// String names the kind.
func (k WatchKind) String() string {
	if k&WatchAccess != 0 && k&^WatchAccess <= WatchChildSet {
		return (k &^ WatchAccess).String() + "|access"
	}
	if k <= WatchChildSet {
		return [...]string{"node", "subtree", "children"}[k]
	}
	return "unknown"
}

func (s *Session) oneShot() (*watch.Receiver, <-chan Event) {
	ch := make(eventChan, 1)
	return &watch.Receiver{Sink: ch, Once: true, Prefix: s.prefix}, ch
}

// GetW is [Session.Get] with a one-shot watch on the znode's data. The channel yields one
// event and is then closed. The event comes when the znode is changed or
// deleted; if the session ends first, it is [EventSession]. On a Remote it may be
// [EventOverflow] after a reconnect. When ctx ends, the channel is closed without
// an event. So it is if an ACL hides the event, for which a Remote yields
// EventOverflow. If Get fails, no watch is left.
func (s *Session) GetW(ctx context.Context, path string) ([]byte, Stat, <-chan Event, error) {
	r, events := s.oneShot()
	data, st, err := s.get(ctx, path, nil, r)
	if err != nil {
		return nil, Stat{}, nil, err
	}
	return data, st, events, nil
}

// ExistsW is [Session.Exists] with a one-shot watch, which it sets whether or not the
// znode exists. The channel yields one event when the znode is created, changed
// or deleted. On a Remote it may be [EventOverflow], if the znode may have come
// and gone while there was no connection. A member that catches up from a
// snapshot does not report a znode that came and went meanwhile. Otherwise it
// works as [Session.GetW].
func (s *Session) ExistsW(ctx context.Context, path string) (Stat, bool, <-chan Event, error) {
	r, events := s.oneShot()
	st, ok, err := s.exists(ctx, path, nil, r)
	if err != nil {
		return Stat{}, false, nil, err
	}
	return st, ok, events, nil
}

// ChildrenW is [Session.Children] with a one-shot watch on the znode's children. The
// channel yields one event when a child is created or deleted, or the znode
// itself is deleted. Otherwise it works as [Session.GetW].
func (s *Session) ChildrenW(ctx context.Context, path string) ([]string, Stat, <-chan Event, error) {
	r, events := s.oneShot()
	names, st, err := s.children(ctx, path, nil, r)
	if err != nil {
		return nil, Stat{}, nil, err
	}
	return names, st, events, nil
}

// Watch is a persistent watch. It survives a change of leader, and the deletion
// and creation of its path. It ends with its context, with Close, or with its
// session. It is safe for concurrent use.
type Watch struct {
	_      noCopy
	lease  *session.Lease
	ctx    context.Context
	r      *watch.Receiver
	events chan Event
	from   Zxid
}

// Watch reports what happens to path, which need not exist. It ends with ctx,
// with Close, or with the session. At most [Config.WatchBuffer] events wait for a
// slow consumer, which then gets an [EventOverflow].
//
// A member that has fallen far behind catches up from a snapshot, and reports
// only how the tree differs. A znode that came and went meanwhile gets no event,
// and no EventOverflow. A watch on its parent gets an [EventChildren], if the parent
// has stayed. A [Feed] reports every gap.
func (s *Session) Watch(ctx context.Context, path string, kind WatchKind) (*Watch, error) {
	var events eventChan
	var sink watch.Channel
	if q := watchqueue.FromContext[Event](ctx); q != nil {
		sink = eventQueue{q, watchqueue.Room(s.lease.Limits.WatchBuffer)}
	} else {
		events = make(eventChan, s.lease.Limits.WatchBuffer+watch.Reserve)
		sink = events
	}
	r, from, err := s.watch(ctx, path, kind, sink)
	if err != nil {
		return nil, err
	}
	return &Watch{lease: s.lease, ctx: ctx, r: r, events: events, from: from}, nil
}

// WatchFunc is Watch without a buffer that could overflow. It calls fn with
// each event, in order, before any read can show the change. It does so under
// the state machine's lock, or on a Remote on the goroutine of its connection.
// So fn must not block or call back. Soon after ctx has ended, or after
// [EventSession], fn is called no more. On a Remote fn can still get an
// [EventOverflow], for what a lost or slow connection has missed.
func (s *Session) WatchFunc(ctx context.Context, path string, kind WatchKind, fn func(Event)) error {
	if fn == nil {
		return badFunction("watch", path)
	}
	_, _, err := s.watch(ctx, path, kind, eventFunc(fn))
	return err
}

func (s *Session) watch(
	ctx context.Context, path string, kind WatchKind, sink watch.Sink,
) (*watch.Receiver, Zxid, error) {
	at := s.target("watch", path)
	access := kind&WatchAccess != 0
	kind &^= WatchAccess
	if kind > WatchChildSet && at.Check() == nil {
		return nil, 0, reject("watch", path, ErrBadArguments, "unknown kind of watch")
	}
	if err := s.beginRead(ctx, &at, nil); err != nil {
		return nil, 0, err
	}
	r := &watch.Receiver{Sink: sink, Prefix: s.prefix, Access: access}
	from, err := s.lease.Backend.Watch(ctx, at, watch.Kind(kind), r)
	return r, from, public(err)
}

// Events returns the channel of events, in the order of zxids. An event is left out
// if it has the type and path of the previous one, and that is still unread.
//
// The watch closes the channel: after an [EventSession] if the session is over, and
// without one if the caller has ended the watch.
func (w *Watch) Events() <-chan Event { return w.events }

// From returns the zxid after which the watch reports changes.
func (w *Watch) From() Zxid { return w.from }

// Err returns why Events was closed: ctx's error, the session's, or [ErrClosed]
// after Close. Before that it is nil.
func (w *Watch) Err() error {
	ended, lost := w.lease.Backend.WatchEnded(w.r)
	switch {
	case !ended:
		return nil
	case lost:
		<-w.lease.Done() // the lease ends a moment after its watches
		code, cause := w.lease.Ended()
		return &Error{Op: "watch", Code: code, Err: cause}
	case w.ctx.Err() != nil:
		return canceled(w.ctx, "watch", "")
	}
	return &Error{Op: "watch", Code: ErrClosed}
}

// All yields the events, and at the end the error that ended the watch. If you
// leave the loop, the watch is closed.
func (w *Watch) All() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		defer w.Close()
		for ev := range w.events {
			if ev.Type == EventSession {
				break
			}
			if !yield(ev, nil) {
				return
			}
		}
		yield(Event{}, w.Err())
	}
}

// Close ends the watch. You may close twice.
func (w *Watch) Close() { w.lease.Backend.Unwatch(w.r) }

// awaitEvent waits for an event of any type but skip, and takes all that have
// piled up. It reports false if the watch has ended.
func (w *Watch) awaitEvent(skip EventType) bool {
	for found := false; ; {
		var ev Event
		var ok bool
		if !found {
			ev, ok = <-w.events
		} else {
			select {
			case ev, ok = <-w.events:
			default:
				return true
			}
		}
		if !ok || ev.Type == EventSession {
			return false
		}
		found = found || ev.Type != skip
	}
}

// WatchValue yields a znode as it is now, and again after it has changed. You
// only get the newest state: a slow consumer skips states, and never falls
// behind. [Stat.Czxid] is 0 if the znode does not exist. The loop ends with ctx
// or the session, and yields their error. If an ACL closes the znode later, it
// yields [ErrNoAuth], and yields the znode again once that is over.
func (s *Session) WatchValue(ctx context.Context, path string) iter.Seq2[Znode, error] {
	return subscribe(ctx, s, path, EventChildren, func(ctx context.Context) (Znode, revision, error) {
		data, st, err := s.GetString(ctx, path)
		if CodeOf(err) == ErrNoNode {
			return Znode{Path: path}, revision{}, nil
		}
		return Znode{path, data, st}, revision{st.Mzxid, data}, err
	})
}

// WatchChildren yields the names of a znode's children in byte order, and
// yields them again after every change, as [Session.WatchValue] does. A missing znode has
// none.
func (s *Session) WatchChildren(ctx context.Context, path string) iter.Seq2[[]string, error] {
	return subscribe(ctx, s, path, EventChanged, func(ctx context.Context) ([]string, revision, error) {
		names, st, err := s.Children(ctx, path)
		if CodeOf(err) == ErrNoNode {
			return nil, revision{}, nil
		}
		return names, revision{zxid: st.Pzxid}, err
	})
}

// revision identifies a state of a znode. The config znode may change more than
// once at one zxid.
type revision struct {
	zxid Zxid
	data string
}

// subscribe turns events into states. It reads once the watch is set, and again
// after events of any type but skip. It yields no state twice.
func subscribe[T any](
	ctx context.Context, s *Session, path string, skip EventType, read func(context.Context) (T, revision, error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var zero T
		w, err := s.Watch(ctx, path, WatchNode|WatchAccess)
		if err != nil {
			yield(zero, err)
			return
		}
		defer w.Close()
		unread, refused := revision{zxid: -1}, revision{zxid: -2}
		for last := unread; ; {
			v, now, err := read(ctx)
			if CodeOf(err) == ErrNoAuth && last != unread {
				v, now = zero, refused
			} else if err != nil {
				yield(zero, err)
				return
			}
			if now != last && !yield(v, err) {
				return
			}
			last = now
			if !w.awaitEvent(skip) {
				yield(zero, w.Err())
				return
			}
		}
	}
}

// WatchInfo is one watch on this member. Watches are not replicated: each
// member knows only those of its own sessions.
type WatchInfo struct {
	Path    string
	Session SessionID
	Type    WatchType // data, children, persistent or recursive
}

// Watches lists the watches on this member by path, session and type, each
// once. ZooKeeper's own commands leave out those of type [WatchTypeChildren]. It
// is for operators: the list is as long as there are watches.
func (m *Member) Watches(ctx context.Context) ([]WatchInfo, error) {
	if err := m.checkCall(ctx, "watches"); err != nil {
		return nil, err
	}
	types := [...]WatchType{
		watch.Subtree: WatchTypePersistentRecursive, watch.ChildSet: WatchTypeChildren, watch.Data: WatchTypePersistent,
		watch.OnceData: WatchTypeData, watch.OnceChildren: WatchTypeChildren,
	}
	var list []WatchInfo
	m.watches.Each(func(path string, id SessionID, kind watch.Kind) {
		list = append(list, WatchInfo{path, id, types[kind]})
	})
	slices.SortFunc(list, func(a, b WatchInfo) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Session, b.Session), cmp.Compare(a.Type, b.Type))
	})
	return slices.Compact(list), nil
}
