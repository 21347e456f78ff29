// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/remote"
	"github.com/zk/zk/internal/state"
)

// Remote gives sessions to a process that is not a member: a command-line tool, a
// cron job, or one of thousands of workers. Get one from wire.Open. It needs no
// port, disk or vote, and holds no copy of the tree. It is a SessionSource, so
// all recipes take it. It is safe for concurrent use.
//
// Each session has a connection to one member, and moves to another by itself. A
// write takes effect exactly once across such moves. The session's lease ends
// before the ensemble can expire it, so the holder of a lock is the first to know
// that it has lost it.
//
// These are the differences from a member's session. Each read is a round trip,
// and waits while there is no connection, even with Local. A move ends open Views
// with ErrViewExpired. A watch that may have missed a change during a move gets
// an EventOverflow. Session.Member returns nil.
//
// A Remote belongs to the ensemble of its first session. It skips and logs an
// address that leads to another. Only if all addresses do, or most for a minute
// while the rest are silent, do its sessions end, and new ones open there. A
// session also ends if its ensemble was put back to a copy that lacks what it
// has seen. Both errors match ErrSessionExpired and ErrOtherHistory.
type Remote struct {
	_       noCopy
	cfg     RemoteConfig
	home    remote.Home
	life    context.Context
	stop    context.CancelCauseFunc
	sharing chan struct{}  // capacity 1: held while the shared session is opened
	opening sync.WaitGroup // calls of NewSession

	mu       sync.Mutex // guards the fields below
	shared   *Session
	sessions []*Session
}

var _ SessionSource = (*Remote)(nil)

// RemoteConfig says how OpenRemote reaches the members.
type RemoteConfig struct {
	// Servers returns the members' addresses. A session calls it again when it has
	// tried them all.
	Servers func(ctx context.Context) ([]string, error)

	// Dial returns a connection whose other end is passed to Member.ServeSession.
	// If its error has a Code, a session that is not open yet fails with that.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// Session describes the shared session. The others get its Auth too, and its
	// Timeout as their default.
	Session SessionConfig

	// Chroot is the prefix of all sessions' paths, as in Session.Sub; "" for none.
	Chroot string

	// Logger is as in Config.
	Logger *slog.Logger
}

// OpenRemote is wire.Open for a listener or a network of your own. It returns
// once the shared session is open, and ctx bounds only that. Errors: those of
// Remote.NewSession.
func OpenRemote(ctx context.Context, cfg RemoteConfig) (*Remote, error) {
	if cfg.Servers == nil || cfg.Dial == nil {
		return nil, reject("open", "", ErrBadArguments, "Servers or Dial is nil")
	}
	if why := state.BadPath(cmp.Or(cfg.Chroot, "/")); why != "" {
		return nil, reject("open", cfg.Chroot, ErrBadArguments, why)
	}
	cfg.Session.Auth = slices.Clone(cfg.Session.Auth)
	for i := range cfg.Session.Auth {
		cfg.Session.Auth[i].Cred = slices.Clone(cfg.Session.Auth[i].Cred)
	}
	cfg.Logger = logging.Quiet(cfg.Logger)
	r := &Remote{cfg: cfg, home: remote.Home{Log: cfg.Logger}, sharing: make(chan struct{}, 1)}
	r.life, r.stop = context.WithCancelCause(context.Background())
	if _, err := r.Session(ctx); err != nil {
		r.stop(ErrClosed)
		return nil, err
	}
	return r, nil
}

// Session returns the session that all parts of the program share. If the last
// one has ended, it opens a new one. Do not close it.
func (r *Remote) Session(ctx context.Context) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	if s := r.alive(); s != nil {
		return s, nil
	}
	select {
	case r.sharing <- struct{}{}:
		defer func() { <-r.sharing }()
	case <-ctx.Done():
		return nil, ctxError("session", "", ctx)
	}
	if s := r.alive(); s != nil {
		return s, nil
	}
	cfg := r.cfg.Session
	cfg.Auth = nil // NewSession adds it
	s, err := r.NewSession(ctx, cfg)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shared = s
	return s, err
}

