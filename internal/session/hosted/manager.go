// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/bridge/quota"
	"github.com/zk/zk/internal/bridge/shutdown"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/hostclock"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/audit"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/zkerr"
)

// Config is the part of zk.Config that sessions need, with its defaults filled
// in.
type Config struct {
	ID                                     string
	SessionTimeout, MinTimeout, MaxTimeout time.Duration
	Heartbeat                              time.Duration
	Limits                                 session.Limits // Ephemerals and Watches are only defaults
	SuperDigest                            string
	ZooKeeperLimits, EnforceQuota          bool
	Now                                    func() time.Time

	// Margin returns how long before a session's timeout its lease ends.
	Margin func(timeout time.Duration) time.Duration

	// Opened and Ended are called when a session is opened and when it ends.
	// They may be nil, and must return immediately.
	Opened, Ended func(session.Info)
}

// Parts holds the components of a member that its sessions use.
type Parts struct {
	Ensemble *ensemble.Ensemble
	Replica  *Replica
	Watches  *watch.Table
	Feed     *feed.Ring // nil if the member keeps no change feed
	Log      *slog.Logger
	Audit    *audit.Log
}

// Manager opens, attaches and ends the sessions that a member hosts. It is safe
// for concurrent use.
type Manager struct {
	Parts

	cfg         Config
	clock       hostclock.Clock
	heartbeater heartbeater
	leaseParent context.Context // parent of the leases' contexts; has the values of package bridge
	leaving     atomic.Bool     // Shutdown or Leave is under way, so no session may be opened

	suspended, tooShort, tooLong logging.Limit // rate limits for warnings
}

// NewManager returns a Manager without sessions. Call RunHeartbeats once the
// ensemble has started.
func NewManager(cfg Config, parts Parts) *Manager {
	m := &Manager{Parts: parts, cfg: cfg}
	m.clock.Start(cfg.Now)
	m.leaseParent = shutdown.NewContext(quota.NewContext(context.Background(), m.enforcesQuota), parts.Ensemble.Needs)
	m.heartbeater = heartbeater{
		ensemble: parts.Ensemble, replica: parts.Replica, clock: &m.clock, log: parts.Log,
		interval: cfg.SessionTimeout / 3, wake: make(chan struct{}, 1),
	}
	return m
}

// RunHeartbeats renews the sessions' leases until the member stops.
func (m *Manager) RunHeartbeats() { m.heartbeater.run() }

// RenewAll sends a heartbeat for all sessions now, because the leader may have
// changed.
func (m *Manager) RenewAll() { m.heartbeater.renewAll() }

// DefaultLimits returns the limits that apply to a session that sets none of
// its own.
func (m *Manager) DefaultLimits() session.Limits { return m.cfg.Limits }

// CheckOpen returns an error if no session may be opened, because the member
// has stopped or is shutting down.
func (m *Manager) CheckOpen(op string) error {
	if err := m.Ensemble.Life.Running(op); err != nil || !m.leaving.Load() {
		return err
	}
	return &zkerr.Error{Op: op, Code: state.ErrClosed}
}

// SetLeaving(true) blocks new sessions, and SetLeaving(false) allows them
// again. New sessions are blocked during a graceful shutdown, so that a recipe
// that keeps a znode alive cannot open a new session to recreate the znode.
func (m *Manager) SetLeaving(now bool) {
	m.leaving.Store(now)
	m.Ensemble.Stopper.SetStopping(now)
}

// Open implements zk.Member.NewSession.
func (m *Manager) Open(ctx context.Context, cfg session.Config) (*Session, error) {
	const op = "new session"
	if ctx == nil {
		return nil, zkerr.NilContext(op)
	}
	if err := m.CheckOpen(op); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate(op, cfg)
	if err != nil {
		return nil, err
	}
	if err := m.AdmitClient(ctx, op, cfg); err != nil {
		return nil, err
	}
	password := randomPassword()
	q := state.Request{
		Kind: state.ReqOpen, Timeout: cfg.Timeout.Milliseconds(), Password: password, Name: cfg.Name, IDs: ids,
		Limit: int64(cfg.MaxEphemerals), Holder: holderOf(cfg),
	}
	for {
		out, sent, err := m.Ensemble.Leases.Begin(ctx, op, &q)
		if err != nil {
			return nil, err
		}
		// A session that has ended long before its timeout was ended by a
		// restore that came right after the request. Open another, because a
		// recipe gives up if it gets no session.
		s, err := m.host(op, credentials{out.ID, password, ids}, out.Zxid, cfg, sent)
		if !zkerr.Is(err, state.ErrSessionExpired) || time.Since(sent) > cfg.Timeout/3 {
			return s, err
		}
	}
}

