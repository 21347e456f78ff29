// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hostaddr"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
)

// Member makes this process a member of an ensemble. It is safe for concurrent
// use. Several members may live in one process, and share nothing.
type Member struct {
	_          noCopy
	cfg        Config
	log        *slog.Logger
	stats      counters
	store      *ensemble.Store
	ensemble   *ensemble.Ensemble
	fsm        *fsm
	watches    *watchTable
	sessions   *sessionManager
	audit      *auditLog
	clientAddr atomic.Pointer[string] // the last argument of SetClientAddr

	hung chan struct{} // closed when the store holds up the end
	done chan struct{} // closed when everything has ended
}

// Open starts a member, with the state that it finds in Dir. It does not wait
// for a quorum: Ready does that. ctx bounds only Open itself. Errors:
// ErrBadArguments, ErrLocked if the directory is in use, or a copy of it,
// ErrDataInconsistency if its files are damaged, ErrUnimplemented if a newer
// release has written them, and what the disk or the network reports.
//
// If Dir has the state of a member, Peers and Join only help to find the
// others. Otherwise the new member joins through Join, or bootstraps an
// ensemble with Peers, or is an ensemble of one. So you can always use the same
// Config.
func Open(ctx context.Context, cfg Config) (*Member, error) {
	if ctx == nil {
		return nil, badContext("open")
	}
	if ctx.Err() != nil {
		return nil, ctxError("open", "", ctx)
	}
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	m := &Member{cfg: cfg, log: logging.Quiet(cfg.Logger), hung: make(chan struct{}), done: make(chan struct{})}
	m.ensemble = ensemble.New(&m.stats.Counters)
	if err := m.open(ctx); err != nil {
		m.abortOpen()
		return nil, err
	}
	if cfg.SuperDigest != "" && !state.IsDigestID(cfg.SuperDigest) { // it may be a password: not shown
		m.log.Warn("no super user: SuperDigest must be user:base64hash, as DigestID and zkctl digest return it")
	}
	return m, nil
}

func (m *Member) open(ctx context.Context) (err error) {
	e, began := m.ensemble, time.Now()
	if m.store, err = openStore(storeConfig{
		ID: m.cfg.ID, Dir: m.cfg.Dir, Storage: m.cfg.Storage, Discovers: m.cfg.Discover != nil, Logger: m.log,
		Fail: e.StoreFailed, Wrote: e.Wrote, Read: e.ScanEntry,
	}); err != nil {
		return err
	}
	m.stats.Loading.Add(int64(time.Since(began)))
	m.cfg.ID = m.store.ID
	m.log = m.log.With("zk", m.cfg.ID)
	report := &reporter{log: m.log, hooks: &m.cfg.Hooks, leading: func() bool { return e.Roles.Leading() }}
	m.audit = &auditLog{log: m.cfg.Audit, spawn: e.Life.Spawn}
	m.watches = newWatchTable()
	m.watches.overflowed, m.watches.spawn = report.warnOverflow, e.Life.Spawn
	m.fsm = newFSM(m.watches)
	if m.cfg.FeedBytes > 0 {
		m.fsm.feed = feed.NewRing(m.cfg.FeedBytes)
	}
	m.sessions = newSessionManager(&m.cfg, m.log, m.audit, &m.stats, e, m.fsm)
	m.fsm.events = fsmEvents{
		expired: m.sessions.reportEnded, slow: report.warnSlowApply, overSoft: report.warnSoftQuota,
		restored: e.Restored,
	}
	m.fsm.audits = m.cfg.Audit != nil
	if m.cfg.Transport == nil && m.cfg.Addr != "" {
		tr, err := m.cfg.listen()
		if err != nil {
			return &Error{Op: "open", Code: ErrBadArguments, Err: err}
		}
		m.cfg.Transport = tr // not before: a nil *transport.Transport is no nil Transport
	}
	if m.cfg.Transport != nil {
		m.cfg.warnIfExposed(m.log)
		if m.cfg.Advertise = advertised(&m.cfg, hostaddr.Find); m.cfg.Advertise != m.cfg.Transport.Addr() {
			m.log.Info("the advertised address differs from the listen address",
				"at", m.cfg.Advertise, "listens", m.cfg.Transport.Addr())
		}
	}
	return public(e.Start(ctx, m.ensembleConfig(), m.store, m.fsm, m.sessions.heartbeater.run))
}

