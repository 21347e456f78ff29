// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// sessionManager opens, attaches and renews the sessions that this member
// hosts. Each of them is in fsm.handles, under the state's lock, so the state
// machine ends it in the same step as the request that closes or moves it.
type sessionManager struct {
	cfg      *Config // does not change once the member is open
	log      *slog.Logger
	audit    *auditLog
	stats    *counters
	ensemble *ensemble.Ensemble
	fsm      *fsm
	watches  *watchTable

	clock       hostclock.Clock
	heartbeater heartbeater

	suspended, tooShort, tooLong logging.Limit // of the warnings

	mu      sync.Mutex // guards the fields below
	leaving bool       // Shutdown or Leave is under way, so no session may be opened
	shared  *Session
	opening chan struct{} // closed when the attempt to open shared ends; nil without one
}

func newSessionManager(
	cfg *Config, log *slog.Logger, audit *auditLog, stats *counters, e *ensemble.Ensemble, f *fsm,
) *sessionManager {
	sm := &sessionManager{cfg: cfg, log: log, audit: audit, stats: stats, ensemble: e, fsm: f, watches: f.watches}
	sm.clock.Start(cfg.Now)
	sm.heartbeater = heartbeater{
		ensemble: e, clock: &sm.clock, log: log, interval: cfg.SessionTimeout / 3,
		list: f.sessions, expireLocal: sm.expireLocal, wake: make(chan struct{}, 1),
	}
	return sm
}

// open implements Member.NewSession.
func (sm *sessionManager) open(ctx context.Context, cfg SessionConfig) (*hostedSession, error) {
	if ctx == nil {
		return nil, badContext("new session")
	}
	if err := sm.checkOpen("new session"); err != nil {
		return nil, err
	}
	cfg, ids, err := sm.negotiate("new session", cfg)
	if err != nil {
		return nil, err
	}
	password := randomPassword()
	q := state.Request{
		Kind: state.ReqOpen, Timeout: cfg.Timeout.Milliseconds(), Password: password, Name: cfg.Name, IDs: ids,
		Limit: int64(cfg.MaxEphemerals), Holder: holderOf(cfg),
	}
	out, sent, err := sm.ensemble.Leases.Begin(ctx, "new session", &q)
	if err != nil {
		return nil, public(err)
	}
	return sm.addSession("new session", out.ID, out.Zxid, cfg, password, ids, sent)
}

func holderOf(cfg SessionConfig) state.Holder {
	if cfg.External {
		return state.HolderClient
	}
	return state.HolderMember
}

// releaseLocked reports the end of a handle, if the ensemble would otherwise wait
// for its lease. The client of an External session has a lease of its own, which
// only the client can give up. The caller holds the state's lock.
func (h *hostedSession) releaseLocked(st *state.State) {
	if !h.external && st.AwaitsRelease(h.id, h.mark) {
		h.sm.ensemble.Leases.Release(h.id, h.mark)
	}
}

// withdrawLease ends the lease at once. A listener's client is sent away, because
// it could still take a lock with what is left of its own lease.
func (h *hostedSession) withdrawLease() {
	if h.external && h.scope.Load() == scopeEnsemble {
		h.detach()
		return
	}
	h.mu.Lock()
	if now := time.Now(); h.deadline.After(now) && !h.readOnly {
		h.deadline = now
	}
	h.mu.Unlock()
	h.checkState()
}

// running returns the error of a call on a member that has stopped.
func (sm *sessionManager) running(op string) error { return public(sm.ensemble.Life.Running(op)) }

// checkOpen rejects a call that would open a session on a member that has
// stopped or is shutting down.
func (sm *sessionManager) checkOpen(op string) error {
	sm.mu.Lock()
	leaving := sm.leaving
	sm.mu.Unlock()
	if err := sm.running(op); err != nil || !leaving {
		return err
	}
	return &Error{Op: op, Code: ErrClosed}
}

// setLeaving blocks or allows new sessions. During a graceful shutdown, a
// recipe that keeps a znode alive must not open a session to create it again.
func (sm *sessionManager) setLeaving(now bool) {
	sm.mu.Lock()
	defer sm.mu.Unlock()
	sm.leaving = now
	sm.ensemble.Membership.SetStopping(now)
}