// AdmitClient rejects an external client's session with ErrUnavailable while
// this member is too far behind or its disk hangs, so that the client
// immediately tries the next member. It returns nil for the host program's own
// sessions.
func (m *Manager) AdmitClient(ctx context.Context, op string, cfg session.Config) error {
	if leases := m.Ensemble.Leases; cfg.External && (leases.Lag(ctx) >= ensemble.MaxLag || leases.Hung()) {
		return &zkerr.Error{Op: op, Code: state.ErrUnavailable, Err: ensemble.ErrBehind}
	}
	return nil
}

func holderOf(cfg session.Config) state.Holder {
	if cfg.External {
		return state.HolderClient
	}
	return state.HolderMember
}

// negotiate validates a session's Config, fills in the defaults, and clamps the
// timeout to this member's bounds (SS-4). It also returns the session's
// identities.
func (m *Manager) negotiate(op string, cfg session.Config) (session.Config, []state.Identity, error) {
	if err := cfg.Check(op); err != nil {
		return cfg, nil, err
	}
	ids, err := m.identities(cfg.Auth)
	if err != nil && op != "attach" { // Attach writes its own audit record
		m.Audit.Admin(cfg.Caller, op, err, slog.String("auth", joinSchemes(cfg.Auth)))
	}
	cfg.MaxEphemerals = cmp.Or(cfg.MaxEphemerals, m.cfg.Limits.Ephemerals)
	cfg.MaxWatches = cmp.Or(cfg.MaxWatches, m.cfg.Limits.Watches)
	requested := cmp.Or(cfg.Timeout, m.cfg.SessionTimeout)
	cfg.Timeout = min(max(requested, m.cfg.MinTimeout), m.cfg.MaxTimeout)
	if cfg.Timeout != requested && !cfg.External { // a listener reports the timeout to its client
		about := &m.tooShort
		if requested > cfg.Timeout {
			about = &m.tooLong
		}
		if quiet, ok := about.Allow(); ok {
			m.Log.Warn("session timeout brought within Config.MinTimeout and MaxTimeout",
				"session", cfg.Name, "asked", requested, "given", cfg.Timeout, "more", quiet)
		}
	}
	cfg.Timeout = cfg.Timeout.Truncate(time.Millisecond)
	if err == nil {
		err = checkIdentities(op, ids, state.Usual)
	}
	return cfg, ids, err
}

// host starts hosting a session that has just been opened or attached in the
// replicated state. sent is when that request was sent, and the session's first
// lease is measured from then.
func (m *Manager) host(
	op string, who credentials, attachZxid state.Zxid, cfg session.Config, sent time.Time,
) (*Session, error) {
	s := m.newSession(who, attachZxid, cfg, sent)
	var why state.Code
	m.Replica.Update(func(l Locked) {
		// Check that we still own the session, because another attach may have
		// been applied right after ours.
		rec := l.State().Session(who.id)
		why = s.endedBy(rec)
		if why == 0 {
			s.created = rec.Created
			l.add(s)
		} else {
			s.releaseOwnLease(l.State())
		}
	})
	if why != 0 {
		return nil, &zkerr.Error{Op: op, Code: why}
	}
	if m.Ensemble.Life.Running(op) != nil { // the member was closing while the session was opened
		s.end(state.ErrClosed)
	}
	m.start(s, "session opened")
	return s, nil
}

// start begins renewing a live session's lease, calls the Opened hook and logs
// message.
func (m *Manager) start(s *Session, message string) {
	s.StartTimer()
	m.heartbeater.add(s)
	if m.cfg.Opened != nil {
		m.cfg.Opened(s.info())
	}
	m.Log.Debug(message, "session", s.ID, "name", s.name)
}

