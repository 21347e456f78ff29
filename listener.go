// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/internal/audit"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/remote"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/watch"
)

// Listener has what a network listener, such as the ZooKeeper port, needs of a
// session and applications do not. It says from outside whether a client is
// alive, moves sessions between members, has watches that belong to a
// connection, and answers writes in order without a goroutine for each. It
// works with absolute paths. Its methods are safe for concurrent use.
type Listener struct {
	s *Session        // without a prefix or a guard
	h *hosted.Session // the backend of s; nil on a client
}

// Listener returns what a network listener needs of the session. Only a member
// can listen: on a Remote, all methods but Identities fail with
// [ErrUnimplemented] or do nothing.
func (s *Session) Listener() *Listener {
	h, _ := s.lease.Backend.(*hosted.Session)
	return &Listener{&Session{lease: s.lease, member: s.member}, h}
}

// checkHosted rejects a call for a session that does not live on a member.
func (l *Listener) checkHosted(op string) error {
	if l.h == nil {
		return reject(op, "", ErrUnimplemented, "this process is not a member")
	}
	return nil
}

// checkEvents rejects a watch for a session that cannot get its events.
func (l *Listener) checkEvents(op string) error {
	if l.h != nil && l.h.Events() == nil {
		return reject(op, "", ErrBadArguments, "the session has no SessionConfig.Events")
	}
	return l.checkHosted(op)
}

// Password returns what another member asks for before it attaches the session.
func (l *Listener) Password() []byte {
	if l.h == nil {
		return []byte{}
	}
	return []byte(l.h.Password())
}

// Touch says that the client of an External session is alive: the next
// heartbeat includes the session.
func (l *Listener) Touch() {
	if l.h != nil {
		l.h.Touch()
	}
}

// Renew is [Listener.Touch] with a confirmation: it returns once the leader has extended
// the session. No leader then expires it within Timeout of the call. Use it
// before you tell a client how long its session lasts. It costs one round
// through the leader and no log entry; a local session needs neither. Errors:
// [ErrSessionExpired] if the session is over, killed or about to expire;
// [ErrUnavailable] if ctx ends before a leader answers; [ErrSessionMoved];
// [ErrClosed].
func (l *Listener) Renew(ctx context.Context) error {
	if err := l.checkHosted("renew"); err != nil {
		return err
	}
	return public(l.h.Confirm(ctx))
}

// Detach releases the session without closing it. The session lives on until
// its timeout, and may be attached again, here or elsewhere; a local one only
// here. Its watches are gone.
func (l *Listener) Detach() {
	if l.h != nil {
		l.h.Detach()
	}
}

// Ended returns the zxid of the request by which [Session.Close] ended the
// session; 0 if there was none, as for a local session.
func (l *Listener) Ended() Zxid {
	if l.h == nil {
		return 0
	}
	return l.h.ClosedAt()
}

// Upgrade makes a local session known to the ensemble, under the same id and
// password and with its watches. It may then own ephemerals, and be attached on
// other members. Upgrade returns at once. Its request comes before all that are
// made after it has returned. If the request is refused, the session is over.
// For a session that is not local, Upgrade does nothing. Errors: [ErrThrottled],
// [ErrUnavailable] while NewSession would wait, and those of a session that is
// over; the session then stays local.
func (l *Listener) Upgrade(ctx context.Context) error {
	if err := l.checkHosted("upgrade"); err != nil {
		return err
	}
	return public(l.h.Upgrade(ctx))
}

// AddAuth adds identities to the session, for all its later requests. It
// believes what it is given. So a listener may only pass on digest credentials
// from a client, and has to state the other schemes itself.
func (l *Listener) AddAuth(ctx context.Context, auth ...Auth) error {
	if err := l.checkHosted("auth"); err != nil {
		return err
	}
	return public(l.h.AddAuth(ctx, internalAuth(auth)))
}

// Identities returns the session's identities.
func (l *Listener) Identities() []Identity {
	return convert(l.s.lease.Identities(), func(id state.Identity) Identity { return Identity(id) })
}

