// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"iter"

	"github.com/zk/zk/internal/state"
)

// one sets a one-shot watch; the caller holds the read lock.
func (s *Session) one(r *receiver, full string, child bool) Code {
	return s.m.watches.register(r, full, child, watchOnce)
}

func (s *Session) oneShot() *receiver {
	return &receiver{session: s.handle, ch: make(chan Event, 1), once: true, prefix: s.prefix}
}

// until ends a receiver when ctx does; no goroutine waits for that.
func (s *Session) until(ctx context.Context, r *receiver) {
	if ctx.Done() == nil {
		return
	}
	stop := context.AfterFunc(ctx, func() { s.m.watches.end(r, nil) })
	t := s.m.watches
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.ended {
		stop()
		return
	}
	before := r.ending
	r.ending = func() {
		stop()
		if before != nil {
			before()
		}
	}
}

// GetW is Get with a one-shot watch on the znode's data. The channel yields one event and is then closed. The event comes when
// the znode is changed or deleted; if the session ends first, it is EventSession. When ctx ends, the channel is closed without an
// event. If Get fails, no watch is left.
func (s *Session) GetW(ctx context.Context, path string) ([]byte, Stat, <-chan Event, error) {
	r := s.oneShot()
	data, null, st, err := s.get(ctx, "get", path, nil, func(full string, _ *state.Znode) Code { return s.one(r, full, false) })
	if err != nil {
		return nil, Stat{}, nil, err
	}
	s.until(ctx, r)
	return copied(data, null), publicStat(st), r.ch, nil
}

// ExistsW is Exists with a one-shot watch, which it sets whether or not the znode exists. The channel yields one event when the
// znode is created, changed or deleted. Otherwise it works as GetW.
func (s *Session) ExistsW(ctx context.Context, path string) (Stat, bool, <-chan Event, error) {
	r := s.oneShot()
	full := s.full(path)
	if err := s.checkPath("exists", path, full); err != nil {
		return Stat{}, false, nil, err
	}
	var st Stat
	ok := false
	err := s.read(ctx, "exists", path, nil, func(t *state.State) Code {
		n, code := s.node(t, full)
		switch code {
		case 0:
			inner := n.Stat()
			st, ok = publicStat(inner), true
		case ErrNoAuth:
			return code
		}
		return s.one(r, full, false)
	})
	if err != nil {
		return Stat{}, false, nil, err
	}
	s.until(ctx, r)
	return st, ok, r.ch, nil
}

// ChildrenW is Children with a one-shot watch on the znode's children. The channel yields one event when a child is created or
// deleted, or the znode itself is deleted. Otherwise it works as GetW.
func (s *Session) ChildrenW(ctx context.Context, path string) ([]string, Stat, <-chan Event, error) {
	r := s.oneShot()
	names, st, err := s.children(ctx, "children", path, nil, func(full string, _ *state.Znode) Code { return s.one(r, full, true) })
	if err != nil {
		return nil, Stat{}, nil, err
	}
	s.until(ctx, r)
	return names, publicStat(st), r.ch, nil
}

// Watch is a persistent watch. It survives a change of leader, and the deletion and creation of its path. It ends with its
// context, with Close, or with its session. It is safe for concurrent use.
type Watch struct {
	_    noCopy
	s    *Session
	ctx  context.Context
	r    *receiver
	from Zxid
}

// Watch reports what happens to path, which need not exist. It ends with ctx, with Close, or with the session. At most
// Config.WatchBuffer events wait for a slow consumer, which then gets an EventOverflow.
func (s *Session) Watch(ctx context.Context, path string, kind WatchKind) (*Watch, error) {
	return s.watch(ctx, path, kind, &receiver{ch: make(chan Event, s.m.cfg.WatchBuffer+2)})
}

// WatchFunc is Watch for consumers that must not lose an event. It calls fn with each event, in order, before any read can show
// the change. It does so under the state machine's lock, so fn must not block or call back. Soon after ctx has ended, or after
// EventSession, fn is called no more.
func (s *Session) WatchFunc(ctx context.Context, path string, kind WatchKind, fn func(Event)) error {
	if fn == nil {
		return refuse("watch", path, ErrBadArguments, "nil function")
	}
	_, err := s.watch(ctx, path, kind, &receiver{sink: fn})
	return err
}

