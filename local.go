// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
)

// A local session is known to its member alone (SS-22): nothing in the log opens, renews, expires or closes it. What it
// writes travels without a session, under its identities. It has the mark 0, which no attachment gives, so when it is
// upgraded, requests that were made before anybody knew how that ends are still the session's (SS-24).

// What a session is to the ensemble. It only ever goes from local to rising to known; a session that is opened by a
// request is known from the beginning.
const (
	scopeEnsemble  uint32 = iota // the state has it
	scopeMember                  // its member alone has it
	scopeUpgrading               // its upgrade is in the queue, or in a frame
)

// hold keeps the upgrade of a local session, its being attached anew and its end away, until release is called. A session
// that the ensemble knows needs none of that.
func (l *handle) hold() (release func()) {
	if l.scope.Load() == scopeEnsemble {
		return func() {}
	}
	l.order.Lock()
	return l.order.Unlock
}

// LocalSession opens a session that only this member knows, for a listener's client that needs no ephemerals (SS-22). Opening,
// renewing, expiring and closing it costs no log entry. It reads, watches and writes like every session. But creating an
// ephemeral fails with ErrEphemeralOnLocalSession, until Listener.Upgrade has made the session known to the ensemble.
//
// The session is External. If Listener.Touch was not called for its Timeout, this member ends it, at most a third of the shortest
// timeout later. Until then Attach returns it, but only on this member. It is suspended while no leader confirms its member, and
// ends with its member. Errors: ErrAuthFailed, ErrBadArguments, ErrTooLarge, ErrClosed.
func (m *Member) LocalSession(cfg SessionConfig) (*Session, error) {
	if err := m.opens("local session"); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate("local session", cfg)
	if err != nil {
		return nil, err
	}
	l := m.newLocal(state.LocalID|SessionID(rand.Int64N(1<<56)), cfg, randomPassword(), ids)
	m.fsm.locked(func() {
		for m.fsm.handles[l.id] != nil || m.fsm.st.Session(l.id) != nil {
			l.id++
		}
		m.fsm.handles[l.id] = l
	})
	return m.startLocal("local session", l)
}

func (m *Member) newLocal(id SessionID, cfg SessionConfig, password string, ids []state.Identity) *handle {
	cfg.External = true
	l := newHandle(m, id, 0, cfg, time.Now())
	l.created, l.password = m.fsm.time().UnixMilli(), password
	l.ids.Store(&ids)
	l.scope.Store(scopeMember)
	return l
}

func (m *Member) startLocal(op string, l *handle) (*Session, error) {
	if err := m.running(op); err != nil { // it stopped meanwhile
		m.forget(l)
		return nil, err
	}
	l.start()
	m.keeper.add(l)
	if hook := m.cfg.Hooks.SessionOpened; hook != nil {
		hook(l.info())
	}
	m.log.Debug("local session opened", "session", l.id, "name", l.name)
	return &Session{handle: l}, nil
}

// attachLocal is Attach for a local session of this member; here is false where there is none of that id.
func (m *Member) attachLocal(id SessionID, password string, cfg SessionConfig, ids []state.Identity) (s *Session, here bool, err error) {
	for {
		var old *handle
		m.fsm.reading(func() { old = m.fsm.handles[id] })
		if old == nil {
			return nil, false, nil
		}
		var again bool
		if s, here, again, err = m.replaceLocal(old, password, cfg, ids); !again {
			return s, here, err
		}
	}
}

// AttachLocal is Attach for a listener that serves reads without a quorum, when the ensemble cannot be asked. It returns a
// session that only this member knows. Errors: ErrSessionExpired for a local session that is not here, ErrUnavailable for a
// session that the ensemble may have, ErrAuthFailed, ErrBadArguments, ErrClosed.
func (m *Member) AttachLocal(id SessionID, password []byte, cfg SessionConfig) (s *Session, err error) {
	defer func() { m.auditAttach(id, cfg.Auth, s, err) }()
	if err := m.running("attach"); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate("attach", cfg)
	if err != nil {
		return nil, err
	}
	s, here, err := m.attachLocal(id, string(password), cfg, ids)
	if here {
		return s, err
	}
	known := id&state.LocalID == 0
	m.fsm.reading(func() { known = known || m.fsm.handles[id] != nil || m.fsm.st.Session(id) != nil })
	if known {
		return nil, &Error{Op: "attach", Code: ErrUnavailable}
	}
	return nil, &Error{Op: "attach", Code: ErrSessionExpired}
}

func (m *Member) replaceLocal(old *handle, password string, cfg SessionConfig, ids []state.Identity) (s *Session, here, again bool, err error) {
	defer old.hold()()
	switch {
	case old.scope.Load() != scopeMember:
		return nil, false, false, nil
	case password != old.password:
		return nil, true, false, notItsPassword()
	case time.Until(old.silentAt()) <= 0:
		m.endLocal(old)
		return nil, true, false, &Error{Op: "attach", Code: ErrSessionExpired}
	}
	l := m.newLocal(old.id, cfg, password, ids)
	m.fsm.locked(func() {
		if again = m.fsm.handles[old.id] != old; !again {
			m.fsm.dropLocked(old, StateClosed, ErrSessionMoved)
			m.fsm.handles[l.id] = l
		}
	})
	if again { // it was attached, or has ended, while this one waited
		return nil, false, true, nil
	}
	s, err = m.startLocal("attach", l)
	return s, true, false, err
}

// rest ends the handle of a local session and keeps the session, to be attached again, until its timeout. It reports
// whether the session is a local one; its order is held.
func (l *handle) rest() bool {
	if l.scope.Load() != scopeMember {
		return false
	}
	l.m.watches.endSession(l, StateClosed)
	l.finish(StateClosed, ErrClosed)
	return true
}