// Audit writes a record to [Config.Audit] about a change that a listener makes or
// refuses by itself, without asking the session. Requests to the session or the
// member have their records already.
func (l *Listener) Audit(op string, err error, attrs ...slog.Attr) {
	l.s.lease.Audit.Call(l.s.lease.Caller(), op, state.Outcome{}, internalError(err), attrs...)
}

// Call is a write under way, as in net/rpc.
type Call struct {
	Ops     []Op
	Results []Result // of a transaction that was applied
	Codes   []Code   // one per step; the failing one's, 0 before it, ErrInconsistent after it
	Zxid    Zxid     // of the request, applied or refused
	Error   error
	Done    chan *Call // receives the call when it is complete
}

// pendingCall is a Call with what it needs until it is complete.
type pendingCall struct {
	Call
	s     *Session
	op    string
	done  chan *Call
	codes [1]Code // saves most calls an allocation
}

// Go starts a transaction and returns at once. Calls are applied in the order
// of Go, and sent to done in that order. done must have room: if it is full,
// the notice is dropped. If a call is refused at once, for example with
// [ErrThrottled] because a queue is full, it is complete when Go returns, before
// those that are under way. Go does not touch the request's bytes after it has
// returned.
//
// The replicated state checks the paths. A request that it refuses takes a
// zxid, and gets the code that ZooKeeper's order of checks gives it. A listener
// may set an undefined bit in a create's mode, for a flag that it does not
// know. Such a create is refused with [ErrBadArguments] before anything else is
// checked.
//
// As in ZooKeeper, only its size limits a transaction. [Config.MaxTxnOps] does
// not apply. [Config.ZooKeeperLimits] allows longer paths and ACLs.
//
// Like every write, Go waits while the handler of [Config.Audit] is blocked.
func (l *Listener) Go(ctx context.Context, done chan *Call, ops ...Op) *Call {
	if done == nil {
		done = make(chan *Call, 1)
	}
	c := &pendingCall{Call: Call{Ops: ops, Done: done}, s: l.s, op: "txn", done: done}
	if len(ops) == 1 {
		c.op = ops[0].Name()
	}
	w := session.Write{Op: c.op, ZooKeeperOrder: true, Async: true, Late: c.complete, Refused: l.checkHosted(c.op)}
	if l.h != nil {
		w.Bounds = l.h.ListenerBounds()
	}
	if _, err := l.s.submit(ctx, &w, ops); err != nil {
		c.complete(state.Outcome{}, err)
	}
	return &c.Call
}

func (c *pendingCall) complete(out state.Outcome, err error) {
	c.Error = public(err)
	if err == nil {
		c.Zxid = out.Zxid
		if len(out.Steps) > 0 {
			c.Codes = slices.Grow(c.codes[:0], len(out.Steps))
		}
		for i := range out.Steps {
			c.Codes = append(c.Codes, out.Steps[i].Code)
		}
		c.Results, c.Error = c.s.results(c.op, c.Ops, out, false)
	}
	select {
	case c.done <- &c.Call:
	default:
	}
}

// beginRead checks a read, and returns the receiver of its watch if it sets
// one. It lets the member catch up first, because the client may have seen a
// write on another member that this one is about to apply.
func (l *Listener) beginRead(ctx context.Context, op, path string, watched bool) (r *watch.Receiver, err error) {
	if err = l.checkHosted(op); err == nil && watched {
		r, err = l.h.Events(), l.checkEvents(op)
	}
	if err != nil {
		return nil, err
	}
	l.s.member.ensemble.Reads.CatchUp(ctx)
	return r, public(l.h.Check(ctx, op, path))
}

// read runs fn on the state, under its read lock.
func (l *Listener) read(ctx context.Context, op, path string, fn func(*state.State) Code) error {
	if _, err := l.beginRead(ctx, op, path, false); err != nil {
		return err
	}
	return public(l.h.Read(ctx, op, path, fn))
}

// orRoot makes the empty path the root (DM-8).
func orRoot(path string) string { return cmp.Or(path, "/") }

