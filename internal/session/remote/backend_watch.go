// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// call sends a request for the target znode, and waits for the reply. If the
// receiver r is not nil, the request also sets a watch whose events go to r.
// Canceling ctx ends the watch, unless the watch is of the kind WatchCreated.
func (s *Session) call(ctx context.Context, at session.Target, q Request, r *watch.Receiver) (*Reply, error) {
	q.Path = at.Full
	ahead := s.batchOf(ctx)
	if r == nil {
		if c := ahead.await(ctx, &q); c != nil {
			return c.reply, s.wrap(at, c.err)
		}
		q.Watch = 0
		p, err := s.link.Call(ctx, &q)
		return p, s.wrap(at, err)
	}
	ahead.Forget()
	w := &Watch{Deliver: func(ev *Event) { s.deliver(r, ev) }}
	s.watchMu.Lock()
	if s.watches != nil { // if the session has ended, the link fails the request
		s.watches[r] = w
	}
	s.watchMu.Unlock()
	p, err := s.link.Watch(ctx, &q, w)
	if err != nil {
		s.Unwatch(r)
		if zkerr.Is(err, state.ErrThrottled) {
			return nil, s.RejectWatch(at.Op, at.Path)
		}
		return nil, s.wrap(at, err)
	}
	if q.Watch != WatchCreated {
		s.lifetimes.EndWith(ctx, r)
	}
	return p, nil
}

func (s *Session) deliver(r *watch.Receiver, ev *Event) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	if ended, _ := r.Ended(); ended {
		return
	}
	if r.Latest != nil {
		r.Latest.Store(ev.Value)
	}
	if r.Receive(watch.Event{Type: ev.Type, Path: ev.Path, Zxid: ev.Zxid}) {
		if quiet, ok := s.overflowed.Allow(); ok {
			s.Log.Warn("watch overflow: its consumer is too slow", "session", s.ID, "path", ev.Path, "more", quiet)
		}
	}
	if r.Once {
		delete(s.watches, r)
		r.Finish(nil)
	}
}

// Watch implements session.Backend.
func (s *Session) Watch(
	ctx context.Context, at session.Target, kind watch.Kind, r *watch.Receiver,
) (state.Zxid, error) {
	q := Request{Kind: KindWatch, Watch: WatchNode + WatchKind(kind)}
	if r.Access {
		q.N |= WatchAccess
	}
	if r.Latest != nil {
		q.N |= WatchValues
	}
	p, err := s.call(ctx, at, q, r)
	if err != nil {
		return 0, err
	}
	return state.Zxid(p.N), nil
}

// WatchCreated implements session.Backend.
func (s *Session) WatchCreated(ctx context.Context, at session.Target, t state.Token, r *watch.Receiver) error {
	_, err := s.call(ctx, at, Request{Kind: KindWatch, Watch: WatchCreated, N: int64(t)}, r)
	return err
}

// Unwatch implements session.Backend.
func (s *Session) Unwatch(r *watch.Receiver) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	s.unwatchLocked(r)
}

func (s *Session) unwatchLocked(r *watch.Receiver) {
	if w := s.watches[r]; w != nil {
		delete(s.watches, r)
		r.Finish(nil)
		s.link.Unwatch(w)
	}
}

// WatchEnded implements session.Backend.
func (s *Session) WatchEnded(r *watch.Receiver) (ended, lost bool) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	return r.Ended()
}

// Changes implements session.Backend. While the session is suspended, the
// client itself marks the page as stale, because no member can report that
// condition.
func (s *Session) Changes(ctx context.Context, at session.Target, q feed.Query) (feed.Page, error) {
	var flags int64
	if q.Children {
		flags |= FeedChildren
	}
	if q.Wait {
		flags |= FeedWait
	}
	if q.Stale {
		flags |= FeedStale
	}
	// The reader already knows that the feed is stale, and no reply from a
	// member can change that while the session is suspended.
	if q.Wait && q.Stale {
		s.awaitLease(ctx)
	}
	leased, cancel := context.WithCancel(ctx)
	defer cancel()
	if q.After != feed.Now && !q.Stale {
		defer context.AfterFunc(s.Context(), cancel)()
	}
	// The member limits the number of waiting feeds, and may still be counting
	// a feed that was just closed, so retry if the request is throttled.
	next := &Request{Kind: KindChanges, Path: at.Full, Since: q.After, N: flags}
	c, err := s.link.callWhenRoom(leased, next, &s.link.pagesTaken, s.Timeout)
	err = s.wrap(at, err)
	switch lapsed := ctx.Err() == nil && zkerr.Is(err, state.ErrUnavailable); {
	case err == nil:
		p := c.reply
		// The reply may date from before a pause of this process, so check the
		// lease too.
		p.Stale = p.Stale || s.State() == session.Suspended
		return feed.Page{
			Changes: p.Changes, Through: state.Zxid(p.N), More: p.More, Stale: p.Stale, Opened: p.Names,
		}, nil
	case lapsed && s.State() == session.Suspended:
		return feed.Page{Through: q.After, Stale: true}, nil
	case lapsed: // the lease has been renewed, or the session has ended
		return feed.Page{Through: q.After, Stale: q.Stale}, nil
	}
	return feed.Page{}, err
}

// awaitLease blocks until the session is no longer suspended, or ctx is
// canceled.
func (s *Session) awaitLease(ctx context.Context) {
	for st, changed := s.WatchState(); st == session.Suspended && ctx.Err() == nil; st, changed = s.WatchState() {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