// negotiate validates a SessionConfig, fills in the defaults and brings the
// timeout within this member's bounds (SS-4).
func (sm *sessionManager) negotiate(op string, cfg SessionConfig) (SessionConfig, []state.Identity, error) {
	if err := checkSessionConfig(op, &cfg); err != nil {
		return cfg, nil, err
	}
	ids, err := sm.identities(cfg.Auth)
	if err != nil && op != "attach" { // Attach is audited in any case
		sm.audit.recordAdmin(op, err, slog.String("auth", joinSchemes(cfg.Auth)))
	}
	orDefault(&cfg.MaxEphemerals, sm.cfg.MaxEphemerals)
	orDefault(&cfg.Timeout, sm.cfg.SessionTimeout)
	requested := cfg.Timeout
	cfg.Timeout = min(max(requested, sm.cfg.MinTimeout), sm.cfg.MaxTimeout)
	if cfg.Timeout != requested && !cfg.External { // a listener reports the timeout to its client
		about := &sm.tooShort
		if requested > cfg.Timeout {
			about = &sm.tooLong
		}
		if quiet, ok := about.Allow(); ok {
			sm.log.Warn("session timeout brought within Config.MinTimeout and MaxTimeout",
				"session", cfg.Name, "asked", requested, "given", cfg.Timeout, "more", quiet)
		}
	}
	cfg.Timeout = cfg.Timeout.Truncate(time.Millisecond)
	if err == nil {
		err = checkIdentities(op, ids)
	}
	return cfg, ids, err
}

func checkSessionConfig(op string, cfg *SessionConfig) error {
	if len(cfg.Name) > state.MaxSessionName || cfg.MaxEphemerals < 0 || cfg.MaxWatches < 0 || cfg.Timeout < 0 {
		return reject(op, "", ErrBadArguments,
			"Name has more than 256 bytes, or Timeout, MaxEphemerals or MaxWatches is negative")
	}
	return nil
}

// randomPassword is what proves a session's owner when it is attached (SS-2).
func randomPassword() string {
	b := make([]byte, 16)
	cryptorand.Read(b)
	return string(b)
}

// addSession starts to host a session that the state has. Its lease counts from
// sent.
func (sm *sessionManager) addSession(
	op string, id SessionID, mark Zxid, cfg SessionConfig, password string, ids []state.Identity, sent time.Time,
) (*hostedSession, error) {
	if third := cfg.Timeout / 3; time.Since(sent) > third { // the request waited for a leader, so the lease may be over
		sent = sm.ensemble.Leases.TryRenew(id, third, sent)
	}
	h := newHosted(sm, id, mark, cfg, sent)
	h.password = password
	h.ids.Store(&ids)
	sm.fsm.mu.Lock()
	rec := sm.fsm.st.Session(id)
	ok := rec != nil && rec.AttachZxid == mark
	if ok {
		h.created = rec.Created
		sm.fsm.handles[id] = h
	} else {
		h.releaseLocked(sm.fsm.st)
	}
	sm.fsm.mu.Unlock()
	switch {
	case rec == nil:
		return nil, &Error{Op: op, Code: ErrSessionExpired}
	case !ok: // a later attach was applied at once, and the session lives on
		return nil, &Error{Op: op, Code: ErrSessionMoved}
	}
	h.startTimer()
	if sm.running("") != nil { // it was opened while the member was closing
		sm.watches.endSession(h, StateClosed)
		h.finish(StateClosed, ErrClosed)
	}
	sm.heartbeater.add(h)
	if hook := sm.cfg.Hooks.SessionOpened; hook != nil {
		hook(h.info())
	}
	sm.log.Debug("session opened", "session", id, "name", cfg.Name)
	return h, nil
}

// identities turns credentials into what ACLs are compared with.
func (sm *sessionManager) identities(auth []Auth) ([]state.Identity, error) {
	ids := make([]state.Identity, 0, len(auth))
	for _, a := range auth {
		switch a.Scheme {
		case state.SchemeDigest:
			id := DigestID(string(a.Cred))
			if sm.cfg.SuperDigest != "" && id == sm.cfg.SuperDigest {
				ids = append(ids, state.Identity{Scheme: state.SchemeSuper, ID: ""})
			}
			ids = append(ids, state.Identity{Scheme: state.SchemeDigest, ID: id})
		case state.SchemeIP, state.SchemeX509, state.SchemeSASL, state.SchemeSuper:
			ids = append(ids, state.Identity{Scheme: a.Scheme, ID: string(a.Cred)})
		default:
			return nil, &Error{Op: "auth", Code: ErrAuthFailed, Err: fmt.Errorf("unknown scheme %q", a.Scheme)}
		}
	}
	return ids, nil
}