// Read reads a znode. If watch is set, it also sets a one-shot watch whose
// event goes to [SessionConfig.Events]. Null data is nil, and empty data is not.
// The zxid is that of the state that was read.
func (l *Listener) Read(ctx context.Context, path string, watch bool) (data []byte, st Stat, z Zxid, err error) {
	at := session.At("get", orRoot(path))
	r, err := l.beginRead(ctx, at.Op, at.Path, watch)
	if err != nil {
		return nil, Stat{}, 0, err
	}
	n, z, err := l.h.Get(ctx, at, r)
	if err != nil {
		return nil, Stat{}, z, public(err)
	}
	return n.Copy(), publicStat(&n.Stat), z, nil
}

// Stat is [Listener.Read] for exists: it sets the watch whether or not the znode exists. A
// path with a NUL byte is [ErrBadArguments].
func (l *Listener) Stat(ctx context.Context, path string, watch bool) (st Stat, ok bool, z Zxid, err error) {
	at := session.At("exists", orRoot(path))
	if strings.IndexByte(path, 0) >= 0 {
		return Stat{}, false, 0, public(at.Check())
	}
	r, err := l.beginRead(ctx, at.Op, at.Path, watch)
	if err != nil {
		return Stat{}, false, 0, err
	}
	stat, ok, z, err := l.h.Exists(ctx, at, r)
	if err != nil || !ok {
		return Stat{}, false, z, public(err)
	}
	return publicStat(&stat), true, z, nil
}

// List is [Listener.Read] for the names of children.
func (l *Listener) List(ctx context.Context, path string, watch bool) (names []string, st Stat, z Zxid, err error) {
	at := session.At("children", orRoot(path))
	r, err := l.beginRead(ctx, at.Op, at.Path, watch)
	if err != nil {
		return nil, Stat{}, 0, err
	}
	names, stat, z, err := l.h.Children(ctx, at, r)
	if err != nil {
		return nil, Stat{}, z, public(err)
	}
	return names, publicStat(&stat), z, nil
}

// ACL is [Listener.Read] for the access control list, as [Session.GetACL] shows it.
func (l *Listener) ACL(ctx context.Context, path string) ([]ACL, Stat, Zxid, error) {
	at := session.At("get acl", orRoot(path))
	if _, err := l.beginRead(ctx, at.Op, at.Path, false); err != nil {
		return nil, Stat{}, 0, err
	}
	acl, st, z, err := l.h.GetACL(ctx, at)
	if err != nil {
		return nil, Stat{}, z, public(err)
	}
	return publicACL(acl), publicStat(&st), z, nil
}

// Allowed reports whether the session has any of the wanted permissions on a
// znode. A listener needs it if it does something of its own for a client.
// Errors: [ErrNoNode], [ErrNoAuth].
func (l *Listener) Allowed(ctx context.Context, path string, want Perm) error {
	return l.read(ctx, "allowed", path, func(t *state.State) Code {
		n := t.Find(orRoot(path))
		switch {
		case n == nil:
			return ErrNoNode
		case !n.ACL().Allows(want, l.h.Identities()):
			return ErrNoAuth
		}
		return 0
	})
}

// Ephemerals lists the paths of the session's ephemerals that start with
// prefix, compared as text. The zxid is that of the state that was read.
func (l *Listener) Ephemerals(ctx context.Context, prefix string) (paths []string, z Zxid, err error) {
	err = l.read(ctx, "ephemerals", prefix, func(t *state.State) Code {
		z = t.Zxid
		t.EphemeralsOf(l.h.ID, func(path string) {
			if strings.HasPrefix(path, prefix) {
				paths = append(paths, path)
			}
		})
		return 0
	})
	return paths, z, err
}

// Descendants counts everything below path. The zxid is that of the state that
// was read. Counting many znodes does not hold up others.
func (l *Listener) Descendants(ctx context.Context, path string) (count int, z Zxid, err error) {
	if _, err := l.beginRead(ctx, "descendants", orRoot(path), false); err != nil {
		return 0, 0, err
	}
	count, z, err = l.h.Descendants(ctx, orRoot(path))
	return count, z, public(err)
}

// ReadRequest asks for a znode's data, or for the names of its children.
type ReadRequest struct {
	Path     string
	Children bool
}

// ReadResult answers one [ReadRequest].
type ReadResult struct {
	Data  []byte
	Names []string
	Stat  Stat
	Code  Code // 0, ErrNoNode or ErrNoAuth

	// Uncounted comes with data. It is the multiple of 2^31 creations of children
	// that Stat.Cversion has lost by overflowing. A copy of the znode needs it to
	// continue the sequence numbers. ZooKeeper's servers leave it 0.
	Uncounted int64
}