// alive returns the shared session, or nil if a new one is needed.
func (r *Remote) alive() *Session {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.shared; s != nil && s.Err() == nil && !s.closing.Load() {
		return s
	}
	return nil
}

// NewSession opens a session of its own, on a connection of its own. cfg.Auth may
// only have digests, and External and Events must not be set. A member lowers
// MaxEphemerals and MaxWatches to its own limits.
//
// Errors: ErrUnavailable if ctx is canceled first, ErrUnimplemented until all
// members run a release that has remote sessions, ErrAuthFailed, ErrBadArguments,
// ErrTooLarge, ErrClosed.
func (r *Remote) NewSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	if ctx == nil {
		return nil, badContext("new session")
	}
	r.mu.Lock()
	if r.life.Err() != nil {
		r.mu.Unlock()
		return nil, &Error{Op: "new session", Code: ErrClosed}
	}
	r.opening.Add(1)
	r.mu.Unlock()
	defer r.opening.Done()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.life, cancel)()
	cfg.Timeout, cfg.Auth = cmp.Or(cfg.Timeout, r.cfg.Session.Timeout), slices.Concat(r.cfg.Session.Auth, cfg.Auth)
	s, err := openRemoteSession(ctx, remote.Dialer{Servers: r.cfg.Servers, Dial: r.cfg.Dial}, &r.home, cfg)
	switch {
	case err != nil && r.life.Err() != nil:
		return nil, &Error{Op: "new session", Code: ErrClosed}
	case err != nil:
		return nil, err
	case cfg.Timeout != 0 && s.timeout != cfg.Timeout.Truncate(time.Millisecond):
		s.log.Warn("session timeout changed to fit the member's MinTimeout and MaxTimeout",
			"asked", cfg.Timeout, "given", s.timeout)
	}
	s = s.Sub(r.cfg.Chroot)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sessions = append(slices.DeleteFunc(r.sessions, func(s *Session) bool { return s.Err() != nil }), s)
	return s, nil
}

// Close closes all sessions, which releases their locks and deletes their
// ephemerals. It waits at most for their timeout. An error means that a session
// may live on until then. It is idempotent.
func (r *Remote) Close() error {
	r.mu.Lock()
	r.stop(ErrClosed)
	r.mu.Unlock()
	r.opening.Wait()
	r.mu.Lock()
	sessions := r.sessions
	r.mu.Unlock()
	errs := make([]error, len(sessions))
	var closing sync.WaitGroup
	for i, s := range sessions {
		closing.Go(func() { errs[i] = s.Close() })
	}
	closing.Wait()
	return errors.Join(errs...)
}

func openRemoteSession(
	ctx context.Context, dialer remote.Dialer, home *remote.Home, cfg SessionConfig,
) (*Session, error) {
	const op = "new session"
	if cfg.External || cfg.Events != nil {
		return nil, reject(op, "", ErrBadArguments, "External and Events are for a member's listeners")
	}
	hello := remote.Hello{
		Timeout: cfg.Timeout, Name: cfg.Name,
		MaxEphemerals: min(cfg.MaxEphemerals, math.MaxInt32), MaxWatches: min(cfg.MaxWatches, math.MaxInt32),
	}
	for _, a := range cfg.Auth {
		if a.Scheme != state.SchemeDigest {
			return nil, reject(op, "", ErrAuthFailed, "a client cannot claim an identity of the scheme "+a.Scheme)
		}
		hello.Digests = append(hello.Digests, string(a.Cred))
	}
	if err := checkSessionConfig(op, &cfg); err != nil {
		return nil, err
	}
	if size := len(hello.Append(nil)) + 128; size > remote.MaxHello { // with what an attach adds
		return nil, tooLarge(op, "", "credentials of %d bytes, at most %d are allowed", size, remote.MaxHello)
	}
	s := &remoteSession{watches: map[*receiver]*remote.Watch{}}
	s.link = remote.NewLink(dialer, home, (*linkOwner)(s))
	s.hostClock.Start(time.Now)
	err := s.link.Open(ctx, hello, func(w *remote.Welcome, lease time.Time) {
		s.handle = handle{
			backend: s, clock: &s.hostClock, audit: &auditLog{}, log: home.Log,
			id: w.Session, timeout: w.Timeout, margin: w.Margin,
			limits: limits{w.Ephemerals, w.Watches, w.TxnOps, w.ValueSize, w.WatchBuffer},
		}
		s.ids.Store(&w.Identities)
		s.grantLease(lease)
		s.startTimer()
	})
	if err != nil {
		e := err.(*remote.Error)
		return nil, &Error{Op: op, Code: e.Code, Err: e.Err}
	}
	return &Session{handle: &s.handle}, nil
}