// openShared implements Member.Session. Concurrent callers share one call of
// open.
func (sm *sessionManager) openShared(
	ctx context.Context, open func(context.Context, SessionConfig) (*Session, error),
) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	for {
		sm.mu.Lock()
		if s := sm.shared; s != nil && s.Err() == nil && !s.closing.Load() {
			sm.mu.Unlock()
			return s, nil
		}
		wait := sm.opening
		if wait == nil {
			wait = make(chan struct{})
			sm.opening = wait
			sm.mu.Unlock()
			s, err := open(ctx, SessionConfig{Name: sharedName})
			if err == nil {
				sm.closeStaleShared(ctx)
			}
			sm.mu.Lock()
			sm.opening = nil
			if err == nil {
				sm.shared = s
			}
			sm.mu.Unlock()
			close(wait)
			return s, err
		}
		sm.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, ctxError("session", "", ctx)
		case <-sm.ensemble.Life.Context().Done():
			return nil, &Error{Op: "session", Code: ErrClosed}
		}
	}
}

// sharedName is what the sessions of Member.Session are called.
const sharedName = "shared"

// closeStaleShared closes this member's earlier shared sessions, so that the
// locks of its last process are released at once and not after a timeout. No
// other process can be using them: a directory has one process, and the
// ensemble rejects requests of an earlier incarnation (D27). A listener's client
// lives on, and so does its session, whatever its name.
func (sm *sessionManager) closeStaleShared(ctx context.Context) {
	var before []state.Request
	sm.fsm.reading(func() {
		sm.fsm.st.EachSession(func(s *state.Session) bool {
			shared := s.Name == sharedName && s.Holder != state.HolderClient
			if shared && s.Member == sm.cfg.ID && sm.fsm.handles[s.ID] == nil {
				before = append(before, state.Request{Kind: state.ReqClose, Session: s.ID, AttachZxid: s.AttachZxid})
			}
			return true
		})
	})
	for _, q := range before {
		c := ensemble.NewCall(state.AppendRequest(nil, &q))
		if out, err := submit(ctx, sm.ensemble, "session", "", c, nil); err == nil { // else it ends at its timeout
			sm.audit.recordEphemerals(q.Session, c.Gone, out)
		}
	}
}

// dropHandle drops a handle whose close could not be confirmed: the ensemble
// will expire the session.
func (sm *sessionManager) dropHandle(h *hostedSession) {
	sm.fsm.mu.Lock()
	if sm.fsm.handles[h.id] == h {
		sm.fsm.dropLocked(h, StateClosed, ErrClosed)
	}
	sm.fsm.mu.Unlock()
}

// endAll ends the handles of all sessions, because the member is stopping. It
// sends no request, so the ensemble lets the sessions expire.
func (sm *sessionManager) endAll() {
	for _, h := range sm.fsm.sessions() {
		sm.watches.endSession(h, StateClosed)
		h.finish(StateClosed, ErrClosed)
	}
}

func (sm *sessionManager) reportEnded(info SessionInfo) {
	sm.log.Info("session ended", "session", info.ID, "name", info.Name)
	if hook := sm.cfg.Hooks.SessionEnded; hook != nil {
		hook(info)
	}
}

// warnSuspended logs a lease that has lapsed. It skips External sessions, where
// that may only mean that the client is idle.
func (sm *sessionManager) warnSuspended(h *hostedSession) {
	if h.external || h.closing.Load() {
		return
	}
	if quiet, ok := sm.suspended.Allow(); ok {
		sm.log.Warn("session suspended: no leader has acknowledged it in time",
			"session", h.id, "name", h.name, "more", quiet)
	}
}