// Attach implements zk.Member.Attach.
func (m *Manager) Attach(
	ctx context.Context, id state.SessionID, password []byte, cfg session.Config,
) (s *Session, err error) {
	const op = "attach"
	defer func() { m.auditAttach(id, cfg, s, err) }()
	if ctx == nil {
		return nil, zkerr.NilContext(op)
	}
	if err := m.Ensemble.Life.Running(op); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate(op, cfg)
	if err != nil {
		return nil, err
	}
	if err := m.AdmitClient(ctx, op, cfg); err != nil {
		return nil, err
	}
	// The password goes into a log entry, so truncate it to keep a wrong
	// password from making that entry large. A real password has 16 bytes, so a
	// longer one is still wrong after it is truncated to 32 bytes.
	who := credentials{id, string(password[:min(len(password), 32)]), ids}
	if s, here, err := m.attachLocal(who, cfg); here {
		return s, err
	}
	rec := m.Replica.record(id)
	if rec == nil { // this member may lag behind the member that opened the session
		if err := m.Await(ctx, Current, op, ""); err != nil {
			return nil, err
		}
		rec = m.Replica.record(id)
	}
	// An attach must not shorten the session's timeout, so use the existing
	// timeout if it is longer than the requested one. The choice is made here,
	// before the request is built, so that every leader honours it. That
	// includes a leader that is elected later.
	if rec != nil {
		cfg.Timeout = max(cfg.Timeout, time.Duration(rec.Timeout)*time.Millisecond)
	}
	for {
		q := state.Request{
			Kind: state.ReqAttach, Session: id, Timeout: cfg.Timeout.Milliseconds(), Password: who.password, IDs: ids,
			Holder: holderOf(cfg),
		}
		out, sent, err := m.Ensemble.Leases.Begin(ctx, op, &q)
		switch {
		case out.Code == state.ErrAuthFailed:
			return nil, wrongPassword()
		case err != nil:
			return nil, err
		case out.Shortened == 0:
			return m.host(op, who, out.Zxid, cfg, sent)
		}
		// A concurrent Attach had just lengthened the timeout, and our request
		// has shortened it again. Attach once more to restore the longer
		// timeout.
		cfg.Timeout = max(cfg.Timeout, time.Duration(out.Shortened)*time.Millisecond)
	}
}

// auditAttach writes the audit record for an attach. The record lists the
// identities that the session has from now on or, if the attach failed, the
// identities that the caller presented.
func (m *Manager) auditAttach(id state.SessionID, cfg session.Config, s *Session, err error) {
	if m.Audit == nil {
		return
	}
	var out state.Outcome
	if err == nil {
		out.Zxid = s.attachZxid
	}
	ids, _ := m.identities(cfg.Auth)
	m.Audit.Call(audit.Caller{Session: id, Identities: ids, Name: cfg.Caller}, "attach", out, err)
}

// Killed reports whether a session was killed and has not expired yet.
func (m *Manager) Killed(id state.SessionID) bool {
	rec := m.Replica.record(id)
	return rec != nil && rec.Killed
}

// CloseOrphans closes this member's orphaned sessions that have the given name.
// A session is orphaned if the replicated state says that this member hosts it,
// but the running process does not have it. After a restart, closing these
// sessions releases the previous process's locks immediately instead of after a
// session timeout. The sessions of external clients never count as orphaned.
//
// Closing them is safe, because no other process can still be using an orphaned
// session. Only one process at a time can use a data directory, and the
// ensemble rejects requests from an earlier run of the member (D18).
func (m *Manager) CloseOrphans(ctx context.Context, name string) {
	for _, rec := range m.Replica.orphans(m.cfg.ID, name) {
		c := closeCall(rec.ID, rec.AttachZxid)
		// If the close fails, the session ends at its timeout.
		if out, err := m.Ensemble.Writes.Submit(ctx, "session", "", c, nil); err == nil {
			m.Audit.Ephemerals(rec.ID, c.Gone, out)
		}
	}
}

// CloseAll closes the host program's own sessions. It only detaches external
// sessions, so that their clients can attach them to another member. It waits
// for each close for at most that session's timeout, after which the ensemble
// expires the session anyway.
func (m *Manager) CloseAll(ctx context.Context) {
	var closing sync.WaitGroup
	for _, s := range m.Replica.liveSessions() {
		if s.external {
			s.Detach()
			continue
		}
		closing.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, s.Timeout)
			defer cancel()
			s.Close(ctx)
		})
	}
	closing.Wait()
}

// EndAll ends all sessions locally, because the member is stopping. It does not
// tell the ensemble, where the sessions remain until they expire.
func (m *Manager) EndAll() {
	for _, s := range m.Replica.liveSessions() {
		s.end(state.ErrClosed)
	}
}

// drop stops hosting a session without closing it. The ensemble will expire it.
func (m *Manager) drop(s *Session) {
	m.Replica.Update(func(l Locked) {
		if l.hosts(s) {
			l.drop(s, state.ErrClosed)
		}
	})
}

// CheckZxid implements zk.Member.CheckZxid.
func (m *Manager) CheckZxid(ctx context.Context, op string, z state.Zxid) (err error) {
	if z > m.Replica.Applied() {
		err = m.Await(ctx, Current, op, "")
	}
	switch reached := z <= m.Replica.Applied(); {
	case !reached && err != nil:
		return err
	case !reached || m.Replica.Skipped(z):
		return &zkerr.Error{Op: op, Code: state.ErrOtherHistory, Err: state.NotOurs(z)}
	}
	return nil
}
