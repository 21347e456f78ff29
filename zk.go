// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/audit"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
)

// Member makes this process a member of an ensemble. It is safe for concurrent
// use. Several members may live in one process, and share nothing.
type Member struct {
	_          noCopy
	cfg        Config
	log        *slog.Logger
	stats      ensemble.Counters
	store      *ensemble.Store
	ensemble   *ensemble.Ensemble
	fsm        *fsm
	replica    *hosted.Replica
	watches    *watch.Table
	sessions   *hosted.Manager
	shared     sharedSession
	audit      *audit.Log
	clientAddr atomic.Pointer[string] // the last argument of SetClientAddr
	clients    atomic.Int64           // the calls of ServeSession that run

	restarted    bool                                // Open has found the log of an ensemble
	certified    certified                           // the user's transport, or else ours; may be nil
	certificates atomic.Pointer[[]*x509.Certificate] // of the transport, as keepUp last read them

	hung chan struct{} // closed when the store holds up the end
	done chan struct{} // closed when everything has ended
}

// Open starts a member, with the state that it finds in Dir. It does not wait
// for a quorum: Ready does that. ctx bounds only Open itself. Errors:
// [ErrBadArguments], [ErrLocked] if the directory is in use, or a copy of it,
// [ErrDataInconsistency] if its files are damaged, [ErrUnimplemented] if a newer
// release has written them, and what the disk or the network reports.
//
// If Dir has the state of a member, Peers, Join and Discover only help to find
// the others. Otherwise the new member uses them to join or bootstrap an
// ensemble. Without them it is an ensemble of one. So you can always use the
// same Config.
func Open(ctx context.Context, cfg Config) (*Member, error) {
	if ctx == nil {
		return nil, badContext("open")
	}
	if ctx.Err() != nil {
		return nil, canceled(ctx, "open", "")
	}
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	m := &Member{cfg: cfg, log: logging.Quiet(cfg.Logger), hung: make(chan struct{}), done: make(chan struct{})}
	m.ensemble = ensemble.New(&m.stats)
	if err := m.open(ctx); err != nil {
		m.abortOpen()
		return nil, err
	}
	m.startUpkeep(ctx)
	if shared, ok := cfg.Secret.(sharingSecret); ok {
		shared.OnStop(m.windDown)
	}
	// The value is not logged, because it may be a password.
	if cfg.SuperDigest != "" && !state.IsDigestID(cfg.SuperDigest) {
		m.log.Warn("no super user: SuperDigest must be user:base64hash, as DigestID and zkctl digest return it")
	}
	return m, nil
}

func (m *Member) open(ctx context.Context) (err error) {
	e, began := m.ensemble, time.Now()
	if m.store, err = openStore(storeConfig{
		ID: m.cfg.ID, Dir: m.cfg.Dir, Storage: m.cfg.Storage, Timeout: m.cfg.DiskTimeout, Logger: m.log,
		Discovers: m.cfg.Discover != nil, Listed: len(m.cfg.Peers) > 0,
		Fail: e.StoreFailed, Wrote: e.Wrote, Read: e.ScanEntry,
	}); err != nil {
		return err
	}
	m.stats.Loading.Add(int64(time.Since(began)))
	m.cfg.ID, m.restarted = m.store.ID, m.store.Ensemble() != ""
	m.log = m.log.With("zk", m.cfg.ID)
	m.store.SetLogger(m.log)

	warn := &warnings{log: m.log, hooks: &m.cfg.Hooks, leading: func() bool { return e.Roles.Leading() }}
	var ring *feed.Ring
	if m.cfg.FeedBytes > 0 {
		ring = feed.NewRing(m.cfg.FeedBytes)
	}
	m.audit = audit.New(m.cfg.Audit, e.Life.Spawn)
	m.replica = hosted.NewReplica()
	m.watches = watch.NewTable(warn.overflow, e.Life.Spawn)
	m.fsm = &fsm{
		Replica: m.replica, watches: m.watches, feed: ring, warn: warn, restored: e.Restored, audits: m.audit != nil,
	}
	m.sessions = hosted.NewManager(m.cfg.forSessions(), hosted.Parts{
		Ensemble: e, Replica: m.replica, Watches: m.watches, Feed: ring, Log: m.log, Audit: m.audit,
	})

	given := m.cfg.Transport
	if err := m.cfg.openTransport(m.log); err != nil {
		return &Error{Op: "open", Code: ErrBadArguments, Err: err}
	}
	m.certified, _ = cmp.Or(given, m.cfg.Transport).(certified)
	cfg := m.cfg.forEnsemble(m.log)
	cfg.Hooks.Stop, cfg.Hooks.Led, cfg.Hooks.Swept = func() { go m.shutdown() }, m.sessions.RenewAll, m.audit.Sweep
	return public(e.Start(ctx, cfg, m.store, m.fsm, m.sessions.RunHeartbeats))
}