// MultiRead answers all requests from one state, each by itself. The error is
// [ErrTooLarge] if the answers have more than 64 MiB. Reading many znodes does
// not hold up others.
func (l *Listener) MultiRead(ctx context.Context, reads ...ReadRequest) (results []ReadResult, z Zxid, err error) {
	if _, err := l.beginRead(ctx, "multi read", "", false); err != nil {
		return nil, 0, err
	}
	queries := convert(reads, func(r ReadRequest) hosted.Query {
		return hosted.Query{Path: orRoot(r.Path), Children: r.Children}
	})
	if z, err = l.h.MultiRead(ctx, queries); err != nil {
		return nil, z, public(err)
	}
	return convert(queries, func(q hosted.Query) ReadResult {
		switch {
		case q.Code != 0:
			return ReadResult{Code: q.Code}
		case q.Children:
			return ReadResult{Names: q.Names, Stat: publicStat(&q.Node.Stat)}
		}
		return ReadResult{Data: q.Node.Copy(), Stat: publicStat(&q.Node.Stat), Uncounted: q.Uncounted}
	}), z, nil
}

// WatchType says which watches to remove or to look for.
type WatchType uint8

// The types, with ZooKeeper's numbers.
const (
	WatchTypeChildren            WatchType = 1
	WatchTypeData                WatchType = 2
	WatchTypeAny                 WatchType = 3
	WatchTypePersistent          WatchType = 4
	WatchTypePersistentRecursive WatchType = 5
)

// watchKinds has the kinds of watch that each type stands for.
var watchKinds = map[WatchType][]watch.Kind{
	WatchTypeChildren:            {watch.OnceChildren},
	WatchTypeData:                {watch.OnceData},
	WatchTypePersistent:          {watch.Node},
	WatchTypePersistentRecursive: {watch.Subtree},
	WatchTypeAny:                 {watch.OnceData, watch.OnceChildren, watch.Node, watch.Subtree},
}

// AddWatch registers a persistent watch, or a persistent recursive one.
// The path need not exist. As in ZooKeeper it need not even be valid: such
// a watch counts towards the session's limit, and never fires.
func (l *Listener) AddWatch(path string, recursive bool) error {
	if err := l.checkEvents("add watch"); err != nil {
		return err
	}
	kind := watch.Node
	if recursive {
		kind = watch.Subtree
	}
	return public(l.h.AddWatch(path, kind))
}

// RemoveWatches removes watches on path. The error is [ErrNoWatch] if there were
// none.
func (l *Listener) RemoveWatches(path string, t WatchType) error {
	return l.eachWatch(path, t, (*hosted.Session).RemoveWatch)
}

// CheckWatches returns nil if there is such a watch, and [ErrNoWatch] if there is
// none.
func (l *Listener) CheckWatches(path string, t WatchType) error {
	return l.eachWatch(path, t, (*hosted.Session).HasWatch)
}

// eachWatch calls try for each kind of t, and fails unless one call finds a
// watch.
func (l *Listener) eachWatch(path string, t WatchType, try func(*hosted.Session, string, watch.Kind) bool) error {
	if err := l.checkHosted("watches"); err != nil {
		return err
	}
	code := ErrMarshalling
	if kinds, known := watchKinds[t]; known {
		code = ErrNoWatch
		for _, kind := range kinds {
			if try(l.h, path, kind) {
				code = 0
			}
		}
	}
	if code != 0 {
		return &Error{Op: "watches", Path: path, Code: code}
	}
	return nil
}

// WatchSet has the watches that a client sets again after a reconnect.
type WatchSet struct {
	Data, Exist, Child, Persistent, Recursive []string
}

// SetWatches sets watches again after a reconnect. A change since then is
// reported at once, with zxid -1, and its watch is not set. If since is of
// another history, every znode counts as changed. No permission is needed. If
// the session may not have so many watches, nothing is reported or set, and the
// error is [ErrThrottled].
func (l *Listener) SetWatches(since Zxid, set WatchSet) error {
	if err := l.checkEvents("set watches"); err != nil {
		return err
	}
	return public(l.h.SetWatches(since, watch.Set(set)))
}

