// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/hostclock"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Session is a session that this member hosts. It is safe for concurrent use.
type Session struct {
	session.Lease
	m          *Manager
	attachZxid state.Zxid // zxid of the request that opened or attached the session
	name       string
	password   string
	created    int64
	external   bool
	watcher    watch.Watcher
	events     *watch.Receiver // receives a listener's watch events; nil without Config.Events
	closedAt   atomic.Int64    // zxid of the request that closed the session
	abandoned  session.Abandoned

	revival revival // used only by the heartbeater

	scope atomic.Uint32 // scopeEnsemble, scopeMember or scopeUpgrading; changed under order
	order sync.Mutex    // for local sessions (see lockOrder); taken before all other locks

	touchMu sync.Mutex // guards touched
	touched time.Time  // when a listener last called Touch
}

var _ session.Backend = (*Session)(nil)

// newSession returns a session whose first lease is measured from sent. cfg
// must be the result of negotiate.
func (m *Manager) newSession(who credentials, attachZxid state.Zxid, cfg session.Config, sent time.Time) *Session {
	s := &Session{
		m: m, attachZxid: attachZxid, name: cfg.Name, password: who.password, external: cfg.External, touched: sent,
	}
	terms := session.Terms{
		ID: who.id, Timeout: cfg.Timeout, Margin: m.cfg.Margin(cfg.Timeout), Limits: m.cfg.Limits,
		Parent: m.leaseParent, Backend: s, Clock: &m.clock, Log: m.Log, Audit: m.Audit, CallerName: cfg.Caller,
	}
	terms.Limits.Ephemerals, terms.Limits.Watches = cfg.MaxEphemerals, cfg.MaxWatches
	s.Grant(terms, who.ids, sent.Add(terms.Timeout-terms.Margin))
	s.watcher = s.NewWatcher()
	s.watcher.Bounds = s.ListenerBounds()
	if cfg.Events != nil {
		s.events = &watch.Receiver{Sink: cfg.Events, Port: true}
		s.watcher.Adopt(s.events)
	}
	return s
}

func (s *Session) info() session.Info {
	return session.Info{
		ID: s.ID, Name: s.name, Member: s.m.cfg.ID, Timeout: s.Timeout, Created: time.UnixMilli(s.created),
	}
}

// Password returns the password that a caller must present to attach the
// session.
func (s *Session) Password() string { return s.password }

// ClosedAt returns the zxid of the request by which Close ended the session, or 0.
func (s *Session) ClosedAt() state.Zxid { return state.Zxid(s.closedAt.Load()) }

// Now implements session.Backend.
func (s *Session) Now() time.Time { return s.m.now() }

// TimeAhead implements session.Backend.
func (s *Session) TimeAhead(context.Context, session.Target) (ahead time.Duration, _ error) {
	if _, known := s.m.Replica.Time(); !known { // Now returns the time of the member's own clock
		return 0, nil
	}
	s.m.Replica.ReadAny(func(st *state.State) { ahead = time.Duration(st.ClockSteps.Ahead) * time.Millisecond })
	return ahead, nil
}

// LastZxid implements session.Backend.
func (s *Session) LastZxid() state.Zxid { return s.m.Replica.Applied() }

// Failure implements session.Backend.
func (s *Session) Failure() error { return s.m.Ensemble.Life.Failure() }

// RenewNow implements session.Backend.
func (s *Session) RenewNow(jump hostclock.Jump) { s.m.heartbeater.renewAfterJump(jump) }

// ReportSuspended implements session.Backend. It logs nothing for an external
// session, whose lease may have run out merely because the client is idle.
func (s *Session) ReportSuspended() {
	if s.external || s.Closing() {
		return
	}
	if quiet, ok := s.m.suspended.Allow(); ok {
		s.Log.Warn("session suspended: no leader has acknowledged it in time",
			"session", s.ID, "name", s.name, "more", quiet)
	}
}

// Touch implements zk.Listener.Touch.
func (s *Session) Touch() {
	s.touchMu.Lock()
	defer s.touchMu.Unlock()
	s.touched = time.Now()
}