// ensembleConfig returns the ensemble's part of the configuration, with its
// callbacks into this member.
func (m *Member) ensembleConfig() ensemble.Config {
	c := &m.cfg
	a := ensemble.Config{
		ID: c.ID, Dir: c.Dir, Advertise: c.Advertise, Join: c.Join, Resolve: c.Resolve,
		NonVoter: c.NonVoter, Standalone: c.Standalone, Voters: c.Voters, Zone: c.Zone,
		Heartbeat: c.Heartbeat, Election: c.Election, DisableCommitNotice: c.DisableCommitNotice,
		MaxQueuedWrites: c.MaxQueuedWrites, MaxQueuedBytes: c.MaxQueuedBytes,
		SnapshotBytes: c.SnapshotBytes, MaxDataBytes: c.MaxDataBytes,
		ReapInterval: c.ReapInterval, EnforceQuota: c.EnforceQuota, RefuseTTL: c.RefuseTTL,
		Now: c.Now, Margin: c.marginOf, Log: m.log,
	}
	if c.Transport != nil { // a nil Transport is no nil raftnet.Transport
		a.Transport = c.Transport
	}
	if c.Discover != nil {
		a.Discover, _ = c.Discover.Gathering() // its error was returned already
	}
	for _, p := range c.Peers {
		a.Peers = append(a.Peers, ensemble.Peer(p))
	}
	h := &c.Hooks
	a.Hooks = ensemble.Hooks{
		Stop: func() { go m.shutdown() }, Led: m.sessions.heartbeater.renewAll, Swept: m.audit.recordSweep,
	}
	if h.RoleChanged != nil {
		a.Hooks.RoleChanged = func(i ensemble.RoleInfo) { h.RoleChanged(publicRole(i)) }
	}
	if h.MembersChanged != nil {
		a.Hooks.MembersChanged = func(list []ensemble.Peer) {
			peers := make([]Peer, 0, len(list))
			for _, p := range list {
				peers = append(peers, Peer(p))
			}
			h.MembersChanged(peers)
		}
	}
	if h.SnapshotDone != nil {
		a.Hooks.SnapshotDone = func(i ensemble.SnapshotInfo) { h.SnapshotDone(SnapshotInfo(i)) }
	}
	if h.OpDone != nil {
		a.Hooks.OpDone = func(i ensemble.OpInfo) { h.OpDone(OpInfo(i)) }
	}
	return a
}

// ID returns the member's id.
func (m *Member) ID() string { return m.cfg.ID }

// Addr returns the address that other members are given, or "" without a network.
func (m *Member) Addr() string { return m.cfg.Advertise }

// ClusterID returns the ensemble's id, or "" until its first leader has fixed it.
func (m *Member) ClusterID() (id string) { return m.fsm.cluster() }

// Applied returns the zxid of the last request that this member has applied.
func (m *Member) Applied() (z Zxid) { return m.fsm.applied() }

// Digest returns the digest of the replicated state, and the zxid that it
// belongs to. It is equal on all members that have applied the same log.
// Changes that take no zxid, such as a new leader or configuration, change it
// too.
func (m *Member) Digest() (digest uint64, zxid Zxid) {
	m.fsm.mu.RLock()
	defer m.fsm.mu.RUnlock()
	return m.fsm.st.Digest(), m.fsm.st.Zxid
}

// Done is closed when the member has stopped, by Close or by itself.
func (m *Member) Done() <-chan struct{} { return m.done }

