// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// A local session is known only to the member that hosts it (SS-22). No log
// entry opens, renews, expires or closes it, so its writes carry its identities
// instead of a session ID.
//
// A request normally identifies the session's current owner by attachZxid, the
// zxid of the request that opened or attached the session. A local session has
// no such zxid, so it uses 0, which is never the zxid of a real attach.
//
// A local session can be upgraded to a replicated session, and its attachZxid
// then stays 0. The member therefore does not need to know the upgrade's zxid,
// and can submit requests for the session before the outcome of the upgrade is
// known (SS-24).

// A session's scope says who knows about the session. A local session starts in
// scopeMember, and an upgrade takes it through scopeUpgrading to scopeEnsemble.
// All other sessions start in scopeEnsemble.
const (
	scopeEnsemble  uint32 = iota // the session is in the replicated state
	scopeMember                  // only its member knows the session
	scopeUpgrading               // its upgrade is queued or in flight
)

// isLocal reports whether the session is local, and no upgrade has begun.
func (s *Session) isLocal() bool { return s.scope.Load() == scopeMember }

// replicated reports whether the session has a record in the replicated state
// for as long as it is alive.
func (s *Session) replicated() bool { return !s.ReadOnly && s.scope.Load() == scopeEnsemble }

// lockOrder prevents a local session from being upgraded, reattached or ended
// until release is called. For a replicated session it does nothing, because
// the log already orders those operations.
func (s *Session) lockOrder() (release func()) {
	if s.scope.Load() == scopeEnsemble {
		return func() {}
	}
	s.order.Lock()
	return s.order.Unlock
}

// OpenLocal implements zk.Member.LocalSession.
func (m *Manager) OpenLocal(cfg session.Config) (*Session, error) {
	const op = "local session"
	if err := m.CheckOpen(op); err != nil {
		return nil, err
	}
	s, err := m.addUnreplicated(op, cfg, m.newLocal)
	if err != nil {
		return nil, err
	}
	m.start(s, "local session opened")
	return s, nil
}

// OpenReadOnly implements zk.Member.ReadOnlySession.
func (m *Manager) OpenReadOnly(cfg session.Config) (*Session, error) {
	const op = "read-only session"
	if err := m.Ensemble.Life.Running(op); err != nil {
		return nil, err
	}
	return m.addUnreplicated(op, cfg, func(who credentials, cfg session.Config) *Session {
		s := m.newSession(who, 0, cfg, time.Now())
		s.ReadOnly = true
		return s
	})
}

// addUnreplicated creates a session that is not in the replicated state, and
// adds it to the table of live sessions. It calls build with random IDs until
// it finds an ID that is unused.
func (m *Manager) addUnreplicated(
	op string, cfg session.Config, build func(credentials, session.Config) *Session,
) (*Session, error) {
	cfg, ids, err := m.negotiate(op, cfg)
	if err != nil {
		return nil, err
	}
	var s *Session
	for taken := true; taken; {
		s = build(credentials{state.LocalID | state.SessionID(rand.Int64N(1<<56)), randomPassword(), ids}, cfg)
		m.Replica.Update(func(l Locked) {
			taken = l.inUse(s.ID)
			if !taken {
				l.add(s)
			}
		})
	}
	return m.unlessStopped(op, s)
}

// unlessStopped returns s, a session that was just added. If the member has
// stopped in the meantime, it drops s and returns an error instead.
func (m *Manager) unlessStopped(op string, s *Session) (*Session, error) {
	if err := m.Ensemble.Life.Running(op); err != nil {
		m.drop(s)
		return nil, err
	}
	return s, nil
}

func (m *Manager) newLocal(who credentials, cfg session.Config) *Session {
	cfg.External = true
	s := m.newSession(who, 0, cfg, time.Now())
	s.created = m.now().UnixMilli()
	s.scope.Store(scopeMember)
	return s
}

// AttachLocal implements zk.Member.AttachLocal.
func (m *Manager) AttachLocal(id state.SessionID, password []byte, cfg session.Config) (s *Session, err error) {
	const op = "attach"
	defer func() { m.auditAttach(id, cfg, s, err) }()
	if err := m.Ensemble.Life.Running(op); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate(op, cfg)
	if err != nil {
		return nil, err
	}
	if s, here, err := m.attachLocal(credentials{id, string(password), ids}, cfg); here {
		return s, err
	}
	// The session may have been upgraded, which only a loaded state shows.
	if id&state.LocalID == 0 || !m.Ensemble.Reads.Loaded() || m.Replica.live(id) != nil || m.Replica.record(id) != nil {
		return nil, &zkerr.Error{Op: op, Code: state.ErrUnavailable}
	}
	return nil, &zkerr.Error{Op: op, Code: state.ErrSessionExpired}
}

// attachLocal attaches one of this member's local sessions. here is false if
// the member has no local session with that ID.
func (m *Manager) attachLocal(who credentials, cfg session.Config) (s *Session, here bool, err error) {
	for {
		old := m.Replica.live(who.id)
		if old == nil {
			return nil, false, nil
		}
		if s, here, err = old.replaceLocal(who, cfg); s != nil || err != nil || !here {
			return s, here, err
		}
	}
}