func (s *Session) lastTouch() time.Time {
	s.touchMu.Lock()
	defer s.touchMu.Unlock()
	return s.touched
}

// Confirm implements zk.Listener.Renew.
func (s *Session) Confirm(ctx context.Context) error {
	const op = "renew"
	if err := s.Check(ctx, op, ""); err != nil {
		return err
	}
	s.Touch()
	if s.ReadOnly || s.isLocal() {
		return nil
	}
	if !s.awaitUpgrade(ctx) {
		return s.Check(ctx, op, "")
	}
	if lagsTooFar(s.m.Ensemble.Leases.Lag(ctx), s.Timeout) {
		return &zkerr.Error{Op: op, Code: state.ErrUnavailable, Err: ensemble.ErrBehind}
	}
	sent, err := s.m.Ensemble.Leases.Renew(ctx, s.ID)
	switch {
	case err == nil:
		s.Renew(sent)
		return nil
	case ctx.Err() != nil:
		return zkerr.Canceled(ctx, op, "")
	}
	return &zkerr.Error{Op: op, Code: state.CodeOf(err)}
}

// renewInterval returns how often the session needs a heartbeat, which is
// normally three times per timeout.
//
// The session of an external client may need more frequent heartbeats. An idle
// client pings only three times per timeout, and each ping renews the session
// only at the member's next heartbeat. The interval between pings and the
// interval between heartbeats must together fit into the lease, which is
// shorter than the timeout by s.Margin. With a short timeout, s.Margin can be
// so large a part of it that the usual heartbeat interval would not fit.
func (s *Session) renewInterval() time.Duration {
	third := s.Timeout / 3
	if s.external {
		return max(min(third, (2*third-s.Margin)*3/4), third/4)
	}
	return third
}

// endedBy returns the reason why s has ended, judging by rec, the session's
// record in the replicated state, which may be nil. It returns 0 if the session
// is alive and s is still its owner.
func (s *Session) endedBy(rec *state.Session) state.Code {
	switch {
	case rec != nil && rec.AttachZxid == s.attachZxid:
		return 0
	case rec != nil:
		return state.ErrSessionMoved
	case s.Closing():
		return state.ErrClosed
	}
	return state.ErrSessionExpired
}

// end ends the session's watches, and then its lease.
func (s *Session) end(why state.Code) {
	s.m.Watches.EndSession(&s.watcher, why)
	s.Finish(why, nil)
}

// releaseOwnLease tells the ensemble that this member has given up the
// session's lease, so that nobody has to wait for the lease to run out. It
// sends nothing unless someone might have to wait (see State.AwaitsRelease).
// The caller holds the state's lock.
//
// It does nothing for an external session, because the client has a lease of
// its own, which only the client can give up.
func (s *Session) releaseOwnLease(t *state.State) {
	if !s.external && t.AwaitsRelease(s.ID, s.attachZxid) {
		s.m.Ensemble.Leases.Release(s.ID, s.attachZxid)
	}
}

// ReleaseClientLease tells the ensemble that the client of an external session
// has given up its lease, so that an operation such as a restore need not wait
// for the lease to run out.
//
// If the ensemble is not waiting for this lease, ReleaseClientLease does
// nothing. Otherwise it calls the confirmed callback, which reports whether the
// client has really given up the lease. The ensemble is told only if the
// callback returns true.
func (s *Session) ReleaseClientLease(confirmed func() bool) {
	awaited := false
	s.m.Replica.ReadAny(func(t *state.State) { awaited = t.AwaitsRelease(s.ID, s.attachZxid) })
	if awaited && confirmed() {
		s.m.Ensemble.Leases.Release(s.ID, s.attachZxid)
	}
}

// withdrawLease ends the session's lease immediately, normally by suspending
// the session. That is not enough for a replicated session of an external
// client. The client has a lease of its own, and could still acquire a lock
// until that lease runs out. withdrawLease therefore detaches such a session
// from this member instead.
func (s *Session) withdrawLease() {
	if s.external && s.scope.Load() == scopeEnsemble {
		s.Detach()
	} else {
		s.Suspend()
	}
}