// Err returns why the member has stopped by itself, such as a disk error or its
// removal. It is nil while the member runs, and after Close.
func (m *Member) Err() error { return public(m.ensemble.Life.Failure()) }

// running returns the error of a call on a member that has stopped.
func (m *Member) running(op string) error { return public(m.ensemble.Life.Running(op)) }

// NewSession opens a separate session. This is a write: it returns once the
// ensemble knows the session. Most programs use the shared one, which Session
// returns. It waits while a restore outwaits the leases of earlier sessions, and
// while this member knows of a larger ensemble (see Health).
func (m *Member) NewSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	return m.wrap(m.sessions.open(ctx, cfg))
}

// Session returns the session that all parts of the program share. If there is
// none yet, or the last one has ended, it opens a new one. Do not close it.
func (m *Member) Session(ctx context.Context) (*Session, error) {
	return m.sessions.openShared(ctx, m.NewSession)
}

// Attach takes over a session that was opened anywhere in the ensemble. From
// then on it lives on this member, with these identities. Requests through its
// former handle fail with ErrSessionMoved, and a former handle on this member
// is closed. A local session can only be attached on its own member, and stays
// local.
//
// Attach can lengthen the timeout of a session that the ensemble knows, but
// does not shorten it, even if it exceeds this member's MaxTimeout: the former
// owner may be partitioned and still rely on its lease. Session.Timeout returns
// the result. For the same reason, if the former handle is not External, Close
// waits until its member has confirmed the move, or the session has expired.
//
// Errors: ErrSessionExpired for an unknown session, ErrAuthFailed for a wrong
// password, ErrSessionMoved if another Attach has already taken it over again.
func (m *Member) Attach(ctx context.Context, id SessionID, password []byte, cfg SessionConfig) (*Session, error) {
	return m.wrap(m.sessions.attach(ctx, id, password, cfg))
}

// LocalSession opens a session that only this member knows, for a listener's
// client that needs no ephemerals. Opening, renewing, expiring and closing it
// costs no log entry. It reads, watches and writes like every session. But
// creating an ephemeral fails with ErrEphemeralOnLocalSession, until
// Listener.Upgrade has made the session known to the ensemble.
//
// The session is External. If Listener.Touch was not called for its Timeout,
// this member ends it, at most a third of the shortest timeout later. Until
// then Attach returns it, but only on this member. It is suspended while no
// leader confirms its member, and ends with its member. Errors: ErrAuthFailed,
// ErrBadArguments, ErrTooLarge, ErrClosed.
func (m *Member) LocalSession(cfg SessionConfig) (*Session, error) {
	return m.wrap(m.sessions.openLocal(cfg))
}

// AttachLocal is Attach for a listener that serves reads without a quorum, when
// the ensemble cannot be asked. It returns a session that only this member
// knows. Errors: ErrSessionExpired for a local session that is not here,
// ErrUnavailable for a session that the ensemble may have, ErrAuthFailed,
// ErrBadArguments, ErrClosed.
func (m *Member) AttachLocal(id SessionID, password []byte, cfg SessionConfig) (s *Session, err error) {
	return m.wrap(m.sessions.attachOffline(id, password, cfg))
}

// ReadOnlySession opens a session that only this member knows, for the clients
// that a listener serves while there is no quorum. It has no log entry,
// heartbeat or ephemerals. Reads and watches show what this member has, however
// old that is. Writes, Sync and Linearizable fail with ErrNotReadOnly. It is
// never suspended. It lives until it or its member is closed, and cannot be
// attached elsewhere. Its Timeout is negotiated as in NewSession, and the
// listener has to enforce it. Errors: ErrAuthFailed, ErrBadArguments,
// ErrClosed.
//
// A member that has not caught up since it started does not know which of its
// log is committed. Until it has, reads fail with ErrUnavailable.
func (m *Member) ReadOnlySession(cfg SessionConfig) (*Session, error) {
	return m.wrap(m.sessions.openReadOnly(cfg))
}