// closeLocal closes a local session; it reports whether it was one. One that was attached anew is another handle's.
func (l *handle) closeLocal() (local bool, err error) {
	defer l.hold()()
	if l.scope.Load() != scopeMember {
		return false, nil
	}
	l.closing.Store(true)
	ended := l.m.endLocal(l)
	l.m.fsm.reading(func() {
		if l.m.fsm.handles[l.id] != nil {
			err = &Error{Op: "close session", Code: ErrSessionMoved}
		}
	})
	if ended || err != nil {
		l.auditedClose(state.Outcome{}, err)
	}
	return true, err
}

// silentAt is when a local session expires unless its listener vouches for it.
func (l *handle) silentAt() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.touched.Add(l.timeout)
}

// expireLocal ends the local sessions whose clients have been silent for their timeout, and returns when the next one
// may be; zero if there is none.
func (m *Member) expireLocal(lives []*handle) (next time.Time) {
	for _, l := range lives {
		if l.scope.Load() != scopeMember {
			continue
		}
		at := l.silentAt()
		if time.Until(at) > 0 {
			if next.IsZero() || at.Before(next) {
				next = at
			}
			continue
		}
		func() {
			defer l.hold()()
			if l.scope.Load() == scopeMember && time.Until(l.silentAt()) <= 0 {
				m.endLocal(l)
			}
		}()
	}
	return next
}

// endLocal ends a local session that is closed or fell silent; it reports whether it had not ended yet. Its order is held.
func (m *Member) endLocal(l *handle) (ended bool) {
	m.fsm.locked(func() {
		if ended = m.fsm.handles[l.id] == l; ended {
			m.fsm.endLocked(l, nil)
		}
	})
	return ended
}

// addLocal is AddAuth for a local session; it reports whether it was one.
func (l *handle) addLocal(ids []state.Identity) (bool, error) {
	defer l.hold()()
	if l.scope.Load() != scopeMember {
		return false, nil
	}
	err := fit("auth", state.Joined(l.identities(), ids))
	if err == nil {
		l.addIdentities(ids)
	}
	return true, err
}

// Upgrade makes a local session known to the ensemble, under the same id and password and with its watches. It may then own
// ephemerals, and be attached on other members (SS-23). Upgrade returns at once. Its request comes before all that are made after
// it has returned. If the request is refused, the session is over. For a session that is not local, Upgrade does nothing. Errors:
// ErrThrottled, and those of a session that is over; the session then stays local.
func (l *Listener) Upgrade(ctx context.Context) error {
	s := l.s
	if s.scope.Load() == scopeEnsemble {
		return nil
	}
	defer s.hold()()
	if s.scope.Load() != scopeMember {
		return nil
	}
	if err := s.begin(ctx, "upgrade", ""); err != nil {
		return err
	}
	q := state.Request{
		Kind: state.ReqOpen, Session: s.id, Timeout: s.timeout.Milliseconds(), Password: s.password, Name: s.name,
		IDs: s.identities(), Limit: s.limit,
	}
	sent := time.Now()
	c := ensemble.NewCall(state.AppendRequest(nil, &q))
	c.After = func(out state.Outcome, err error) {
		if err == nil { // else the member stops
			s.m.upgraded(s.handle, out.Code, sent)
		}
	}
	s.scope.Store(scopeUpgrading) // before it can be applied: from then on the leader has to acknowledge it (D28)
	if err := s.m.ensemble.Enqueue(ctx, c, false); err != nil {
		s.scope.Store(scopeMember)
		return &Error{Op: "upgrade", Code: CodeOf(err), Err: ensemble.UnlessCode(err)}
	}
	return nil
}

// upgraded is called when an upgrade was applied, with its code; the session may be over again by now.
func (m *Member) upgraded(l *handle, code Code, sent time.Time) {
	m.fsm.locked(func() {
		l.scope.Store(scopeEnsemble)
		if m.fsm.handles[l.id] != l {
			return // it was let go of, and may have been attached meanwhile
		}
		rec := m.fsm.st.Session(l.id)
		if code != 0 {
			rec = nil
		}
		m.fsm.endLocked(l, rec) // unless it is there
	})
	l.renew(sent) // heartbeats that came too early were refused; the leader counts from later than this
	m.keeper.hurry()
	m.log.Debug("local session upgraded", "session", l.id, "name", l.name)
}

// ReadOnlySession opens a session that only this member knows, for the clients that a listener serves while there is no quorum
// (SS-26 to SS-30). It has no log entry, heartbeat or ephemerals. Reads and watches show what this member has, however old that
// is. Writes, Sync and Linearizable fail with ErrNotReadOnly. It is never suspended. It lives until it or its member is closed,
// and cannot be attached elsewhere. Its Timeout is negotiated as in NewSession, and the listener has to enforce it. Errors:
// ErrAuthFailed, ErrBadArguments, ErrClosed.
//
// A member that has not caught up since it started does not know which of its log
// is committed. Until it has, reads fail with ErrUnavailable.
func (m *Member) ReadOnlySession(cfg SessionConfig) (*Session, error) {
	if err := m.running("read-only session"); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate("read-only session", cfg)
	if err != nil {
		return nil, err
	}
	l := newHandle(m, state.LocalID|SessionID(rand.Int64N(1<<56)), 0, cfg, time.Now())
	l.readOnly, l.password = true, randomPassword()
	l.ids.Store(&ids)
	m.fsm.locked(func() {
		for m.fsm.handles[l.id] != nil {
			l.id++
		}
		m.fsm.handles[l.id] = l
	})
	if err := m.running("read-only session"); err != nil { // it stopped meanwhile
		m.forget(l)
		return nil, err
	}
	return &Session{handle: l}, nil
}