// attach implements Member.Attach.
func (sm *sessionManager) attach(
	ctx context.Context, id SessionID, password []byte, cfg SessionConfig,
) (h *hostedSession, err error) {
	defer func() { sm.auditAttach(id, cfg.Auth, h, err) }()
	if ctx == nil {
		return nil, badContext("attach")
	}
	if err := sm.running("attach"); err != nil {
		return nil, err
	}
	cfg, ids, err := sm.negotiate("attach", cfg)
	if err != nil {
		return nil, err
	}
	// A password has 16 bytes. A longer one stays wrong when cut, and takes less of the log.
	password = password[:min(len(password), 32)]
	if h, here, err := sm.attachLocal(id, string(password), cfg, ids); here {
		return h, err
	}
	// The request carries the timeout, so every leader honours it, also one
	// that is elected later or runs an earlier release.
	timeout, known := sm.sessionTimeout(id)
	if !known { // this member may lag behind the one that opened it
		if err := awaitCommitted(ctx, sm.ensemble, "attach", ""); err != nil {
			return nil, err
		}
		timeout, _ = sm.sessionTimeout(id)
	}
	for {
		cfg.Timeout = max(cfg.Timeout, timeout)
		q := state.Request{
			Kind: state.ReqAttach, Session: id, Timeout: cfg.Timeout.Milliseconds(),
			Password: string(password), IDs: ids, Holder: holderOf(cfg),
		}
		out, sent, err := sm.ensemble.Leases.Begin(ctx, "attach", &q)
		switch {
		case out.Code == ErrAuthFailed:
			return nil, wrongPassword()
		case err != nil:
			return nil, public(err)
		case out.Shortened == 0:
			return sm.addSession("attach", out.ID, out.Zxid, cfg, string(password), ids, sent)
		}
		// A concurrent Attach had just lengthened the timeout: restore that.
		timeout = time.Duration(out.Shortened) * time.Millisecond
	}
}

func (sm *sessionManager) auditAttach(id SessionID, auth []Auth, h *hostedSession, err error) {
	ids, _ := sm.identities(auth)
	sm.audit.recordAttach(id, ids, h, err)
}

// sessionTimeout returns a session's timeout as this member has applied it.
func (sm *sessionManager) sessionTimeout(id SessionID) (timeout time.Duration, known bool) {
	sm.fsm.reading(func() {
		if rec := sm.fsm.st.Session(id); rec != nil {
			timeout, known = time.Duration(rec.Timeout)*time.Millisecond, true
		}
	})
	return timeout, known
}

// isKilled reports whether a session was killed and has not expired yet.
func (sm *sessionManager) isKilled(id SessionID) (killed bool) {
	sm.fsm.reading(func() {
		rec := sm.fsm.st.Session(id)
		killed = rec != nil && rec.Killed
	})
	return killed
}

// A local session is known to its member alone (SS-22): nothing in the log
// opens, renews, expires or closes it. What it writes travels without a
// session, under its identities. It has the mark 0, which no attachment gives,
// so when it is upgraded, requests that were made before the upgrade's outcome
// was known are still the session's (SS-24).

// What a session is to the ensemble. A local session goes from scopeMember
// through scopeUpgrading to scopeEnsemble; all others begin there.
const (
	scopeEnsemble  uint32 = iota // the state has it
	scopeMember                  // its member alone has it
	scopeUpgrading               // its upgrade is in the queue, or in flight
)

// lockOrder keeps a local session from being upgraded, attached anew or ended
// until release is called. A session that the ensemble knows needs no lock,
// because the log orders these.
func (h *hostedSession) lockOrder() (release func()) {
	if h.scope.Load() == scopeEnsemble {
		return func() {}
	}
	h.order.Lock()
	return h.order.Unlock
}

// openLocal implements Member.LocalSession.
func (sm *sessionManager) openLocal(cfg SessionConfig) (*hostedSession, error) {
	if err := sm.checkOpen("local session"); err != nil {
		return nil, err
	}
	cfg, ids, err := sm.negotiate("local session", cfg)
	if err != nil {
		return nil, err
	}
	h := sm.newLocal(state.LocalID|SessionID(rand.Int64N(1<<56)), cfg, randomPassword(), ids)
	sm.fsm.locked(func() {
		for sm.fsm.handles[h.id] != nil || sm.fsm.st.Session(h.id) != nil {
			h.id++
		}
		sm.fsm.handles[h.id] = h
	})
	return sm.startLocal("local session", h)
}

func (sm *sessionManager) newLocal(
	id SessionID, cfg SessionConfig, password string, ids []state.Identity,
) *hostedSession {
	cfg.External = true
	h := newHosted(sm, id, 0, cfg, time.Now())
	h.created, h.password = sm.fsm.time().UnixMilli(), password
	h.ids.Store(&ids)
	h.scope.Store(scopeMember)
	return h
}