func (s *Session) reportEnded() {
	s.Log.Info("session ended", "session", s.ID, "name", s.name)
	if hook := s.m.cfg.Ended; hook != nil {
		hook(s.info())
	}
}

// Detach implements zk.Listener.Detach.
func (s *Session) Detach() {
	defer s.lockOrder()()
	s.MarkClosing()
	// A local session stays in the table until its timeout, so that its client
	// can attach it again.
	if s.isLocal() {
		s.end(state.ErrClosed)
	} else {
		s.m.drop(s)
	}
}

const opClose = "close session"

func closeCall(id state.SessionID, attachZxid state.Zxid) *ensemble.Call {
	q := state.Request{Kind: state.ReqClose, Session: id, AttachZxid: attachZxid}
	return ensemble.NewCall(state.AppendRequest(nil, &q))
}

// Close implements session.Backend.
func (s *Session) Close(ctx context.Context) error {
	if s.ReadOnly {
		s.Detach()
		return nil
	}
	if local, err := s.closeLocal(); local {
		return err
	}
	if s.MarkClosing() {
		select {
		case <-s.Done():
			return s.finishClose(&zkerr.Error{Op: opClose, Code: state.ErrClosed, MaybeApplied: true})
		case <-ctx.Done():
			return s.finishClose(&zkerr.Error{
				Op: opClose, Code: state.ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx),
			})
		}
	}
	if !s.Release() {
		return s.finishClose(&zkerr.Error{Op: opClose, Code: state.ErrClosed, Err: s.Failure()})
	}
	return s.requestClose(ctx)
}

// requestClose asks the ensemble to close the session, and stops hosting it
// whatever the outcome.
func (s *Session) requestClose(ctx context.Context) error {
	c := closeCall(s.ID, s.attachZxid)
	known := func(out state.Outcome, err error) {
		if err == nil {
			if out.Code == state.ErrUnavailable { // the close is recorded, and takes effect later
				out.Code = 0
			}
			s.Audit.Call(s.Caller(), opClose, out, nil)
			s.Audit.Ephemerals(s.ID, c.Gone, out)
		}
	}
	out, err := s.m.Ensemble.Writes.Submit(ctx, opClose, "", c, known)
	known(out, err)
	if err != nil {
		s.Audit.Call(s.Caller(), opClose, out, err)
	}
	// The session was taken over from another owner, so it ends only when that
	// former owner's lease does.
	if out.Code == state.ErrUnavailable {
		select {
		case <-s.Done():
		case <-ctx.Done():
		}
		err = &zkerr.Error{Op: opClose, Code: state.ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx)}
	}
	s.closedAt.Store(int64(out.Zxid))
	s.m.drop(s)
	if e, ok := errors.AsType[*zkerr.Error](err); ok {
		return s.errUnlessGone(e)
	}
	if out.Code != 0 && out.Code != state.ErrSessionExpired {
		return &zkerr.Error{Op: opClose, Code: out.Code}
	}
	return nil
}

// finishClose completes a call to Close that has sent no close request itself,
// for example because another call is already closing the session. It passes
// the given error to errUnlessGone, which decides what Close returns. If Close
// is to fail, finishClose also writes an audit record.
func (s *Session) finishClose(why *zkerr.Error) error {
	err := s.errUnlessGone(why)
	if err != nil {
		s.Audit.Call(s.Caller(), opClose, state.Outcome{}, err)
	}
	return err
}

// errUnlessGone decides what Close returns if the close was not confirmed. It
// returns nil if the replicated state shows that the session has ended, for
// whatever reason, and ErrSessionMoved if the session has a new owner.
// Otherwise this member cannot know the outcome, so it returns the given error
// with a note that the session may still be alive.
func (s *Session) errUnlessGone(why *zkerr.Error) error {
	switch rec := s.m.Replica.record(s.ID); {
	case rec == nil && s.replicated():
		return nil
	case rec != nil && rec.AttachZxid != s.attachZxid:
		return &zkerr.Error{Op: why.Op, Code: state.ErrSessionMoved}
	}
	return s.CloseUnconfirmed(why)
}
