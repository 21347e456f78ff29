// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
)

// Events returns the receiver of a listener's watches, or nil if the session was
// opened without Config.Events.
func (s *Session) Events() *watch.Receiver { return s.events }

// Register sets a watch on the absolute path full, without reading the znode.
// The caller holds the read lock.
func (s *Session) Register(r *watch.Receiver, full string, kind watch.Kind) state.Code {
	return s.m.Watches.Register(&s.watcher, r, full, kind)
}

// ACLChangedAfter reports whether any ACL may have changed after zxid z.
func (s *Session) ACLChangedAfter(z state.Zxid) bool { return s.m.Watches.ACLChangedAfter(z) }

// ValueLocked returns the value of the znode at the absolute path full, to be
// sent with an event. It returns nil if the znode is missing or the session may
// not read it. The caller holds the state's lock, as a Sink does when it gets
// the event of a change.
func (s *Session) ValueLocked(full string) *watch.Value {
	t := s.m.Replica.st
	n, code := s.find(t, full)
	// A session ends only after it has got the events of the restore or the
	// snapshot that ends it, but it must not read the new tree.
	if code != 0 || s.endedBy(t.Session(s.ID)) != 0 {
		return nil
	}
	return &watch.Value{Data: n.Data(), Stat: n.Stat()}
}

// watchOnce sets a one-shot watch, unless r is nil. The caller holds the read
// lock.
func (s *Session) watchOnce(r *watch.Receiver, full string, kind watch.Kind) state.Code {
	if r == nil {
		return 0
	}
	return s.Register(r, full, kind)
}

// readAndWatch is like Read, but for a read that also sets a watch. The
// callback fn sets the watch by calling watchOnce, and r receives the watch's
// events. If the read succeeds and r is for a one-shot watch, readAndWatch
// arranges for the watch to end when ctx is canceled.
func (s *Session) readAndWatch(
	ctx context.Context, at *session.Target, r *watch.Receiver, fn func(*state.State) state.Code,
) error {
	err := s.Read(ctx, at.Op, at.Path, fn)
	if err == nil && r != nil && r.Once {
		s.m.Watches.EndWith(ctx, r)
	}
	return err
}

// Watch implements session.Backend.
func (s *Session) Watch(
	ctx context.Context, at session.Target, kind watch.Kind, r *watch.Receiver,
) (from state.Zxid, err error) {
	err = s.Read(ctx, at.Op, at.Path, func(t *state.State) state.Code {
		from = t.Zxid
		return s.Register(r, at.Full, kind)
	})
	if err != nil {
		return 0, err
	}
	s.m.Watches.EndWith(ctx, r)
	return from, nil
}

// WatchCreated implements session.Backend.
func (s *Session) WatchCreated(_ context.Context, at session.Target, token state.Token, r *watch.Receiver) error {
	var code state.Code
	s.m.Replica.ReadAny(func(t *state.State) {
		var n *state.Znode
		n, code = s.find(t, at.Full)
		switch {
		case code != 0:
		case state.Token(n.Czxid) != token:
			code = state.ErrNoNode
		default:
			code = s.Register(r, at.Full, watch.Data)
		}
	})
	if code != 0 {
		return s.RejectRead(at.Op, at.Path, code)
	}
	return nil
}

// Unwatch implements session.Backend.
func (s *Session) Unwatch(r *watch.Receiver) { s.m.Watches.End(r) }

// WatchEnded implements session.Backend.
func (s *Session) WatchEnded(r *watch.Receiver) (ended, lost bool) { return s.m.Watches.Ended(r) }

// AddWatch implements zk.Listener.AddWatch. The session must have been opened
// with Config.Events.
func (s *Session) AddWatch(path string, kind watch.Kind) error {
	// A watch on a member that replays its log would report old changes as new.
	if err := s.m.Await(s.m.Ensemble.Life.Context(), Loaded, "add watch", path); err != nil {
		return err
	}
	var code state.Code
	s.m.Replica.ReadAny(func(*state.State) { code = s.Register(s.events, s.watcher.Path(path), kind) })
	if code != 0 {
		return s.RejectRead("add watch", path, code)
	}
	return nil
}

// HasWatch reports whether the session's listener has set a watch of this kind
// on path.
func (s *Session) HasWatch(path string, kind watch.Kind) bool {
	return s.events != nil && s.m.Watches.Has(s.events, s.watcher.Path(path), kind)
}

// RemoveWatch removes a listener's watch, and reports whether there was one.
func (s *Session) RemoveWatch(path string, kind watch.Kind) bool {
	return s.events != nil && s.m.Watches.Remove(s.events, s.watcher.Path(path), kind)
}

// SetWatches implements zk.Listener.SetWatches. The session must have been
// opened with Config.Events.
func (s *Session) SetWatches(since state.Zxid, set watch.Set) error {
	if err := s.m.Await(s.m.Ensemble.Life.Context(), Loaded, "set watches", ""); err != nil {
		return err
	}
	if code := s.m.Watches.Resume(&s.watcher, s.events, since, set, s.m.Replica.ReadAny); code != 0 {
		return s.RejectRead("set watches", "", code)
	}
	return nil
}