// wrap turns what the session manager has opened into a Session of this member.
func (m *Member) wrap(h *hostedSession, err error) (*Session, error) {
	if err != nil {
		return nil, err
	}
	return &Session{handle: &h.handle, member: m}, nil
}

// Sessions lists all sessions of the ensemble, by id.
func (m *Member) Sessions(ctx context.Context) ([]SessionInfo, error) {
	if ctx == nil {
		return nil, badContext("sessions")
	}
	if err := m.running("sessions"); err != nil {
		return nil, err
	}
	if err := awaitReadable(ctx, m.ensemble, "sessions", ""); err != nil {
		return nil, err
	}
	var list []SessionInfo
	m.fsm.reading(func() { list = sessionsOf(m.fsm.st) })
	return list, nil
}

func sessionsOf(st *state.State) (list []SessionInfo) {
	st.EachSession(func(s *state.Session) bool {
		list = append(list, SessionInfo{
			ID: s.ID, Name: s.Name, Member: s.Member, Timeout: time.Duration(s.Timeout) * time.Millisecond,
			Created: time.UnixMilli(s.Created), Ephemerals: int(st.OwnedBy(s.ID)), Killed: s.Killed,
		})
		return true
	})
	return list
}

// KillSession ends a session from outside. Its heartbeats are no longer
// acknowledged, so its owner is suspended, and the session expires a full
// timeout later. So the holder of a lock notices before another session gets
// it. Error: ErrUnknownSession.
func (m *Member) KillSession(ctx context.Context, id SessionID) error {
	err := m.checkAdminCall(ctx, "kill session", true, "")
	if err == nil {
		var out state.Outcome
		out, err = request(ctx, m.ensemble, "kill session", &state.Request{Kind: state.ReqKill, Session: id})
		if out.Code != 0 {
			err = &Error{Op: "kill session", Code: ErrUnknownSession}
		}
	}
	m.audit.recordAdmin("kill session", err, slog.String("session", id.String()))
	return err
}

// Compact takes a snapshot now, and drops the log before it.
func (m *Member) Compact(ctx context.Context) error {
	if ctx == nil {
		return badContext("compact")
	}
	if err := m.running("compact"); err != nil {
		return err
	}
	result := make(chan error, 1)
	if !m.ensemble.Life.Spawn(func() { result <- m.ensemble.Snapshots.Take() }) {
		return m.running("compact")
	}
	select {
	case err := <-result:
		if err != nil {
			return &Error{Op: "compact", Code: ErrSystem, Err: err}
		}
		return nil
	case <-ctx.Done():
		return ctxError("compact", "", ctx)
	}
}

// AddMember adds a member that runs with Config.Join at p.Addr. It is an
// observer at first. If p.Voter is set, it becomes a voter once it is up to
// date. AddMember is idempotent, and works on any member. It refuses a voter
// that cannot be reached, because that would cost quorum. A member that was
// removed needs an empty directory to come back, until 1,024 others have left
// after it. Errors: ErrNotMember, ErrReconfigInProgress, ErrNoQuorumForConfig,
// ErrWiped, ErrClusterMismatch if it has a log of its own, ErrTooLarge if the
// list of members is full, ErrUnavailable.
func (m *Member) AddMember(ctx context.Context, p Peer) error {
	valid := p.ID != "" && len(p.ID) <= maxIDBytes && p.Addr != ""
	err := m.checkAdminCall(ctx, "add member", valid, "a member needs an ID of at most 128 bytes and an Addr")
	if err == nil {
		err = public(m.ensemble.Membership.Add(ctx, "add member", ensemble.Peer(p)))
	}
	m.audit.recordAdmin("add member", err, slog.String("member", p.ID))
	return err
}