// CheckZxid is for protocol servers. It returns nil once this member has
// applied z, a zxid that its caller has seen. If the member is behind, it asks
// the leader and catches up. Call it before you serve a client that comes from
// another member, or Attach its session.
//
// Errors: [ErrOtherHistory] if the ensemble has not used z, [ErrUnavailable] if ctx
// is canceled before the member can tell, [ErrClosed].
func (m *Member) CheckZxid(ctx context.Context, z Zxid) error {
	if ctx == nil {
		return badContext("check zxid")
	}
	return public(m.sessions.CheckZxid(ctx, "check zxid", z))
}

// Attach is for protocol servers. It takes over a session that was opened
// anywhere in the ensemble. From then on it lives on this member, with these
// identities. Requests through its former Session fail with [ErrSessionMoved],
// and a former Session on this member is closed. A local session can only be
// attached on its own member, and stays local.
//
// Attach can lengthen the timeout of a session that the ensemble knows, but
// does not shorten it, even if it exceeds this member's MaxTimeout: the former
// owner may be partitioned and still rely on its lease. [Session.Timeout] returns
// the result. For the same reason, if the former Session is not External, Close
// waits until its member has confirmed the move, or the session has expired.
//
// Errors: [ErrSessionExpired] for an unknown session, [ErrAuthFailed] for a wrong
// password, ErrSessionMoved if another Attach has already taken it over again.
func (m *Member) Attach(ctx context.Context, id SessionID, password []byte, cfg SessionConfig) (*Session, error) {
	return m.publicSession(m.sessions.Attach(ctx, id, password, cfg.internal()))
}

// LocalSession is for protocol servers. It opens a session that only this
// member knows, for a client that needs no ephemerals. Opening, renewing,
// expiring and closing it costs no log entry. It reads, watches and writes like
// every session. But creating an ephemeral fails with
// [ErrEphemeralOnLocalSession], until [Listener.Upgrade] has made the session known
// to the ensemble.
//
// The session is External. If [Listener.Touch] was not called for its Timeout,
// this member ends it, at most a third of the shortest timeout later. Until
// then Attach returns it, but only on this member. It is suspended while no
// leader confirms its member, and ends with its member. Errors: [ErrAuthFailed],
// [ErrBadArguments], [ErrTooLarge], [ErrClosed].
func (m *Member) LocalSession(cfg SessionConfig) (*Session, error) {
	return m.publicSession(m.sessions.OpenLocal(cfg.internal()))
}

// AttachLocal is for protocol servers. It is [Member.Attach] for when the server has no
// quorum, so that it cannot ask the ensemble. It returns a session that only
// this member knows. Errors: [ErrSessionExpired] for a local session that is not
// here, [ErrUnavailable] for a session that the ensemble may have, [ErrAuthFailed],
// [ErrBadArguments], [ErrClosed].
func (m *Member) AttachLocal(id SessionID, password []byte, cfg SessionConfig) (s *Session, err error) {
	return m.publicSession(m.sessions.AttachLocal(id, password, cfg.internal()))
}

// ReadOnlySession is for protocol servers. It opens a session that only this
// member knows, for the clients that a listener serves while there is no
// quorum. It has no log entry, heartbeat or ephemerals. Reads and watches show
// what this member has, however old that is. Writes, Sync and Linearizable fail
// with [ErrNotReadOnly]. It is never suspended. It lives until it or its member
// is closed, and cannot be attached elsewhere. Its Timeout is negotiated as in
// [Member.NewSession], and the listener has to enforce it. Errors: [ErrAuthFailed],
// [ErrBadArguments], [ErrClosed].
//
// A member that has not caught up since it started does not know which of its
// log is committed. Until it has, reads fail with [ErrUnavailable].
func (m *Member) ReadOnlySession(cfg SessionConfig) (*Session, error) {
	return m.publicSession(m.sessions.OpenReadOnly(cfg.internal()))
}