func (sm *sessionManager) startLocal(op string, h *hostedSession) (*hostedSession, error) {
	if err := sm.running(op); err != nil { // it stopped meanwhile
		sm.dropHandle(h)
		return nil, err
	}
	h.startTimer()
	sm.heartbeater.add(h)
	if hook := sm.cfg.Hooks.SessionOpened; hook != nil {
		hook(h.info())
	}
	sm.log.Debug("local session opened", "session", h.id, "name", h.name)
	return h, nil
}

// attachLocal is Attach for a local session of this member; here is false where
// there is none of that id.
func (sm *sessionManager) attachLocal(
	id SessionID, password string, cfg SessionConfig, ids []state.Identity,
) (h *hostedSession, here bool, err error) {
	for {
		var old *hostedSession
		sm.fsm.reading(func() { old = sm.fsm.handles[id] })
		if old == nil {
			return nil, false, nil
		}
		var again bool
		if h, here, again, err = sm.replaceLocal(old, password, cfg, ids); !again {
			return h, here, err
		}
	}
}

// attachOffline implements Member.AttachLocal.
func (sm *sessionManager) attachOffline(
	id SessionID, password []byte, cfg SessionConfig,
) (h *hostedSession, err error) {
	defer func() { sm.auditAttach(id, cfg.Auth, h, err) }()
	if err := sm.running("attach"); err != nil {
		return nil, err
	}
	cfg, ids, err := sm.negotiate("attach", cfg)
	if err != nil {
		return nil, err
	}
	h, here, err := sm.attachLocal(id, string(password), cfg, ids)
	if here {
		return h, err
	}
	known := id&state.LocalID == 0
	sm.fsm.reading(func() { known = known || sm.fsm.handles[id] != nil || sm.fsm.st.Session(id) != nil })
	if known {
		return nil, &Error{Op: "attach", Code: ErrUnavailable}
	}
	return nil, &Error{Op: "attach", Code: ErrSessionExpired}
}

func (sm *sessionManager) replaceLocal(
	old *hostedSession, password string, cfg SessionConfig, ids []state.Identity,
) (h *hostedSession, here, again bool, err error) {
	defer old.lockOrder()()
	switch {
	case old.scope.Load() != scopeMember:
		return nil, false, false, nil
	case password != old.password:
		return nil, true, false, wrongPassword()
	case time.Until(old.expiresAt()) <= 0:
		sm.endLocal(old)
		return nil, true, false, &Error{Op: "attach", Code: ErrSessionExpired}
	}
	h = sm.newLocal(old.id, cfg, password, ids)
	sm.fsm.locked(func() {
		if again = sm.fsm.handles[old.id] != old; !again {
			sm.fsm.dropLocked(old, StateClosed, ErrSessionMoved)
			sm.fsm.handles[h.id] = h
		}
	})
	if again { // it was attached, or has ended, while this one waited
		return nil, false, true, nil
	}
	h, err = sm.startLocal("attach", h)
	return h, true, false, err
}

// detachLocal ends the handle of a local session, but keeps the session until
// its timeout so that its client can attach it again. It reports whether the
// session is local. The caller has called lockOrder.
func (h *hostedSession) detachLocal() bool {
	if h.scope.Load() != scopeMember {
		return false
	}
	h.sm.watches.endSession(h, StateClosed)
	h.finish(StateClosed, ErrClosed)
	return true
}

// closeLocal closes a local session; it reports whether it was one. One that
// was attached anew is another handle's.
func (h *hostedSession) closeLocal() (local bool, err error) {
	defer h.lockOrder()()
	if h.scope.Load() != scopeMember {
		return false, nil
	}
	h.closing.Store(true)
	ended := h.sm.endLocal(h)
	h.sm.fsm.reading(func() {
		if h.sm.fsm.handles[h.id] != nil {
			err = &Error{Op: "close session", Code: ErrSessionMoved}
		}
	})
	if ended || err != nil {
		h.auditClose(state.Outcome{}, err)
	}
	return true, err
}

// expiresAt is when a local session expires unless its listener calls Touch.
func (h *hostedSession) expiresAt() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.touched.Add(h.timeout)
}