// remoteSession is the backend of a session in a process that is not a member.
// Each read is a request to the member that hosts the session. Its link hides
// the changes of that member.
type remoteSession struct {
	handle
	link      *remote.Link
	hostClock hostclock.Clock

	suspended, overflowed logging.Limit // of the warnings

	watchMu sync.Mutex                  // guards watches, and the receivers in it
	watches map[*receiver]*remote.Watch // nil once the session is over
}

// linkOwner is a remoteSession as its link sees it.
type linkOwner remoteSession

// Renewing lets the lease notice a clock jump before the mark moves past it.
func (o *linkOwner) Renewing() {
	now := o.clock.Now()
	o.checkState()
	o.clock.Mark(now)
}

// Renewed ignores a lease that was asked for before a clock jump, because the
// monotonic clock may have stood still since.
func (o *linkOwner) Renewed(deadline time.Time) {
	if o.clock.Jump(o.margin) == hostclock.None && !o.closing.Load() {
		o.extend(deadline)
	}
}

func (o *linkOwner) Ended(cause error) {
	st, err := StateExpired, error(ErrSessionExpired)
	if o.closing.Load() {
		st, err = StateClosed, ErrClosed
	} else if cause != nil {
		err = &Error{Op: "attach", Code: ErrSessionExpired, Err: cause}
	}
	o.watchMu.Lock()
	for r := range o.watches {
		r.finish(&Event{Type: EventSession, State: st})
	}
	o.watches = nil
	o.watchMu.Unlock()
	o.finish(st, err)
}

func (s *remoteSession) now() time.Time          { return s.link.Now() }
func (s *remoteSession) lastZxid() Zxid          { return s.link.Zxid() }
func (s *remoteSession) failure() error          { return nil }
func (s *remoteSession) renewNow(hostclock.Jump) { s.link.RenewNow() }

func (s *remoteSession) reportSuspended() {
	if quiet, ok := s.suspended.Allow(); ok && !s.closing.Load() {
		s.log.Warn("session suspended: no member has renewed its lease in time", "session", s.id, "more", quiet)
	}
}

func (s *remoteSession) close(ctx context.Context) error {
	s.closing.Store(true)
	s.endLease()
	if !s.link.Close(ctx) {
		return s.mayLiveOn(&Error{Op: "close session", Code: ErrUnavailable, MaybeApplied: true})
	}
	return nil
}

// wrap turns an error of the link into that of a call.
func (s *remoteSession) wrap(at target, err error) error {
	e, ok := err.(*remote.Error)
	if !ok {
		return err
	}
	code := e.Code
	if code == ErrSessionExpired && s.closing.Load() {
		code = ErrClosed
	}
	return &Error{Op: at.op, Path: at.path, Code: code, MaybeApplied: e.MaybeApplied, Err: e.Err}
}

// call sends a request about at. Unless w is nil, the request sets a watch for it,
// which ends with ctx.
func (s *remoteSession) call(ctx context.Context, at target, q remote.Request, w *receiver) (*remote.Reply, error) {
	q.Path = at.full
	if w == nil {
		q.Watch = 0
		p, err := s.link.Call(ctx, &q)
		return p, s.wrap(at, err)
	}
	watch := &remote.Watch{Deliver: func(ev *remote.Event) { s.deliver(w, ev) }}
	s.watchMu.Lock()
	if s.watches != nil { // else the link fails the request
		s.watches[w] = watch
	}
	s.watchMu.Unlock()
	p, err := s.link.Watch(ctx, &q, watch)
	if err != nil {
		s.unwatch(w)
		return nil, s.wrap(at, err)
	}
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	if !w.ended && ctx.Done() != nil && q.Watch != remote.WatchCreated {
		w.ending = context.AfterFunc(ctx, func() { s.unwatch(w) })
	}
	return p, nil
}