// replaceLocal hands the local session s over to a new owner, and returns the
// Session that replaces s. If s is not a local session, it does nothing, and
// its second result is false.
//
// While replaceLocal waits for a lock, s may end or be attached by someone
// else. replaceLocal then returns neither a Session nor an error, and the
// caller should look the session up again.
func (s *Session) replaceLocal(who credentials, cfg session.Config) (next *Session, local bool, err error) {
	defer s.lockOrder()()
	switch {
	case !s.isLocal():
		return nil, false, nil
	case who.password != s.password:
		return nil, true, wrongPassword()
	case time.Until(s.expiresAt()) <= 0:
		s.endLocal()
		return nil, true, &zkerr.Error{Op: "attach", Code: state.ErrSessionExpired}
	}
	next, replaced := s.m.newLocal(who, cfg), false
	s.m.Replica.Update(func(l Locked) {
		replaced = l.hosts(s)
		if replaced {
			l.drop(s, state.ErrSessionMoved)
			l.add(next)
		}
	})
	if !replaced {
		return nil, true, nil
	}
	if next, err = s.m.unlessStopped("attach", next); err == nil {
		s.m.start(next, "local session opened")
	}
	return next, true, err
}

// closeLocal closes s if it is a local session, and reports whether it is. If
// the session has been attached by a new owner, only that owner can close it,
// and closeLocal returns ErrSessionMoved.
func (s *Session) closeLocal() (local bool, err error) {
	defer s.lockOrder()()
	if !s.isLocal() {
		return false, nil
	}
	s.MarkClosing()
	ended := s.endLocal()
	if s.m.Replica.live(s.ID) != nil {
		err = &zkerr.Error{Op: opClose, Code: state.ErrSessionMoved}
	}
	if ended || err != nil {
		s.Audit.Call(s.Caller(), opClose, state.Outcome{}, err)
	}
	return true, err
}

// expiresAt returns the time at which a local session expires, unless its
// listener calls Touch before then.
func (s *Session) expiresAt() time.Time { return s.lastTouch().Add(s.Timeout) }

// expireLocal ends the local sessions that were not touched within their
// timeout. It returns the earliest time at which one of the remaining local
// sessions can expire, or the zero time if none remains.
func expireLocal(sessions []*Session) (next time.Time) {
	for _, s := range sessions {
		if !s.isLocal() {
			continue
		}
		if at := s.expiresAt(); time.Until(at) <= 0 {
			s.expireIfIdle()
		} else if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

func (s *Session) expireIfIdle() {
	defer s.lockOrder()()
	if s.isLocal() && time.Until(s.expiresAt()) <= 0 {
		s.endLocal()
	}
}

// endLocal ends a local session that was closed or has expired, and reports
// whether the session was still alive. The caller must hold the lock from
// lockOrder.
func (s *Session) endLocal() (ended bool) {
	s.m.Replica.Update(func(l Locked) {
		ended = l.hosts(s)
		if ended {
			l.endUnlessCurrent(s, nil)
		}
	})
	return ended
}

// Upgrade implements zk.Listener.Upgrade.
func (s *Session) Upgrade(ctx context.Context) error {
	defer s.lockOrder()()
	if !s.isLocal() {
		return nil
	}
	if err := s.Check(ctx, "upgrade", ""); err != nil {
		return err
	}
	if err := s.m.Ensemble.Leases.CheckOpen(); err != nil {
		return &zkerr.Error{Op: "upgrade", Code: state.ErrUnavailable, Err: err}
	}
	q := state.Request{
		Kind: state.ReqOpen, Session: s.ID, Timeout: s.Timeout.Milliseconds(), Password: s.password, Name: s.name,
		IDs: s.Identities(), Limit: int64(s.Limits.Ephemerals), Holder: state.HolderClient,
		Bounds: s.ListenerBounds(),
	}
	sent := time.Now()
	c := ensemble.NewCall(state.AppendRequest(nil, &q))
	c.After = func(out state.Outcome, err error) {
		if err == nil { // an error means that the member is stopping
			s.finishUpgrade(out.Code, sent)
		}
	}
	// Stop treating the session as local now, before the upgrade request is
	// queued. As soon as that request is applied, the leader can expire the
	// session. From then on, only the leader may extend the session's lease
	// (D28).
	s.scope.Store(scopeUpgrading)
	if err := s.m.Ensemble.Writes.Enqueue(ctx, c, false); err != nil {
		s.scope.Store(scopeMember)
		return &zkerr.Error{Op: "upgrade", Code: state.CodeOf(err), Err: zkerr.UnlessCode(err)}
	}
	return nil
}

// finishUpgrade is called when the request that upgrades a local session has
// been applied, with that request's result code. The session may already have
// ended by then.
func (s *Session) finishUpgrade(code state.Code, sent time.Time) {
	s.m.Replica.Update(func(l Locked) {
		s.scope.Store(scopeEnsemble)
		switch {
		case !l.hosts(s): // the session was detached, and may have a new owner by now
		case code != 0:
			l.endUnlessCurrent(s, nil)
		default:
			l.SyncSession(s.ID)
		}
	})
	// Extend the lease here, because heartbeats may have failed to do so during
	// the upgrade: the leader rejects heartbeats for a session that it does not
	// know yet. The lease is measured from when the upgrade was sent. That is
	// safe, because the leader started the session's timeout later.
	s.Renew(sent)
	s.m.RenewAll()
	s.Log.Debug("local session upgraded", "session", s.ID, "name", s.name)
}

// awaitUpgrade waits until a pending upgrade from a local to a replicated
// session has been applied. Until then, the leader does not know the session
// and rejects it. awaitUpgrade returns false if ctx is done or the session ends
// first.
func (s *Session) awaitUpgrade(ctx context.Context) bool {
	applied := func(t *state.State) bool { return s.scope.Load() != scopeUpgrading || t.Session(s.ID) != nil }
	return s.scope.Load() != scopeUpgrading || s.m.Replica.Wait(ctx, s.Done(), applied) == nil
}