func (s *Session) watch(ctx context.Context, path string, kind WatchKind, r *receiver) (*Watch, error) {
	full := s.full(path)
	if err := s.checkPath("watch", path, full); err != nil {
		return nil, err
	}
	if kind > WatchChildSet {
		return nil, refuse("watch", path, ErrBadArguments, "unknown kind of watch")
	}
	r.session, r.prefix = s.handle, s.prefix
	w := &Watch{s: s, ctx: ctx, r: r}
	err := s.read(ctx, "watch", path, nil, func(t *state.State) Code {
		w.from = t.Zxid
		switch kind {
		case WatchSubtree:
			return s.m.watches.register(w.r, full, false, watchRecursive)
		case WatchChildSet:
			return s.m.watches.register(w.r, full, true, watchChildSet)
		}
		code := s.m.watches.register(w.r, full, false, watchPersistent)
		if code == 0 {
			code = s.m.watches.register(w.r, full, true, watchPersistent)
		}
		return code
	})
	if err != nil {
		w.Close() // of two watches one may be there
		return nil, err
	}
	s.until(ctx, w.r)
	return w, nil
}

// Events returns the channel of events, in the order of zxids. Equal events in a row come as one. The watch closes the channel:
// after an EventSession if the session is over, and without one if the caller has ended the watch.
func (w *Watch) Events() <-chan Event { return w.r.ch }

// From returns the zxid after which the watch reports every matching change.
func (w *Watch) From() Zxid { return w.from }

// Err returns why Events was closed: ctx's error, ErrSessionExpired, or ErrClosed after Close. Before that it is nil.
func (w *Watch) Err() error {
	t := w.s.m.watches
	t.mu.Lock()
	ended, lost := w.r.ended, w.r.lost
	t.mu.Unlock()
	switch {
	case !ended:
		return nil
	case lost:
		<-w.s.done // the handle ends a moment after its watches
		return &Error{Op: "watch", Code: CodeOf(w.s.Err())}
	case w.ctx.Err() != nil:
		return ctxError("watch", "", w.ctx)
	}
	return &Error{Op: "watch", Code: ErrClosed}
}

// All yields the events, and at the end the error that ended the watch. If you leave the loop, the watch is closed.
func (w *Watch) All() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		defer w.Close()
		for ev := range w.r.ch {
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
func (w *Watch) Close() { w.s.m.watches.end(w.r, nil) }

// WatchValue yields a znode as it is now, and again after it has changed. You only get the newest state: a slow consumer skips
// states, and never falls behind. Stat.Czxid is 0 if the znode does not exist. The loop ends with ctx or the session, and yields
// their error.
func (s *Session) WatchValue(ctx context.Context, path string) iter.Seq2[Znode, error] {
	return subscribe(s, ctx, path, WatchNode, func(ev EventType) bool { return ev != EventChildren }, func(ctx context.Context) (Znode, edition, error) {
		data, st, err := s.GetString(ctx, path)
		if isCode(err, ErrNoNode) {
			return Znode{Path: path}, edition{}, nil
		}
		return Znode{path, data, st}, edition{st.Mzxid, data}, err
	})
}

// WatchChildren yields the names of a znode's children in byte order, and yields them again after every change, as WatchValue
// does. A missing znode has none.
func (s *Session) WatchChildren(ctx context.Context, path string) iter.Seq2[[]string, error] {
	return subscribe(s, ctx, path, WatchNode, func(ev EventType) bool { return ev != EventChanged }, func(ctx context.Context) ([]string, edition, error) {
		names, st, err := s.Children(ctx, path)
		if isCode(err, ErrNoNode) {
			return nil, edition{}, nil
		}
		return names, edition{zxid: st.Pzxid}, err
	})
}

// edition tells states of a znode apart. The config znode may change more than once at one zxid.
type edition struct {
	zxid Zxid
	data string
}

// subscribe turns events into states: it reads after having registered, and again after each event, once for all
// events that have piled up. No state is yielded twice.
func subscribe[T any](s *Session, ctx context.Context, path string, kind WatchKind, wanted func(EventType) bool, read func(context.Context) (T, edition, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var zero T
		w, err := s.Watch(ctx, path, kind)
		if err != nil {
			yield(zero, err)
			return
		}
		defer w.Close()
		last := edition{zxid: -1}
		for {
			v, now, err := read(ctx)
			if err != nil {
				yield(zero, err)
				return
			}
			if now != last && !yield(v, nil) {
				return
			}
			last = now
			for again := false; !again; {
				ev, ok := <-w.r.ch
				if !ok || ev.Type == EventSession {
					yield(zero, w.Err())
					return
				}
				again = wanted(ev.Type)
				for more := true; more; {
					select {
					case ev, ok := <-w.r.ch:
						again = again || ok && wanted(ev.Type)
						more = ok && ev.Type != EventSession
						if !more {
							yield(zero, w.Err())
							return
						}
					default:
						more = false
					}
				}
			}
		}
	}
}