// callOne is call for a reply that must have one znode.
func (s *remoteSession) callOne(ctx context.Context, at target, q remote.Request, w *receiver) (*remote.Reply, error) {
	p, err := s.call(ctx, at, q, w)
	if err == nil && len(p.Nodes) != 1 {
		return nil, badReply(at)
	}
	return p, err
}

func badReply(at target) error {
	return reject(at.op, at.path, ErrMarshalling, "the member's reply does not fit the request")
}

func (s *remoteSession) deliver(r *receiver, ev *remote.Event) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	if r.ended {
		return
	}
	if r.receive(Event{Type: EventType(ev.Type), Path: ev.Path, Zxid: ev.Zxid}) {
		if quiet, ok := s.overflowed.Allow(); ok {
			s.log.Warn("watch overflow: its consumer is too slow", "session", s.id, "path", ev.Path, "more", quiet)
		}
	}
	if r.once {
		delete(s.watches, r)
		r.finish(nil)
	}
}

func (s *remoteSession) unwatch(r *receiver) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	if w := s.watches[r]; w != nil {
		delete(s.watches, r)
		r.finish(nil)
		s.link.Unwatch(w)
	}
}

func (s *remoteSession) watchEnded(r *receiver) (ended, lost bool) {
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	return r.ended, r.lost
}

func (s *remoteSession) watch(ctx context.Context, at target, kind WatchKind, w *receiver) (Zxid, error) {
	q := remote.Request{Kind: remote.KindWatch, Watch: remote.WatchNode + remote.WatchKind(kind)}
	p, err := s.call(ctx, at, q, w)
	if err != nil {
		return 0, err
	}
	return Zxid(p.N), nil
}

func (s *remoteSession) watchCreated(ctx context.Context, at target, t Token, w *receiver) error {
	_, err := s.call(ctx, at, remote.Request{Kind: remote.KindWatch, Watch: remote.WatchCreated, N: int64(t)}, w)
	return err
}

// sync counts the time without a member as time without a leader.
func (s *remoteSession) sync(ctx context.Context, at target, opt ReadOption) error {
	fresh := ctx
	if opt < 0 {
		var cancel context.CancelFunc
		fresh, cancel = context.WithTimeout(ctx, max(time.Duration(-opt), s.timeout/6))
		defer cancel()
	}
	_, err := s.call(fresh, at, remote.Request{Kind: remote.KindSync, N: int64(opt)}, nil)
	if isCode(err, ErrUnavailable) && ctx.Err() == nil && fresh.Err() != nil {
		return reject(at.op, at.path, ErrStale, "no member answers")
	}
	return err
}

func (s *remoteSession) get(ctx context.Context, at target, w *receiver) (string, bool, state.Stat, error) {
	p, err := s.callOne(ctx, at, remote.Request{Kind: remote.KindGet, Watch: remote.WatchOnceData}, w)
	if err != nil {
		return "", false, state.Stat{}, err
	}
	n := &p.Nodes[0]
	return n.Data, n.Null, n.Stat, nil
}

func (s *remoteSession) exists(ctx context.Context, at target, w *receiver) (state.Stat, bool, error) {
	p, err := s.call(ctx, at, remote.Request{Kind: remote.KindExists, Watch: remote.WatchOnceData}, w)
	if err != nil || len(p.Nodes) == 0 {
		return state.Stat{}, false, err
	}
	return p.Nodes[0].Stat, true, nil
}

func (s *remoteSession) children(ctx context.Context, at target, w *receiver) ([]string, state.Stat, error) {
	p, err := s.callOne(ctx, at, remote.Request{Kind: remote.KindChildren, Watch: remote.WatchOnceChildren}, w)
	if err != nil {
		return nil, state.Stat{}, err
	}
	return p.Names, p.Nodes[0].Stat, nil
}