// abortOpen undoes a failed open.
func (m *Member) abortOpen() {
	if !m.ensemble.Halt() && m.cfg.Transport != nil {
		m.cfg.Transport.Close()
	}
	if m.store != nil {
		m.store.Close()
	}
	logging.Flush(m.log)
}

// ID returns the member's id.
func (m *Member) ID() string { return m.cfg.ID }

// Addr returns the address that other members are given, or "" without a
// network.
func (m *Member) Addr() string { return m.cfg.Advertise }

// ClusterID returns the ensemble's id, or "" until its first leader has fixed
// it.
func (m *Member) ClusterID() (id string) {
	id, _ = m.replica.Ensemble()
	return id
}

// Applied returns the zxid of the last request that this member has applied.
func (m *Member) Applied() (z Zxid) { return m.replica.Applied() }

// WaitZxid returns once this member has applied everything up to z, which may
// lie in the future. It fails with [ErrOtherHistory] if the member has already
// gone past z without using it. For a zxid that a client has seen, use
// [Member.CheckZxid].
func (m *Member) WaitZxid(ctx context.Context, z Zxid) error {
	if ctx == nil {
		return badContext("wait")
	}
	if m.replica.Skipped(z) {
		return &Error{Op: "wait", Code: ErrOtherHistory, Err: state.NotOurs(z)}
	}
	reached := func(st *state.State) bool { return st.Zxid >= z }
	if err := m.replica.Wait(ctx, m.ensemble.Life.Context().Done(), reached); err != nil {
		if errors.Is(err, ErrClosed) {
			return &Error{Op: "wait", Code: ErrClosed}
		}
		return canceled(ctx, "wait", "")
	}
	return nil
}

// Done is closed when the member has stopped, by Close or by itself.
func (m *Member) Done() <-chan struct{} { return m.done }

// Err returns why the member has stopped by itself, such as a disk error or its
// removal. It is nil while the member runs, and after Close.
func (m *Member) Err() error { return public(m.ensemble.Life.Failure()) }

// checkCall rejects a call without a context, or on a member that has stopped.
func (m *Member) checkCall(ctx context.Context, op string) error {
	return m.checkArguments(ctx, op, "")
}

// checkArguments is checkCall for a call whose arguments have a problem, unless
// that is "".
func (m *Member) checkArguments(ctx context.Context, op, problem string) error {
	if ctx == nil {
		return badContext(op)
	}
	if problem != "" {
		return reject(op, "", ErrBadArguments, problem)
	}
	return public(m.ensemble.Life.Running(op))
}

// WithCaller names the user for whom the program makes an operator's call, such as
// [Member.Backup] or [Member.RemoveMember]. The call's record in [Config.Audit] has
// that name as "caller". For a session, set [SessionConfig.Caller] instead.
func WithCaller(ctx context.Context, name string) context.Context {
	if ctx == nil { // the call that gets it returns the error
		return nil
	}
	return audit.WithName(ctx, name)
}

// adminCall checks an operator's call, makes it, and audits it.
func (m *Member) adminCall(ctx context.Context, op, problem string, call func() error, about ...slog.Attr) error {
	err := m.checkArguments(ctx, op, problem)
	if err == nil {
		err = public(call())
	}
	m.audit.Admin(audit.NameOf(ctx), op, internalError(err), about...)
	return err
}

// awaitReadable is checkCall for a read, which waits until a member that has
// just started has caught up.
func (m *Member) awaitReadable(ctx context.Context, op string) error {
	if err := m.checkCall(ctx, op); err != nil {
		return err
	}
	return public(m.sessions.AwaitReadable(ctx, op, ""))
}

// sharedName is what the sessions of Member.Session are called. Those of a
// listener's clients, which may reconnect, have other names.
const sharedName = "shared"

// Session returns the session that all parts of the program share. If there is
// none yet, or the last one has ended, it opens a new one. That goes on for as
// long as any caller waits for it. Do not close the session.
func (m *Member) Session(ctx context.Context) (*Session, error) {
	return m.shared.get(ctx, m.ensemble.Life.Context().Done(), m.openShared, m.ensemble.Leases.ExplainWait)
}

func (m *Member) openShared(ctx context.Context) (*Session, error) {
	s, err := m.NewSession(ctx, SessionConfig{Name: sharedName, Auth: m.cfg.Auth})
	if err == nil {
		m.sessions.CloseOrphans(ctx, sharedName)
	}
	return s, err
}

// NewSession opens a separate session. This is a write: it returns once the
// ensemble knows the session. Most programs use the shared one, which Session
// returns. It waits while a restore waits out the leases of earlier sessions, and
// while this member knows of a larger ensemble (see Health).
func (m *Member) NewSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	return m.publicSession(m.sessions.Open(ctx, cfg.internal()))
}

func (m *Member) publicSession(s *hosted.Session, err error) (*Session, error) {
	if err != nil {
		return nil, public(err)
	}
	return &Session{lease: &s.Lease, member: m}, nil
}