// ServeSession is for protocol servers. It hosts the session of a Remote, until
// the connection fails, the session ends or ctx is canceled. It then closes nc.
// A session that has not ended lives on, and its client attaches it elsewhere.
// Most programs use wire.Server, which calls this method.
//
// cfg has what the listener knows of the client: Auth are the identities that
// it has verified, and Name comes before the client's own name. MaxEphemerals
// and MaxWatches limit what the client may ask for. The other fields are
// ignored.
//
// The error is nil if the session has ended. Otherwise it says why the
// connection has: [ErrMarshalling] means that the client broke the protocol.
func (m *Member) ServeSession(ctx context.Context, nc net.Conn, cfg SessionConfig) error {
	if ctx == nil || nc == nil {
		return reject("serve session", "", ErrBadArguments, "nil context or connection")
	}
	m.clients.Add(1)
	defer m.clients.Add(-1)
	return public(remote.Serve(ctx, nc, m.sessions, cfg.internal()))
}

// AwaitClients is for protocol servers. One that shuts down calls it before it ends the
// connections of [Member.ServeSession]. It returns at once, except in the second that
// [Member.Shutdown] gives others to pass a barrier or a latch. It then waits until all clients
// have hung up, at most for the rest of that second and for half of ctx's time.
func (m *Member) AwaitClients(ctx context.Context) {
	if ctx == nil {
		return
	}
	passing, cancel := m.sessions.Barriers.WhilePassing(ctx)
	defer cancel()
	m.awaitHangUps(passing)
}

// awaitHangUps returns once no call of ServeSession runs, or ctx is canceled. Voters that stop
// meanwhile stay as they do for jobs: the clients need the quorum, and so does the close of the
// member's own sessions.
func (m *Member) awaitHangUps(ctx context.Context) {
	finishing := func() wait.JobState { return wait.FinishingJobs }
	defer wait.AddWorker(wait.WithWorkers(ctx, m.ensemble.Workers), finishing)()
	for attempt := 0; m.clients.Load() > 0; attempt++ {
		if !wait.Sleep(ctx, wait.Backoff(attempt)) {
			return
		}
	}
}

// OfferClientAddr is for protocol servers. It is [Member.SetClientAddr] for a server
// that knows where it listens, but not whether clients can reach it there. So
// an address that the program has set with SetClientAddr, in this run or an
// earlier one, takes precedence. OfferClientAddr only replaces an address that
// has the same host and another port. If nothing has changed, it costs no log
// entry.
func (m *Member) OfferClientAddr(ctx context.Context, addr string) error {
	const op = "offer client address"
	err := m.checkArguments(ctx, op, unless(state.ValidClients(addr), badClientAddr))
	known := m.clientAddr.Load() != nil
	m.replica.Read(func(t *state.State) {
		r := t.Member(m.cfg.ID)
		known = known || r != nil && r.Client != "" && (r.Client == addr || hostOf(r.Client) != hostOf(addr))
	})
	if err != nil || known {
		return err
	}
	_, err = m.ensemble.Writes.Request(ctx, op, &state.Request{Kind: state.ReqClients, Addr: addr})
	m.audit.Admin(audit.NameOf(ctx), op, err, slog.String("addr", addr))
	// SetClientAddr was called meanwhile, and the offer may have overwritten its address.
	if explicit := m.clientAddr.Load(); explicit != nil {
		return m.SetClientAddr(ctx, *explicit)
	}
	return public(err)
}

// SessionTimeouts is for protocol servers. It returns the limits for the
// timeouts of this member's sessions.
func (m *Member) SessionTimeouts() (least, most time.Duration) {
	return m.cfg.MinTimeout, m.cfg.MaxTimeout
}

// Listed is for protocol servers. It reports whether a session without
// identities can find a path by listing what is above it, because no access
// control list hides its name. The path need not exist.
func (m *Member) Listed(path string) bool {
	listed := strings.HasPrefix(path, "/")
	m.replica.Read(func(t *state.State) {
		// From the top, so that the missing part of a deep path costs nothing.
		for i := 0; listed && i < len(path) && path != "/"; i++ {
			if path[i] != '/' {
				continue
			}
			n := t.Find(path[:max(i, 1)])
			if n == nil {
				return
			}
			listed = n.ACL().Allows(PermRead, nil)
		}
	})
	return listed
}