func (s *remoteSession) getACL(ctx context.Context, at target) ([]state.ACL, state.Stat, Zxid, error) {
	p, err := s.callOne(ctx, at, remote.Request{Kind: remote.KindACL}, nil)
	if err != nil {
		return nil, state.Stat{}, 0, err
	}
	return p.ACL, p.Nodes[0].Stat, Zxid(p.N), nil
}

// scan passes the znodes of a listing to fn until that returns false. A reply
// has at most as many as size returns, and fewer if they are large.
func scan(
	at target, q remote.Request, call func(remote.Request) (*remote.Reply, error),
	size func() int, fn func(*remote.Node) bool,
) error {
	for {
		q.N = int64(size())
		p, err := call(q)
		if err != nil {
			return err
		}
		for i := range p.Nodes {
			if !fn(&p.Nodes[i]) {
				return nil
			}
		}
		switch {
		case !p.More:
			return nil
		case len(p.Nodes) == 0:
			return badReply(at)
		}
		q.After = state.BaseName(p.Nodes[len(p.Nodes)-1].Path)
	}
}

// scanPage fills a page with the children of at.
func scanPage[T any](
	ctx context.Context, s *remoteSession, at target, q remote.Request, buf []T, item func(*remote.Node) T,
) (page[T], error) {
	p := page[T]{buf: buf}
	err := scan(at, q, func(q remote.Request) (*remote.Reply, error) { return s.call(ctx, at, q, nil) },
		func() int { return len(p.slots()) - p.n }, func(n *remote.Node) bool { return p.add(item(n)) })
	return p, err
}

func nameOf(n *remote.Node) string { return state.BaseName(n.Path) }
func nodeOf(n *remote.Node) node   { return node{n.Path, n.Data, n.Stat} }

func (s *remoteSession) scanNames(ctx context.Context, at target, after string, buf []string) (page[string], error) {
	return scanPage(ctx, s, at, remote.Request{Kind: remote.KindNames, After: after}, buf, nameOf)
}

func (s *remoteSession) scanNumbered(ctx context.Context, at target, after string, buf []node) (page[node], error) {
	return scanPage(ctx, s, at, remote.Request{Kind: remote.KindNumbered, After: after}, buf, nodeOf)
}

// preceding runs match here, on pages that grow. The member checks with each of
// them that at is still there.
func (s *remoteSession) preceding(
	ctx context.Context, at target, match func(name string) bool,
) (found node, readable bool, err error) {
	size := 1
	err = scan(at, remote.Request{Kind: remote.KindPreceding},
		func(q remote.Request) (*remote.Reply, error) { return s.call(ctx, at, q, nil) },
		func() int {
			size = min(4*size, remote.MaxPage)
			return size
		},
		func(n *remote.Node) bool {
			if match(nameOf(n)) {
				found, readable = nodeOf(n), !n.PathOnly
			}
			return found.path == ""
		})
	return found, readable, err
}

// changes reports a client without a lease as stale, since no member can.
func (s *remoteSession) changes(ctx context.Context, at target, q feed.Query) (feed.Page, error) {
	var flags int64
	if q.Children {
		flags |= remote.FeedChildren
	}
	if q.Wait {
		flags |= remote.FeedWait
	}
	if q.Stale {
		flags |= remote.FeedStale
	}
	session := &Session{handle: &s.handle}
	if q.Wait && q.Stale { // without a lease, the member's answer would change nothing
		for st := range session.States(ctx) {
			if st != StateSuspended {
				break
			}
		}
	}
	leased, cancel := context.WithCancel(ctx)
	defer cancel()
	if q.After != feed.Now && !q.Stale {
		defer context.AfterFunc(session.Context(), cancel)()
	}
	p, err := s.call(leased, at, remote.Request{Kind: remote.KindChanges, Since: q.After, N: flags}, nil)
	switch {
	case err == nil:
		p.Stale = p.Stale || s.checkState() == StateSuspended // the reply may have waited out a pause
		return feed.Page{Changes: p.Changes, Through: Zxid(p.N), More: p.More, Stale: p.Stale}, nil
	case ctx.Err() == nil && isCode(err, ErrUnavailable) && s.checkState() == StateSuspended:
		return feed.Page{Through: q.After, Stale: true}, nil
	case ctx.Err() == nil && isCode(err, ErrUnavailable): // the lease is back, or the session is over
		return feed.Page{Through: q.After, Stale: q.Stale}, nil
	}
	return feed.Page{}, err
}

