// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hostaddr"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
)

// Member makes this process a member of an ensemble. It is safe for concurrent use. Several members may live in one process, and
// share nothing.
type Member struct {
	_          noCopy
	cfg        Config
	log        *slog.Logger
	stats      counters
	store      *ensemble.Store
	ensemble   *ensemble.Ensemble
	fsm        *fsm
	watches    *watchTable
	clock      hostclock.Clock
	keeper     keeper
	overQuota  logging.Limit // what was warned of
	overflowed logging.Limit
	suspended  logging.Limit
	set        logging.Limit // the clock
	tooShort   logging.Limit // session timeouts
	tooLong    logging.Limit
	clientAddr atomic.Pointer[string] // as SetClientAddr was told last

	hung chan struct{} // closed when the store holds up the end
	done chan struct{} // closed when everything has ended

	mu      sync.Mutex // guards the fields below
	leaving bool       // Shutdown or Leave takes its leave: no more sessions are opened
	shared  *Session
	opening chan struct{} // closed when the shared session has been opened, or not; nil when nobody does
}

// Open starts a member, with the state that it finds in Dir. It does not wait for a quorum: Ready does that. ctx limits only Open
// itself. Errors: ErrBadArguments, ErrLocked if the directory is in use, or a copy of it, ErrDataInconsistency if its files are damaged,
// ErrUnimplemented if a newer release has written them, and what the disk or the network reports.
//
// If Dir has the state of a member, Peers and Join only help to find the others. Otherwise the new member joins through Join, or
// founds an ensemble with Peers, or is an ensemble of one. So you can always use the same Config.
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
		m.abandon()
		return nil, err
	}
	if cfg.SuperDigest != "" && !state.IsDigestID(cfg.SuperDigest) { // it may be a password: not shown
		m.log.Warn("nobody is a super user: SuperDigest is no user:base64hash, which DigestID and zkctl digest make")
	}
	return m, nil
}

func (m *Member) open(ctx context.Context) (err error) {
	e, began := m.ensemble, time.Now()
	if m.store, err = openStore(storeConfig{
		ID: m.cfg.ID, Dir: m.cfg.Dir, Storage: m.cfg.Storage, Discovers: m.cfg.Discover != nil, Logger: m.log, Fail: e.StoreFailed, Wrote: e.Wrote, Read: e.Recall,
	}); err != nil {
		return err
	}
	m.stats.Loading.Add(int64(time.Since(began)))
	m.cfg.ID = m.store.ID
	m.log = m.log.With("zk", m.cfg.ID)
	m.clock.Start(m.cfg.Now)
	m.watches = newWatchTable()
	m.watches.overflowed, m.watches.beside = m.watchOverflow, e.Spawn
	m.fsm = newFSM(m.watches)
	m.fsm.events = fsmEvents{expired: m.sessionEnded, slow: m.slowApply, overSoft: m.overSoft, restored: e.Restored}
	m.fsm.audits = m.cfg.Audit != nil
	m.keeper.wake = make(chan struct{}, 1)
	if m.cfg.Transport == nil && m.cfg.Addr != "" {
		tr, err := m.listen()
		if err != nil {
			return &Error{Op: "open", Code: ErrBadArguments, Err: err}
		}
		m.cfg.Transport = tr // not before: a nil *transport.Transport is no nil Transport
	}
	if m.cfg.Transport != nil {
		m.warnIfExposed()
		if m.cfg.Advertise = advertised(&m.cfg, hostaddr.Find); m.cfg.Advertise != m.cfg.Transport.Addr() {
			m.log.Info("other members are told to reach this one elsewhere than it listens", "at", m.cfg.Advertise, "listens", m.cfg.Transport.Addr())
		}
	}
	return public(e.Start(ctx, m.agreement(), m.store, m.fsm, m.keep))
}