// expireLocal ends the local sessions that were not touched within their
// timeout, and returns when the next one may expire; zero if there is none.
func (sm *sessionManager) expireLocal(sessions []*hostedSession) (next time.Time) {
	for _, h := range sessions {
		if h.scope.Load() != scopeMember {
			continue
		}
		at := h.expiresAt()
		if time.Until(at) > 0 {
			if next.IsZero() || at.Before(next) {
				next = at
			}
			continue
		}
		func() {
			defer h.lockOrder()()
			if h.scope.Load() == scopeMember && time.Until(h.expiresAt()) <= 0 {
				sm.endLocal(h)
			}
		}()
	}
	return next
}

// endLocal ends a local session that was closed or has expired, and reports
// whether it was still alive. The caller has called lockOrder.
func (sm *sessionManager) endLocal(h *hostedSession) (ended bool) {
	sm.fsm.locked(func() {
		if ended = sm.fsm.handles[h.id] == h; ended {
			sm.fsm.endLocked(h, nil)
		}
	})
	return ended
}

// addLocal is AddAuth for a local session; it reports whether it was one.
func (h *hostedSession) addLocal(ids []state.Identity) (bool, error) {
	defer h.lockOrder()()
	if h.scope.Load() != scopeMember {
		return false, nil
	}
	err := checkIdentities("auth", state.Joined(h.identities(), ids))
	if err == nil {
		h.addIdentities(ids)
	}
	return true, err
}

// finishUpgrade is called when an upgrade was applied, with its code; the
// session may be over again by now.
func (sm *sessionManager) finishUpgrade(h *hostedSession, code Code, sent time.Time) {
	sm.fsm.locked(func() {
		h.scope.Store(scopeEnsemble)
		if sm.fsm.handles[h.id] != h {
			return // it was detached, and may have been attached meanwhile
		}
		rec := sm.fsm.st.Session(h.id)
		if code != 0 {
			rec = nil
		}
		sm.fsm.endLocked(h, rec) // unless it is there
	})
	h.renew(sent) // heartbeats that came too early were refused; the leader counts from later than this
	sm.heartbeater.renewAll()
	sm.log.Debug("local session upgraded", "session", h.id, "name", h.name)
}

// openReadOnly implements Member.ReadOnlySession.
func (sm *sessionManager) openReadOnly(cfg SessionConfig) (*hostedSession, error) {
	if err := sm.running("read-only session"); err != nil {
		return nil, err
	}
	cfg, ids, err := sm.negotiate("read-only session", cfg)
	if err != nil {
		return nil, err
	}
	h := newHosted(sm, state.LocalID|SessionID(rand.Int64N(1<<56)), 0, cfg, time.Now())
	h.readOnly, h.password = true, randomPassword()
	h.ids.Store(&ids)
	sm.fsm.locked(func() {
		for sm.fsm.handles[h.id] != nil {
			h.id++
		}
		sm.fsm.handles[h.id] = h
	})
	if err := sm.running("read-only session"); err != nil { // it stopped meanwhile
		sm.dropHandle(h)
		return nil, err
	}
	return h, nil
}

// heartbeater renews the leases of this member's sessions, with one heartbeat
// for all of them, three times in the shortest timeout. A new session gets a
// heartbeat at once, which leaves out the others.
type heartbeater struct {
	ensemble    *ensemble.Ensemble
	clock       *hostclock.Clock
	log         *slog.Logger
	interval    time.Duration // between heartbeats, unless a session needs them more often
	list        func() []*hostedSession
	expireLocal func([]*hostedSession) (next time.Time)
	clockSet    logging.Limit // of the warning

	wake        chan struct{} // capacity 1: the fields below have changed
	clockJumped atomic.Bool   // a session has seen the wall clock jump since the last heartbeat

	mu     sync.Mutex       // guards the fields below
	opened []*hostedSession // since the last heartbeat
	all    bool             // the leader or a clock has changed: all sessions are due now
}

// add makes a new session due.
func (hb *heartbeater) add(h *hostedSession) {
	hb.mu.Lock()
	hb.opened = append(hb.opened, h)
	hb.mu.Unlock()
	wait.Signal(hb.wake)
}

// renewAll makes all sessions due.
func (hb *heartbeater) renewAll() {
	hb.mu.Lock()
	hb.all = true
	hb.mu.Unlock()
	wait.Signal(hb.wake)
}