// ExpectMember is AddMember for an observer that does not run yet. It takes
// part as soon as it comes. It costs no quorum, but the leader cannot check
// p.Addr. Errors: those of AddMember, and ErrUnimplemented from a leader of an
// earlier release.
func (m *Member) ExpectMember(ctx context.Context, p Peer) error {
	valid := p.ID != "" && len(p.ID) <= maxIDBytes && p.Addr != "" && !p.Voter
	err := m.checkAdminCall(ctx, "expect member", valid,
		"an observer needs an ID of at most 128 bytes and an Addr, and cannot vote")
	if err == nil {
		err = public(m.ensemble.Membership.Expect(ctx, "expect member", ensemble.Peer(p)))
	}
	m.audit.recordAdmin("expect member", err, slog.String("member", p.ID))
	return err
}

// RemoveMember removes a member. A leader transfers leadership first. The
// removed member learns of it and stops with ErrNotMember. If you ask the
// member itself, it stops a second later, so that it can still answer. Removing
// a member that does not exist is fine.
func (m *Member) RemoveMember(ctx context.Context, id string) error {
	err := m.checkAdminCall(ctx, "remove member", id != "", "no id")
	if err == nil {
		err = public(m.ensemble.Membership.Remove(ctx, "remove member", id))
	}
	m.audit.recordAdmin("remove member", err, slog.String("member", id))
	return err
}

// TransferLeadership makes another voter the leader. If toID is "", it takes
// the one with the longest log. It waits until that one is up to date, while
// writes continue, and returns once this ensemble has another leader. Errors:
// ErrNoQuorumForConfig, ErrBadArguments, and ErrUnavailable, which says what it
// was waiting for.
func (m *Member) TransferLeadership(ctx context.Context, toID string) error {
	err := m.checkAdminCall(ctx, "transfer leadership", true, "")
	if err == nil {
		err = public(m.ensemble.Membership.Transfer(ctx, "transfer leadership", toID))
	}
	m.audit.recordAdmin("transfer leadership", err, slog.String("member", toID))
	return err
}

// SetClientAddr tells the ensemble where this member serves clients through the
// ZooKeeper port, as "host:port", or "" if it no longer does. Members shows the
// address, and so does the config znode, where clients look for other members.
// It stays until you change it. Errors: ErrBadArguments, ErrNotMember, and
// those of every write.
func (m *Member) SetClientAddr(ctx context.Context, addr string) error {
	err := m.checkAdminCall(ctx, "set client address", state.ValidClients(addr), "the address is not host:port")
	if err == nil {
		m.clientAddr.Store(&addr)
		_, err = request(ctx, m.ensemble, "set client address", &state.Request{Kind: state.ReqClients, Addr: addr})
	}
	m.audit.recordAdmin("set client address", err, slog.String("addr", addr))
	return err
}

// Leave removes this member from the ensemble and shuts it down. Its sessions
// end as in Shutdown. The last voter cannot leave.
func (m *Member) Leave(ctx context.Context) error {
	err := m.leaveEnsemble(ctx)
	m.audit.recordAdmin("leave", err, slog.String("member", m.cfg.ID))
	if err != nil {
		return err
	}
	return m.Close()
}

func (m *Member) leaveEnsemble(ctx context.Context) error {
	if err := m.checkAdminCall(ctx, "leave", true, ""); err != nil {
		return err
	}
	if m.ensemble.Membership.OnlyVoter() {
		return reject("leave", "", ErrNoQuorumForConfig, "the only voter cannot leave")
	}
	if m.ensemble.Roles.Leading() {
		if err := m.TransferLeadership(ctx, ""); err != nil {
			return err
		}
	}
	m.sessions.setLeaving(true)
	for _, h := range m.fsm.sessions() {
		if h.external {
			h.detach()
		} else {
			h.close(ctx)
		}
	}
	err := public(m.ensemble.Membership.Leave(ctx))
	if err != nil {
		m.sessions.setLeaving(false)
	}
	return err
}

func (m *Member) checkAdminCall(ctx context.Context, op string, ok bool, problem string) error {
	if ctx == nil {
		return badContext(op)
	}
	if !ok {
		return reject(op, "", ErrBadArguments, problem)
	}
	return m.running(op)
}