// closeBound is how long Close waits for a store call that hangs.
const closeBound = 5 * time.Second

// Close stops the member at once, as a crash would. Pending calls return, its
// watches and goroutines end, and its files are closed. The data in [Config.Dir]
// stays. For a graceful stop, call [Member.Shutdown] instead.
//
// Close is idempotent, and returns within 5 s. If a system call on the store hangs
// for longer, it returns [ErrStalled], touches nothing afterwards, and the directory
// stays locked.
//
// The member's locks stay held until its sessions expire. If it restarts before
// that, its next shared session closes the last one.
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
// sessions open, because their clients attach them to another member. ctx
// bounds the handoff, and the wait for a slow log; the member always closes. A ctx that
// is already canceled, such as that of a signal, skips the handoff.
//
// A voter whose stop would end the quorum stays, within ctx, while a Work or a Cron of
// package recipes is stopping on another member. So give ctx more time than their Grace.
// For jobs that run and have not been told to stop, it stays for a second.
//
// Others get a second to pass a barrier or a latch of package recipes that has opened for this
// member, or a latch that it has counted down. For the rest of that second, and at most half of
// ctx's time, the member serves its Go clients until they hang up, and voters that stop meanwhile
// keep the quorum for it. If its own stop would end the quorum, it also stays that long, or until
// the other members are stopping too.
//
// With Config.Voters it also hands its vote to the members that stay, and waits
// up to 30 s for a leader to do that. Only the last three members with a Dir
// keep their votes, and with Config.EphemeralDir only the last one. A member that
// has its state only in memory leaves the ensemble too. Errors:
// ErrNoQuorumForConfig if the vote could not be handed over, and those of Close.
func (m *Member) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return badContext("shutdown")
	}
	defer m.drainLogs(ctx) // Close waits only for a few seconds
	if m.ensemble.Life.Running("shutdown") != nil {
		return m.Close()
	}
	passing, cancel := m.sessions.Barriers.WhilePassing(ctx)
	defer cancel()
	m.awaitHangUps(passing) // Others take a member that is leaving for one that needs no quorum.
	m.sessions.SetLeaving(true)
	led, stop := m.ensemble.Roles.WhileLeaderKnown(ctx)
	defer stop()
	m.sessions.CloseAll(led)
	m.ensemble.Membership.KeepQuorum(passing) // A change of leader could use up that time.
	if m.ensemble.Roles.Leading() {
		m.TransferLeadership(led, "")
	}
	var err error
	if m.cfg.Voters > 0 {
		err = public(m.ensemble.Membership.Depart(ctx, m.hasDisk()))
	}
	m.ensemble.Membership.SayGoodbye(ctx)
	return cmp.Or(m.Close(), err)
}

func (m *Member) hasDisk() bool { return m.cfg.Dir != "" || m.cfg.Storage.Log != nil }

// windDown does the part of Shutdown that needs the other members' connections to this one.
// The sessions stay open.
func (m *Member) windDown(ctx context.Context) {
	if m.ensemble.Life.Running("shutdown") == nil {
		m.ensemble.Membership.WindDown(ctx, m.hasDisk(), m.ensemble.Workers)
	}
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
	halted, inTime := runUntil(bound, func() { m.ensemble.Halt() })
	if !inTime {
		close(m.hung)
	}
	m.sessions.EndAll()
	m.ensemble.Writes.Abort(cause)
	if !inTime {
		m.log.Error("a storage call is stuck: the directory stays locked", "dir", m.cfg.Dir)
		<-halted
	}
	// The functions of TxnLate have their outcomes by now. One that blocks must
	// not make Close hang.
	if _, inTime := runUntil(bound, m.ensemble.Writes.AwaitLate); !inTime {
		m.log.Error("a TxnLate callback has not returned")
	}
	if err := m.store.Close(); err != nil {
		m.log.Warn("closing the store", "err", err)
	}
	ctx, cancel := context.WithDeadline(context.Background(), bound)
	defer cancel()
	m.drainLogs(ctx)
	close(m.done)
}

func (m *Member) drainLogs(ctx context.Context) {
	m.audit.Drain(ctx)
	logging.Drain(ctx, m.log)
}

// runUntil runs fn on a goroutine, and waits for it until bound. returned is
// closed when fn returns.
func runUntil(bound time.Time, fn func()) (returned <-chan struct{}, inTime bool) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn()
	}()
	t := time.NewTimer(time.Until(bound))
	defer t.Stop()
	select {
	case <-done:
		return done, true
	case <-t.C:
		return done, false
	}
}

// noCopy makes go vet report copies. It has no fields, so a struct that has one
// stays comparable.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// convert turns a list of one type into a list of another, which is never nil.
func convert[From, To any](list []From, each func(From) To) []To {
	out := make([]To, len(list))
	for i, v := range list {
		out[i] = each(v)
	}
	return out
}