// agreement is what the ensemble needs of the configuration, and how it tells this member.
func (m *Member) agreement() ensemble.Config {
	c := &m.cfg
	a := ensemble.Config{
		ID: c.ID, Dir: c.Dir, Advertise: c.Advertise, Join: c.Join, NonVoter: c.NonVoter, Voters: c.Voters, Zone: c.Zone, Resolve: c.Resolve,
		Heartbeat: c.Heartbeat, Election: c.Election, MaxQueuedWrites: c.MaxQueuedWrites, MaxQueuedBytes: c.MaxQueuedBytes, SnapshotBytes: c.SnapshotBytes,
		ReapInterval: c.ReapInterval, EnforceQuota: c.EnforceQuota, RefuseTTL: c.RefuseTTL, DisableCommitNotice: c.DisableCommitNotice,
		Now: c.Now, Margin: c.marginOf, Log: m.log, MaxDataBytes: c.MaxDataBytes,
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
	a.Hooks = ensemble.Hooks{Stop: func() { go m.shutdown() }, Led: m.keeper.hurry, Swept: m.auditSwept}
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

// Digest returns the digest of the replicated state, and the zxid that it belongs to. It is equal on all members that have
// applied the same log. Changes that take no zxid, such as a new leader or configuration, change it too.
func (m *Member) Digest() (digest uint64, zxid Zxid) {
	m.fsm.mu.RLock()
	defer m.fsm.mu.RUnlock()
	return m.fsm.st.Digest(), m.fsm.st.Zxid
}

// Done is closed when the member has stopped, by Close or by itself.
func (m *Member) Done() <-chan struct{} { return m.done }

// Err returns why the member has stopped by itself, such as a disk error or its removal. It is nil while the member runs, and
// after Close.
func (m *Member) Err() error { return public(m.ensemble.Failure()) }

// running returns the error of a call on a member that has stopped.
func (m *Member) running(op string) error { return public(m.ensemble.Running(op)) }

// NewSession opens a session of its own. This is a write: it returns once the ensemble knows the session. Most programs use the
// shared one, which Session returns.
func (m *Member) NewSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	if ctx == nil {
		return nil, badContext("new session")
	}
	if err := m.opens("new session"); err != nil {
		return nil, err
	}
	cfg, ids, err := m.negotiate("new session", cfg)
	if err != nil {
		return nil, err
	}
	password := randomPassword()
	q := state.Request{Kind: state.ReqOpen, Timeout: cfg.Timeout.Milliseconds(), Password: password, Name: cfg.Name, IDs: ids, Limit: int64(cfg.MaxEphemerals)}
	sent := time.Now()
	out, err := m.request(ctx, "new session", &q)
	if err != nil {
		return nil, err
	}
	return m.adopt("new session", out.ID, out.Zxid, cfg, password, ids, sent)
}

// opens returns the error of a call that opens a session on a member that has stopped, or takes its leave.
func (m *Member) opens(op string) error {
	m.mu.Lock()
	leaving := m.leaving
	m.mu.Unlock()
	if err := m.running(op); err != nil || !leaving {
		return err
	}
	return &Error{Op: op, Code: ErrClosed}
}

// negotiate checks what is asked of a session and fills it in (SS-4).
func (m *Member) negotiate(op string, cfg SessionConfig) (SessionConfig, []state.Identity, error) {
	if len(cfg.Name) > state.MaxSessionName || cfg.MaxEphemerals < 0 || cfg.MaxWatches < 0 || cfg.Timeout < 0 {
		return cfg, nil, refuse(op, "", ErrBadArguments, "Name has more than 256 bytes, or Timeout, MaxEphemerals or MaxWatches is negative")
	}
	ids, err := m.identities(cfg.Auth)
	if err != nil && op != "attach" { // which has a record in any case
		m.auditMember(op, err, slog.String("auth", schemes(cfg.Auth)))
	}
	orDefault(&cfg.MaxEphemerals, m.cfg.MaxEphemerals)
	orDefault(&cfg.Timeout, m.cfg.SessionTimeout)
	asked := cfg.Timeout
	cfg.Timeout = min(max(asked, m.cfg.MinTimeout), m.cfg.MaxTimeout)
	if cfg.Timeout != asked && !cfg.External { // a listener tells its client
		about := &m.tooShort
		if asked > cfg.Timeout {
			about = &m.tooLong
		}
		if quiet, ok := about.Tell(); ok {
			m.log.Warn("session timeout brought within Config.MinTimeout and MaxTimeout", "session", cfg.Name, "asked", asked, "given", cfg.Timeout, "more", quiet)
		}
	}
	cfg.Timeout = cfg.Timeout.Truncate(time.Millisecond)
	if err == nil {
		err = fit(op, ids)
	}
	return cfg, ids, err
}

// randomPassword is what proves a session's owner when it is attached (SS-2).
func randomPassword() string {
	b := make([]byte, 16)
	rand.Read(b)
	return string(b)
}

// adopt makes the handle of a session that the state has.
func (m *Member) adopt(op string, id SessionID, mark Zxid, cfg SessionConfig, password string, ids []state.Identity, sent time.Time) (*Session, error) {
	if third := cfg.Timeout / 3; time.Since(sent) > third { // it waited for a leader: its lease, which counts from sent, may be over
		sent = m.ensemble.Vouched(id, third, sent)
	}
	l := newHandle(m, id, mark, cfg, sent)
	l.password = password
	l.ids.Store(&ids)
	m.fsm.mu.Lock()
	rec := m.fsm.st.Session(id)
	ok := rec != nil && rec.Mark == mark
	if ok {
		l.created = rec.Created
		m.fsm.handles[id] = l
	}
	m.fsm.mu.Unlock()
	if !ok {
		return nil, &Error{Op: op, Code: ErrSessionExpired}
	}
	l.start()
	if m.running("") != nil { // it was opened while the member was closing
		m.watches.endSession(l, StateClosed)
		l.finish(StateClosed, ErrClosed)
	}
	m.keeper.add(l)
	if hook := m.cfg.Hooks.SessionOpened; hook != nil {
		hook(l.info())
	}
	m.log.Debug("session opened", "session", id, "name", cfg.Name)
	return &Session{handle: l}, nil
}

// identities turns credentials into what ACLs are compared with.
func (m *Member) identities(auth []Auth) ([]state.Identity, error) {
	ids := make([]state.Identity, 0, len(auth))
	for _, a := range auth {
		switch a.Scheme {
		case state.SchemeDigest:
			id := DigestID(string(a.Cred))
			if m.cfg.SuperDigest != "" && id == m.cfg.SuperDigest {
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

// Session returns the session that all parts of the program share. If there is none yet, or the last one has ended, it opens a
// new one. Do not close it.
func (m *Member) Session(ctx context.Context) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	for {
		m.mu.Lock()
		if s := m.shared; s != nil && s.Err() == nil && !s.closing.Load() {
			m.mu.Unlock()
			return s, nil
		}
		wait := m.opening
		if wait == nil {
			wait = make(chan struct{})
			m.opening = wait
			m.mu.Unlock()
			s, err := m.NewSession(ctx, SessionConfig{Name: sharedName})
			if err == nil {
				m.succeed(ctx)
			}
			m.mu.Lock()
			m.opening = nil
			if err == nil {
				m.shared = s
			}
			m.mu.Unlock()
			close(wait)
			return s, err
		}
		m.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, ctxError("session", "", ctx)
		case <-m.ensemble.Life().Done():
			return nil, &Error{Op: "session", Code: ErrClosed}
		}
	}
}

// sharedName is what the sessions of Member.Session are called.
const sharedName = "shared"

// succeed closes the shared sessions that this member has had before: what died with its last process, or was given up here, is free
// at once and not when their timeouts are over. Nobody else can have them: a member's directory has one process, and the ensemble
// takes nothing from an earlier one any more (D27). Those of listeners' clients, who may come back, have other names.
func (m *Member) succeed(ctx context.Context) {
	var before []state.Request
	m.fsm.reading(func() {
		m.fsm.st.EachSession(func(s *state.Session) bool {
			if s.Member == m.cfg.ID && s.Name == sharedName && m.fsm.handles[s.ID] == nil {
				before = append(before, state.Request{Kind: state.ReqClose, Session: s.ID, Mark: s.Mark})
			}
			return true
		})
	})
	for _, q := range before {
		c := ensemble.NewCall(state.AppendRequest(nil, &q))
		if out, err := m.submit(ctx, "session", "", c, nil); err == nil { // else it ends at its timeout
			m.auditGone(q.Session, c.Gone, out)
		}
	}
}

// forget drops a handle whose close could not be confirmed: the ensemble will expire the session.
func (m *Member) forget(l *handle) {
	m.fsm.mu.Lock()
	if m.fsm.handles[l.id] == l {
		m.fsm.dropLocked(l, StateClosed, ErrClosed)
	}
	m.fsm.mu.Unlock()
}

// sessions lists the handles of this member.
func (f *fsm) sessions() []*handle {
	f.mu.RLock()
	defer f.mu.RUnlock()
	list := make([]*handle, 0, len(f.handles))
	for _, l := range f.handles {
		list = append(list, l)
	}
	return list
}

// Sessions lists all sessions of the ensemble, by id.
func (m *Member) Sessions(ctx context.Context) ([]SessionInfo, error) {
	if ctx == nil {
		return nil, badContext("sessions")
	}
	if err := m.running("sessions"); err != nil {
		return nil, err
	}
	if err := m.readable(ctx, "sessions", ""); err != nil {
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

// KillSession ends a session from outside. Its heartbeats are no longer acknowledged, so its owner is suspended, and the session
// expires a full timeout later. Holders of rights notice before others get them. Error: ErrUnknownSession.
func (m *Member) KillSession(ctx context.Context, id SessionID) error {
	err := m.adminCheck(ctx, "kill session", true, "")
	if err == nil {
		var out state.Outcome
		out, err = m.request(ctx, "kill session", &state.Request{Kind: state.ReqKill, Session: id})
		if out.Code != 0 {
			err = &Error{Op: "kill session", Code: ErrUnknownSession}
		}
	}
	m.auditMember("kill session", err, slog.String("session", id.String()))
	return err
}

func (m *Member) sessionEnded(info SessionInfo) {
	m.log.Info("session ended", "session", info.ID, "name", info.Name)
	if hook := m.cfg.Hooks.SessionEnded; hook != nil {
		hook(info)
	}
}

// overSoft runs on raft's goroutine alone.
func (m *Member) overSoft(path string) {
	if !m.ensemble.Leading() {
		return
	}
	if quiet, ok := m.overQuota.Tell(); ok {
		m.log.Warn("soft quota exceeded", "path", path, "more", quiet)
	}
}

// watchOverflow runs under the watch table's lock.
func (m *Member) watchOverflow(path string, id SessionID) {
	if quiet, ok := m.overflowed.Tell(); ok {
		m.log.Warn("watch overflow: its consumer is too slow", "session", id, "path", path, "more", quiet)
	}
	if hook := m.cfg.Hooks.WatchOverflow; hook != nil {
		hook(path, id)
	}
}

// sessionSuspended tells of a lease that lapsed. That of an External session says no more than that its client is silent.
func (m *Member) sessionSuspended(l *handle) {
	if l.external || l.closing.Load() {
		return
	}
	if quiet, ok := m.suspended.Tell(); ok {
		m.log.Warn("session suspended: no leader has acknowledged it in time", "session", l.id, "name", l.name, "more", quiet)
	}
}

func (m *Member) slowApply(took time.Duration, z Zxid) {
	m.log.Warn("slow apply", "took", took, "zxid", z)
	if hook := m.cfg.Hooks.SlowApply; hook != nil {
		hook(took, z)
	}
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
	if !m.ensemble.Spawn(func() { result <- m.ensemble.Snapshot() }) {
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

// closeBound is how long Close waits for a store call that hangs.
const closeBound = 5 * time.Second

// Close stops the member at once, as a crash would, but leaves nothing behind: callers get their answers, watches end, goroutines
// and files are gone. It returns within 5 s. If a system call on the store hangs for longer, it returns ErrStalled, touches
// nothing afterwards, and the directory stays locked. You may close twice. To leave the others without a pause, call Shutdown
// instead.
func (m *Member) Close() error {
	go m.shutdown()
	select {
	case <-m.done:
		return nil
	case <-m.hung:
	}
	select {
	case <-m.done: // it came to its end after all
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
	m.takeLeave(true)
	led, stop := m.ensemble.WhileLeaderKnown(ctx)
	defer stop()
	var closing sync.WaitGroup
	for _, l := range m.fsm.sessions() {
		if l.external {
			l.letGo()
			continue
		}
		closing.Go(func() {
			ctx, cancel := context.WithTimeout(led, l.timeout) // after that the ensemble closes it by itself
			defer cancel()
			l.close(ctx)
		})
	}
	closing.Wait()
	if m.ensemble.Leading() {
		m.TransferLeadership(led, "")
	}
	var err error
	if m.cfg.Voters > 0 {
		err = public(m.ensemble.Depart(ctx, m.cfg.Dir != "" || m.cfg.Storage.Log != nil))
	}
	return cmp.Or(m.Close(), err)
}

// takeLeave has no more sessions opened here: what keeps znodes in the tree must not open one for them now.
func (m *Member) takeLeave(now bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaving = now
	m.ensemble.SetStopping(now)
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
	for _, l := range m.fsm.sessions() {
		m.watches.endSession(l, StateClosed)
		l.finish(StateClosed, ErrClosed)
	}
	m.ensemble.Abort(cause)
	if hung {
		m.log.Error("a store call does not return: the directory stays locked", "dir", m.cfg.Dir)
		<-ended
	}
	m.awaitLate(bound)
	if err := m.store.Close(); err != nil {
		m.log.Warn("closing the store", "err", err)
	}
	close(m.done)
}

// awaitLate waits for the functions of TxnLate, which have their outcomes by now. One that does not come back, against
// what it is told, does not keep Close beyond its bound.
func (m *Member) awaitLate(bound time.Time) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.ensemble.AwaitLate()
	}()
	t := time.NewTimer(time.Until(bound))
	defer t.Stop()
	select {
	case <-ended:
	case <-t.C:
		m.log.Error("a function given to TxnLate does not return")
	}
}

// abandon undoes a failed open.
func (m *Member) abandon() {
	if !m.ensemble.Halt() && m.cfg.Transport != nil {
		m.cfg.Transport.Close()
	}
	if m.store != nil {
		m.store.Close()
	}
}