// closeBound is how long Close waits for a store call that hangs.
const closeBound = 5 * time.Second

// Close stops the member at once, as a crash would, but leaves nothing behind:
// pending calls return, watches end, goroutines and files are gone. It returns
// within 5 s. If a system call on the store hangs for longer, it returns
// ErrStalled, touches nothing afterwards, and the directory stays locked. It is
// idempotent. Its locks stay held until its sessions expire, or it restarts.
// For a graceful stop, call Shutdown instead.
func (m *Member) Close() error {
	go m.shutdown()
	select {
	case <-m.done:
		return nil
	case <-m.hung:
	}
	select {
	case <-m.done: // the store call has returned after all
		return nil
	default:
		return &Error{Op: "close", Code: ErrStalled}
	}
}

// Shutdown stops the member gracefully. It closes its sessions, so that their
// ephemerals are gone at once, and transfers leadership. It leaves External
// sessions open, because their clients attach them to another member. ctx bounds
// the handoff; the member always closes.
//
// With Config.Voters it also hands its vote to the members that stay, and waits
// up to 30 s for a leader to do that. Only the last three members with a Dir keep
// their votes. A member that has its state only in memory leaves the ensemble too.
// Errors: ErrNoQuorumForConfig if the vote could not be handed over, and those of
// Close.
func (m *Member) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return badContext("shutdown")
	}
	if m.running("shutdown") != nil {
		return m.Close()
	}
	m.sessions.setLeaving(true)
	led, stop := m.ensemble.Roles.WhileLeaderKnown(ctx)
	defer stop()
	var closing sync.WaitGroup
	for _, h := range m.fsm.sessions() {
		if h.external {
			h.detach()
			continue
		}
		closing.Go(func() {
			ctx, cancel := context.WithTimeout(led, h.timeout) // after that the ensemble closes it by itself
			defer cancel()
			h.close(ctx)
		})
	}
	closing.Wait()
	if m.ensemble.Roles.Leading() {
		m.TransferLeadership(led, "")
	}
	var err error
	if m.cfg.Voters > 0 {
		err = public(m.ensemble.Membership.Depart(ctx, m.cfg.Dir != "" || m.cfg.Storage.Log != nil))
	}
	return cmp.Or(m.Close(), err)
}

// shutdown ends everything, in the order in which one part needs the next.
func (m *Member) shutdown() {
	cause, first := m.ensemble.End()
	if !first {
		return
	}
	if cause == nil {
		cause = ErrClosed
	} else {
		cause = fmt.Errorf("%w: %w", ErrClosed, public(cause))
	}
	bound := time.Now().Add(closeBound)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.ensemble.Halt()
	}()
	t := time.NewTimer(closeBound)
	defer t.Stop()
	hung := false
	select {
	case <-ended:
	case <-t.C:
		hung = true
		close(m.hung)
	}
	m.sessions.endAll()
	m.ensemble.Writes.Abort(cause)
	if hung {
		m.log.Error("a storage call is stuck: the directory stays locked", "dir", m.cfg.Dir)
		<-ended
	}
	m.awaitLate(bound)
	if err := m.store.Close(); err != nil {
		m.log.Warn("closing the store", "err", err)
	}
	close(m.done)
}

// awaitLate waits for the functions of TxnLate, which have their outcomes by
// now. It gives up at bound, so that a function that blocks cannot make Close
// hang.
func (m *Member) awaitLate(bound time.Time) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.ensemble.Writes.AwaitLate()
	}()
	t := time.NewTimer(time.Until(bound))
	defer t.Stop()
	select {
	case <-ended:
	case <-t.C:
		m.log.Error("a TxnLate callback has not returned")
	}
}

// abortOpen undoes a failed open.
func (m *Member) abortOpen() {
	if !m.ensemble.Halt() && m.cfg.Transport != nil {
		m.cfg.Transport.Close()
	}
	if m.store != nil {
		m.store.Close()
	}
}