func (hb *heartbeater) takeDue() (opened []*hostedSession, all bool) {
	hb.mu.Lock()
	defer hb.mu.Unlock()
	opened, all = hb.opened, hb.all
	hb.opened, hb.all = nil, false
	return opened, all
}

// run sends heartbeats until the member stops.
func (hb *heartbeater) run() {
	renewed := map[SessionID]time.Time{} // external sessions: the touch that the last heartbeat carried
	clockJumped := false                 // until the leader has confirmed all sessions after a jump
	failures := 0
	var next time.Time // when all sessions are due
	for {
		sessions, all := hb.takeDue()
		if all = all || time.Until(next) <= 0; all {
			sessions = hb.list()
			now := hb.clock.Now() // read first, so that each session notices a jump now or in the next round
			for _, h := range sessions {
				h.checkState()
			}
			hb.clock.Mark(now)
			if hb.clockJumped.Swap(false) {
				clockJumped = true
				if quiet, ok := hb.clockSet.Allow(); ok {
					hb.log.Warn("the wall clock was set ahead, or this machine was paused: "+
						"asking the leader whether sessions are alive", "more", quiet)
				}
			}
			if clockJumped {
				clear(renewed)
			}
		}
		if hb.ensemble.Leases.Withheld() != nil {
			for _, h := range sessions {
				h.withdrawLease()
			}
		}
		nextExpiry := hb.expireLocal(sessions)
		interval, ids, due := hb.selectDue(sessions, renewed)
		if all && len(renewed) > len(sessions) {
			maps.DeleteFunc(renewed, func(id SessionID, _ time.Time) bool {
				_, found := slices.BinarySearchFunc(sessions, id, func(h *hostedSession, id SessionID) int {
					return cmp.Compare(h.id, id)
				})
				return !found
			})
		}
		sent := time.Now()
		again := sent.Add(interval)
		if len(due) > 0 {
			refused, err := hb.ensemble.Leases.Heartbeat(ids, interval)
			if err == nil {
				failures, clockJumped = 0, clockJumped && !all
				for _, h := range due {
					_, named := slices.BinarySearch(ids, h.id)
					_, rejected := slices.BinarySearch(refused, h.id)
					// A session that was upgraded meanwhile is the leader's to renew.
					if named && !rejected || !named && h.scope.Load() == scopeMember {
						h.renew(sent)
					}
				}
			} else {
				for _, h := range due {
					delete(renewed, h.id)
				}
				again = time.Now().Add(min(wait.Backoff(failures), interval))
				failures++
			}
		}
		if all || again.Before(next) {
			next = again
		}
		if !nextExpiry.IsZero() && nextExpiry.Before(next) {
			next = nextExpiry
		}
		t := time.NewTimer(max(time.Until(next), 0))
		select {
		case <-t.C:
		case <-hb.wake:
			t.Stop()
		case <-hb.ensemble.Life.Context().Done():
			t.Stop()
			return
		}
	}
}

// selectDue sorts the sessions by id and returns those that need a heartbeat
// now, with the shortest interval that any session needs. ids leaves out local
// sessions: this member expires them, so the leader only has to confirm the
// member.
func (hb *heartbeater) selectDue(
	all []*hostedSession, renewed map[SessionID]time.Time,
) (interval time.Duration, ids []SessionID, due []*hostedSession) {
	interval = hb.interval
	slices.SortFunc(all, func(a, b *hostedSession) int { return cmp.Compare(a.id, b.id) })
	for _, h := range all {
		if h.readOnly {
			continue
		}
		interval = min(interval, h.renewInterval())
		if h.closing.Load() {
			continue
		}
		if h.external {
			h.mu.Lock()
			touched := h.touched
			h.mu.Unlock()
			if touched.Equal(renewed[h.id]) {
				continue
			}
			renewed[h.id] = touched
		}
		if h.scope.Load() != scopeMember {
			ids = append(ids, h.id)
		}
		due = append(due, h)
	}
	return interval, ids, due
}

// renewInterval returns how often the session needs a heartbeat: three times in
// its timeout. An idle client pings as often, and its ping then waits for the
// next heartbeat. Where the margin is a large part of a short timeout, both
// delays together would outlast the lease, so an External session gets more.
func (h *hostedSession) renewInterval() time.Duration {
	third := h.timeout / 3
	if h.external {
		return max(min(third, (2*third-h.margin)*3/4), third/4)
	}
	return third
}