func (s *remoteSession) submit(ctx context.Context, t txn, late func(state.Outcome, error)) (state.Outcome, error) {
	out, err := s.link.Write(ctx, t.steps, t.guards, late)
	return out, s.wrap(target{op: t.op, path: t.path}, err)
}

func (s *remoteSession) openView(ctx context.Context) (*View, error) {
	pinned, err := s.link.OpenView(ctx)
	if err != nil {
		return nil, s.wrap(target{op: "view"}, err)
	}
	return &View{source: &remoteView{ctx: ctx, session: s, pinned: pinned}}, nil
}

// remoteView is the source of a View that a member has pinned for a client.
type remoteView struct {
	ctx     context.Context // of Session.View, since the methods of a View take none
	session *remoteSession
	pinned  *remote.View

	// Recipes list a directory and then get each child. So a listing carries the
	// children's data, which saves a round trip for each.
	listed      map[string]node
	listedBytes int
}

// maxListed bounds the bytes of data that a remoteView keeps.
const maxListed = 16 * remote.MaxPageBytes

func (v *remoteView) zxid() Zxid { return v.pinned.Zxid }
func (v *remoteView) release()   { v.pinned.Release() }

func (v *remoteView) call(at target, q remote.Request) (*remote.Reply, error) {
	if state.BadPath(at.path) != "" { // the prefix of Sub must not make it valid
		return nil, reject(at.op, at.path, ErrBadArguments, state.BadPath(at.path))
	}
	q.Path = at.full
	p, err := v.pinned.Call(v.ctx, &q)
	return p, v.session.wrap(at, err)
}

func (v *remoteView) get(at target) (node, error) {
	if n, ok := v.listed[at.full]; ok && state.BadPath(at.path) == "" {
		return n, nil
	}
	p, err := v.call(at, remote.Request{Kind: remote.KindViewGet})
	if err != nil {
		return node{}, err
	}
	if len(p.Nodes) != 1 {
		return node{}, badReply(at)
	}
	return nodeOf(&p.Nodes[0]), nil
}

func (v *remoteView) scanNames(at target, after string) (names [state.Chunk]string, n int, err error) {
	if v.listed == nil || v.listedBytes > maxListed {
		v.listed, v.listedBytes = map[string]node{}, 0
	}
	err = scan(at, remote.Request{Kind: remote.KindViewNames, After: after},
		func(q remote.Request) (*remote.Reply, error) { return v.call(at, q) },
		func() int { return len(names) - n },
		func(child *remote.Node) bool {
			if !child.PathOnly {
				v.listed[child.Path] = nodeOf(child)
				v.listedBytes += child.Size()
			}
			names[n] = nameOf(child)
			n++
			return n < len(names)
		})
	return names, n, err
}

func (v *remoteView) prev(at target, name string) (string, bool, error) {
	p, err := v.call(at, remote.Request{Kind: remote.KindViewPrev, After: name})
	if err != nil || len(p.Names) == 0 {
		return "", false, err
	}
	return p.Names[0], true, nil
}

func (v *remoteView) walk(at target) walker { return &remoteWalker{view: v, root: at} }

// remoteWalker walks a subtree of a remoteView. The member keeps nothing for it.
type remoteWalker struct {
	view  *remoteView
	root  target
	after string // the last path that the member has passed
}

func (w *remoteWalker) next() (nodes []node, more bool, err error) {
	p, err := w.view.call(w.root, remote.Request{Kind: remote.KindViewWalk, After: w.after, N: remote.MaxPage})
	if err != nil {
		return nil, false, err
	}
	for i := range p.Nodes {
		if n := &p.Nodes[i]; !n.PathOnly {
			nodes = append(nodes, nodeOf(n))
		}
		w.after = p.Nodes[i].Path
	}
	return nodes, p.More && len(p.Nodes) > 0, nil
}
