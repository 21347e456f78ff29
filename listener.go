// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
)

// Listener has what a network listener, such as the ZooKeeper port, needs of a
// session and applications do not. It says from outside whether a client is
// alive, moves sessions between members, has watches that belong to a
// connection, and answers writes in order without a goroutine for each. It
// works with absolute paths. Its methods are safe for concurrent use.
type Listener struct {
	s *Session       // without a prefix or a guard
	h *hostedSession // the backend of s
}

// Listener returns what a network listener needs of the session. Only a member
// can listen: for a session of another process, the Listener's methods fail with
// ErrUnimplemented or do nothing.
func (s *Session) Listener() *Listener {
	h, ok := s.backend.(*hostedSession)
	if !ok { // a handle that has ended, so that each call fails at its first check
		h = &hostedSession{handle: handle{audit: s.audit, err: ErrUnimplemented}}
		h.ids.Store(s.ids.Load())
	}
	return &Listener{&Session{handle: &h.handle, member: s.member}, h}
}

// checkHosted rejects a call for a session that does not live on a member.
func (l *Listener) checkHosted(op string) error {
	if l.h.sm == nil {
		return reject(op, "", ErrUnimplemented, "this process is not a member")
	}
	return nil
}

// Password returns what another member asks for before it attaches the session.
func (l *Listener) Password() []byte { return []byte(l.h.password) }

// Touch says that the client of an External session is alive: the next
// heartbeat includes the session.
func (l *Listener) Touch() {
	l.h.mu.Lock()
	defer l.h.mu.Unlock()
	l.h.touched = time.Now()
}

// Renew is Touch with a confirmation: it returns once the leader has extended
// the session. No leader then expires it within Timeout of the call. Use it
// before you tell a client how long its session lasts. It costs one round
// through the leader and no log entry; a local session needs neither. Errors:
// ErrSessionExpired if the session is over, killed or about to expire;
// ErrUnavailable if ctx ends before a leader answers; ErrSessionMoved;
// ErrClosed.
func (l *Listener) Renew(ctx context.Context) error {
	h := l.h
	if err := l.s.begin(ctx, "renew", ""); err != nil {
		return err
	}
	l.Touch()
	if h.readOnly || h.scope.Load() == scopeMember {
		return nil
	}
	if h.scope.Load() == scopeUpgrading {
		// The leader refuses a session until its upgrade has been applied.
		known := func(st *state.State) bool { return st.Session(h.id) != nil || h.scope.Load() != scopeUpgrading }
		if h.sm.fsm.Wait(ctx, h.done, known) != nil {
			return l.s.begin(ctx, "renew", "")
		}
	}
	sent, err := h.sm.ensemble.Leases.Renew(ctx, h.id)
	switch {
	case err == nil:
		h.renew(sent)
		return nil
	case ctx.Err() != nil:
		return ctxError("renew", "", ctx)
	}
	return &Error{Op: "renew", Code: CodeOf(err)}
}

// Detach releases the session without closing it. The session lives on until
// its timeout, and may be attached again, here or elsewhere; a local one only
// here. Its watches are gone.
func (l *Listener) Detach() {
	if l.h.sm != nil {
		l.h.detach()
	}
}

// Ended returns the zxid of the request by which Session.Close ended the
// session; 0 if there was none, as for a local session.
func (l *Listener) Ended() Zxid { return Zxid(l.h.ended.Load()) }

// OfferClientAddr is SetClientAddr for a listener. A listener knows where it
// listens, but not whether clients can reach it there. So an address that the
// program has set with SetClientAddr, in this run or an earlier one, takes
// precedence. OfferClientAddr only replaces an address that has the same host
// and another port. If nothing has changed, it costs no log entry.
func (m *Member) OfferClientAddr(ctx context.Context, addr string) error {
	err := m.checkAdminCall(ctx, "offer client address", state.ValidClients(addr), "the address is not host:port")
	known := m.clientAddr.Load() != nil
	m.fsm.reading(func() {
		r := m.fsm.st.Member(m.cfg.ID)
		known = known || r != nil && r.Client != "" && (r.Client == addr || hostOf(r.Client) != hostOf(addr))
	})
	if err != nil || known {
		return err
	}
	_, err = request(ctx, m.ensemble, "offer client address", &state.Request{Kind: state.ReqClients, Addr: addr})
	m.audit.recordAdmin("offer client address", err, slog.String("addr", addr))
	if explicit := m.clientAddr.Load(); explicit != nil { // meanwhile, and perhaps before the offer
		return m.SetClientAddr(ctx, *explicit)
	}
	return err
}

func hostOf(addr string) string { return addr[:max(strings.LastIndexByte(addr, ':'), 0)] }

// WaitZxid returns once this member has applied everything up to z, which may
// lie in the future. It fails with ErrOtherHistory if the member has already
// gone past z without using it. For a zxid that a client has seen, use CheckZxid.
func (m *Member) WaitZxid(ctx context.Context, z Zxid) error {
	if ctx == nil {
		return badContext("wait")
	}
	if m.fsm.skipped(z) {
		return &Error{Op: "wait", Code: ErrOtherHistory, Err: state.NotOurs(z)}
	}
	reached := func(st *state.State) bool { return st.Zxid >= z }
	if err := m.fsm.Wait(ctx, m.ensemble.Life.Context().Done(), reached); err != nil {
		if errors.Is(err, ErrClosed) {
			return &Error{Op: "wait", Code: ErrClosed}
		}
		return ctxError("wait", "", ctx)
	}
	return nil
}

// Upgrade makes a local session known to the ensemble, under the same id and
// password and with its watches. It may then own ephemerals, and be attached on
// other members. Upgrade returns at once. Its request comes before all that are
// made after it has returned. If the request is refused, the session is over.
// For a session that is not local, Upgrade does nothing. Errors: ErrThrottled,
// ErrUnavailable while NewSession would wait, and those of a session that is
// over; the session then stays local.
func (l *Listener) Upgrade(ctx context.Context) error {
	h := l.h
	if h.scope.Load() == scopeEnsemble {
		return l.checkHosted("upgrade")
	}
	defer h.lockOrder()()
	if h.scope.Load() != scopeMember {
		return nil
	}
	if err := l.s.begin(ctx, "upgrade", ""); err != nil {
		return err
	}
	if err := h.sm.ensemble.Leases.CheckOpen(); err != nil {
		return &Error{Op: "upgrade", Code: ErrUnavailable, Err: err}
	}
	q := state.Request{
		Kind: state.ReqOpen, Session: h.id, Timeout: h.timeout.Milliseconds(), Password: h.password, Name: h.name,
		IDs: h.identities(), Limit: int64(h.limits.ephemerals), Holder: state.HolderClient,
	}
	sent := time.Now()
	c := ensemble.NewCall(state.AppendRequest(nil, &q))
	c.After = func(out state.Outcome, err error) {
		if err == nil { // else the member stops
			h.sm.finishUpgrade(h, out.Code, sent)
		}
	}
	h.scope.Store(scopeUpgrading) // before it can be applied: from then on the leader has to acknowledge it (D28)
	if err := h.sm.ensemble.Writes.Enqueue(ctx, c, false); err != nil {
		h.scope.Store(scopeMember)
		return &Error{Op: "upgrade", Code: CodeOf(err), Err: ensemble.UnlessCode(err)}
	}
	return nil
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

// Go starts a transaction and returns at once. Calls are applied in the order
// of Go, and sent to done in that order. done must have room: if it is full,
// the notice is dropped. If a call is refused at once, for example with
// ErrThrottled because a queue is full, it is complete when Go returns, before
// those that are under way. Go does not touch the request's bytes after it has
// returned.
//
// The replicated state checks the paths. A request that it refuses takes a
// zxid, and gets the code that ZooKeeper's order of checks gives it. A listener
// may set an undefined bit in a create's mode, for a flag that it does not
// know. Such a create is refused with ErrBadArguments before anything else is
// checked.
//
// As in ZooKeeper, only its size limits a transaction. Config.MaxTxnOps does
// not apply.
func (l *Listener) Go(ctx context.Context, done chan *Call, ops ...Op) *Call {
	if done == nil {
		done = make(chan *Call, 1)
	}
	c := &Call{Ops: ops, Done: done}
	op := "txn"
	if len(ops) == 1 {
		op = ops[0].Name()
	}
	began := time.Now()
	w := ensemble.NewCall(nil)
	w.After = func(out state.Outcome, err error) {
		if err != nil {
			c.Error = &Error{Op: op, Code: CodeOf(err), MaybeApplied: w.MaybeApplied(), Err: ensemble.UnlessCode(err)}
			l.s.auditTxn(op, ops, state.Outcome{}, c.Error)
		} else {
			l.h.sm.ensemble.Writes.Record(op, len(w.Raw), time.Since(began), out.Code)
			l.s.auditTxn(op, ops, out, nil)
			c.Zxid = out.Zxid
			for _, s := range out.Steps {
				c.Codes = append(c.Codes, s.Code)
			}
			c.Results, c.Error = l.s.results(op, ops, out, false)
		}
		select {
		case done <- c:
		default:
		}
	}
	release := l.h.lockOrder()
	defer release()
	t, err := l.s.prepare(ctx, op, "", ops, false)
	if err == nil {
		w.Raw, err = l.h.encode(t)
	}
	if err == nil {
		if err = l.h.sm.ensemble.Writes.Enqueue(ctx, w, false); err != nil {
			err = &Error{Op: op, Code: CodeOf(err), Err: ensemble.UnlessCode(err)}
		}
	}
	if err != nil {
		c.Error = err
		l.s.auditTxn(op, ops, state.Outcome{}, err)
		select {
		case done <- c:
		default:
		}
	}
	return c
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

func (t WatchType) keys(path string) []watchKey {
	path = watchedPath(path)
	data, child := watchKey{path, false, watchOnce}, watchKey{path, true, watchOnce}
	persistent, persistentChild := watchKey{path, false, watchPersistent}, watchKey{path, true, watchPersistent}
	recursive := watchKey{path, false, watchRecursive}
	switch t {
	case WatchTypeChildren:
		return []watchKey{child}
	case WatchTypeData:
		return []watchKey{data}
	case WatchTypePersistent:
		return []watchKey{persistent, persistentChild}
	case WatchTypePersistentRecursive:
		return []watchKey{recursive}
	case WatchTypeAny:
		return []watchKey{data, child, persistent, persistentChild, recursive}
	}
	return nil
}

// orRoot makes the empty path the root (DM-8).
func orRoot(path string) string {
	if path == "" {
		return "/"
	}
	return path
}

func (l *Listener) sink(op string) error {
	if err := l.checkHosted(op); err != nil {
		return err
	}
	if l.h.sink == nil {
		return reject(op, "", ErrBadArguments, "the session has no SessionConfig.Events")
	}
	return nil
}

// Read reads a znode. If watch is set, it also sets a one-shot watch whose
// event goes to SessionConfig.Events. Null data is nil, and empty data is not.
// The zxid is that of the state that was read.
func (l *Listener) Read(ctx context.Context, path string, watch bool) (data []byte, st Stat, z Zxid, err error) {
	path = orRoot(path)
	var null bool
	var s string
	var inner state.Stat
	err = l.observe(ctx, "get", path, watch, func(t *state.State) (Code, watchKey) {
		n, code := l.h.find(t, path)
		if code == 0 {
			s, null, inner = n.Data(), n.Null, n.Stat()
		}
		return code, watchKey{path, false, watchOnce}
	}, &z)
	if err != nil {
		return nil, Stat{}, z, err
	}
	return copyData(s, null), publicStat(inner), z, nil
}

// Stat is Read for exists: it sets the watch whether or not the znode exists. A
// path with a NUL byte is ErrBadArguments.
func (l *Listener) Stat(ctx context.Context, path string, watch bool) (st Stat, ok bool, z Zxid, err error) {
	path = orRoot(path)
	if strings.IndexByte(path, 0) >= 0 {
		return Stat{}, false, 0, l.s.rejectRead("exists", path, ErrBadArguments)
	}
	var inner state.Stat
	err = l.observe(ctx, "exists", path, watch, func(t *state.State) (Code, watchKey) {
		n, code := l.h.find(t, path)
		if code == 0 {
			inner, ok = n.Stat(), true
		}
		if code == ErrNoNode {
			code = 0
		}
		return code, watchKey{path, false, watchOnce}
	}, &z)
	if err != nil || !ok {
		return Stat{}, false, z, err
	}
	return publicStat(inner), true, z, nil
}

// List is Read for the names of children.
func (l *Listener) List(ctx context.Context, path string, watch bool) (names []string, st Stat, z Zxid, err error) {
	path = orRoot(path)
	var inner state.Stat
	var list lister
	err = l.observe(ctx, "children", path, watch, func(t *state.State) (Code, watchKey) {
		n, code := l.h.find(t, path)
		if code == 0 {
			inner = n.Stat()
			list.take(l.h.sm.fsm, n)
		}
		return code, watchKey{path, true, watchOnce}
	}, &z)
	if err != nil {
		return nil, Stat{}, z, err
	}
	return list.all(l.h.sm.fsm, l.h.sm.stats), publicStat(inner), z, nil
}

// observe reads under the lock and registers the watch there.
func (l *Listener) observe(
	ctx context.Context, op, path string, watch bool, fn func(*state.State) (Code, watchKey), z *Zxid,
) error {
	if watch {
		if err := l.sink(op); err != nil {
			return err
		}
	}
	return l.read(ctx, op, path, func(t *state.State) Code {
		*z = t.Zxid
		code, key := fn(t)
		if code == 0 && watch {
			key.path = watchedPath(key.path)
			code = l.register(key)
		}
		return code
	})
}

// read runs fn on the state. It lets the member catch up first, because the
// client may have seen a write on another member that this one is about to
// apply.
func (l *Listener) read(ctx context.Context, op, path string, fn func(*state.State) Code) error {
	if err := l.checkHosted(op); err != nil {
		return err
	}
	l.h.sm.ensemble.Reads.CatchUp(ctx)
	if err := l.s.begin(ctx, op, path); err != nil {
		return err
	}
	return l.h.read(ctx, op, path, fn)
}

// view calls fn with the present state pinned, for reads that are too large to
// make under one hold of the lock.
func (l *Listener) view(ctx context.Context, fn func(*hostedView) error) error {
	if err := l.s.begin(ctx, "view", ""); err != nil {
		return err
	}
	v, err := l.h.pin(ctx)
	if err != nil {
		return err
	}
	defer v.release()
	return fn(v)
}

// register adds a watch, whose path comes from watchedPath.
func (l *Listener) register(key watchKey) Code {
	return l.h.sm.watches.register(l.h.sink, key.path, key.child, key.mode)
}

// AddWatch registers a persistent watch, or a persistent recursive one.
// The path need not exist. As in ZooKeeper it need not even be valid: such
// a watch counts towards the session's limit, and never fires.
func (l *Listener) AddWatch(path string, recursive bool) error {
	if err := l.sink("add watch"); err != nil {
		return err
	}
	t := WatchTypePersistent
	if recursive {
		t = WatchTypePersistentRecursive
	}
	code := Code(0)
	l.h.sm.fsm.reading(func() {
		keys := t.keys(path)
		for i, k := range keys {
			if code = l.register(k); code != 0 {
				for _, k := range keys[:i] { // all or nothing
					l.h.sm.watches.remove(l.h.sink, k, false)
				}
				return
			}
		}
	})
	if code != 0 {
		return l.s.rejectRead("add watch", path, code)
	}
	return nil
}

// RemoveWatches removes watches on path. The error is ErrNoWatch if there were none.
func (l *Listener) RemoveWatches(path string, t WatchType) error { return l.watches(path, t, false) }

// CheckWatches returns nil if there is such a watch, and ErrNoWatch if there is none.
func (l *Listener) CheckWatches(path string, t WatchType) error { return l.watches(path, t, true) }

func (l *Listener) watches(path string, t WatchType, dry bool) error {
	if err := l.checkHosted("watches"); err != nil {
		return err
	}
	keys := t.keys(path)
	if keys == nil {
		return &Error{Op: "watches", Path: path, Code: ErrMarshalling}
	}
	found := false
	if l.h.sink != nil {
		for _, k := range keys {
			found = l.h.sm.watches.remove(l.h.sink, k, dry) || found
		}
	}
	if !found {
		return &Error{Op: "watches", Path: path, Code: ErrNoWatch}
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
// error is ErrThrottled.
func (l *Listener) SetWatches(since Zxid, set WatchSet) error {
	if err := l.sink("set watches"); err != nil {
		return err
	}
	w, r := l.h.sm.watches, l.h.sink
	more := 0
	for _, list := range [...][]string{set.Data, set.Exist, set.Child, set.Persistent, set.Persistent, set.Recursive} {
		for _, p := range list {
			more += state.Weight(p)
		}
	}
	f := l.h.sm.fsm
	lock := func() Code {
		f.mu.RLock()
		if w.mu.Lock(); r.ended || r.session.over {
			return ErrSessionExpired
		}
		return 0
	}
	unlock := func() {
		w.mu.Unlock()
		f.mu.RUnlock()
	}
	defer unlock()
	code := lock()
	if code == 0 && r.session.watching+more > r.session.limits.watches {
		code = ErrThrottled
	}
	if f.st.Skipped(since) {
		since = -1
	}
	passed := 0
	notify := func(t EventType, path string) { r.sink(Event{Type: t, Path: path, Zxid: -1}) }
	add := func(path string, child bool, mode watchMode) { w.addLocked(r, watchedPath(path), child, mode) }
	for _, kind := range [...]struct {
		paths []string
		again func(path string, n *state.Znode)
	}{
		{set.Data, func(p string, n *state.Znode) {
			switch {
			case n == nil:
				notify(EventDeleted, p)
			case n.Mzxid > since:
				notify(EventChanged, p)
			default:
				add(p, false, watchOnce)
			}
		}},
		{set.Exist, func(p string, n *state.Znode) {
			if n != nil {
				notify(EventCreated, p)
			} else {
				add(p, false, watchOnce)
			}
		}},
		{set.Child, func(p string, n *state.Znode) {
			switch {
			case n == nil:
				notify(EventDeleted, p)
			case n.Pzxid() > since:
				notify(EventChildren, p)
			default:
				add(p, true, watchOnce)
			}
		}},
		{set.Persistent, func(p string, _ *state.Znode) {
			add(p, false, watchPersistent)
			add(p, true, watchPersistent)
		}},
		{set.Recursive, func(p string, _ *state.Znode) { add(p, false, watchRecursive) }},
	} {
		for _, p := range kind.paths {
			if passed++; passed%countAtOnce == 0 { // let writes in between
				unlock()
				runtime.Gosched()
				if again := lock(); code == 0 {
					code = again
				}
			}
			if code != 0 {
				break
			}
			kind.again(p, f.st.Find(p))
		}
	}
	if code != 0 {
		return l.s.rejectRead("set watches", "", code)
	}
	return nil
}

// ACL is Read for the access control list, as Session.GetACL shows it.
func (l *Listener) ACL(ctx context.Context, path string) ([]ACL, Stat, Zxid, error) {
	path = orRoot(path)
	if err := l.checkHosted("get acl"); err != nil {
		return nil, Stat{}, 0, err
	}
	l.h.sm.ensemble.Reads.CatchUp(ctx)
	if err := l.s.begin(ctx, "get acl", path); err != nil {
		return nil, Stat{}, 0, err
	}
	acl, st, z, err := l.h.getACL(ctx, target{"get acl", path, path})
	if err != nil {
		return nil, Stat{}, z, err
	}
	return listedACL(acl), publicStat(st), z, nil
}

// Allowed reports whether the session has any of the wanted permissions on a
// znode. A listener needs it if it does something of its own for a client.
// Errors: ErrNoNode, ErrNoAuth.
func (l *Listener) Allowed(ctx context.Context, path string, want Perm) error {
	return l.read(ctx, "allowed", path, func(t *state.State) Code {
		n := t.Find(orRoot(path))
		switch {
		case n == nil:
			return ErrNoNode
		case !n.ACL().Allows(want, l.s.identities()):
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
		t.EphemeralsOf(l.s.id, func(path string) {
			if strings.HasPrefix(path, prefix) {
				paths = append(paths, path)
			}
		})
		return 0
	})
	return paths, z, err
}

// countAtOnce is how many descendants are counted while nothing is applied.
const countAtOnce = 16 * state.Chunk

// Descendants counts everything below path. The zxid is that of the state that
// was read. Counting many znodes does not hold up others.
func (l *Listener) Descendants(ctx context.Context, path string) (count int, z Zxid, err error) {
	path = orRoot(path)
	few := true
	err = l.read(ctx, "descendants", path, func(t *state.State) Code {
		z = t.Zxid
		n, code := l.h.find(t, path)
		switch {
		case code != 0:
			return code
		case path == "/":
			count = t.Size().Znodes - 1
			return 0
		}
		few = state.Descendants(n, func(*state.Znode) bool {
			count++
			return count < countAtOnce
		})
		l.h.sm.stats.scanned.Add(int64(count))
		return 0
	})
	if err != nil || few {
		return count, z, err
	}
	count = -1 // the walk begins with the znode itself
	err = l.view(ctx, func(v *hostedView) error {
		z = v.zxid()
		w := hostedWalker{view: v, root: target{"walk", path, path}}
		for {
			if more, err := w.visit(func(*state.Znode, *state.Content) { count++ }); !more {
				return err
			}
		}
	})
	return max(count, 0), z, err
}

// ReadRequest asks for a znode's data, or for the names of its children.
type ReadRequest struct {
	Path     string
	Children bool
}

// ReadResult answers one ReadRequest.
type ReadResult struct {
	Data  []byte
	Names []string
	Stat  Stat
	Code  Code // 0, ErrNoNode or ErrNoAuth
}

// maxMultiRead is how many bytes one MultiRead may answer with.
const maxMultiRead = 64 << 20

// MultiRead answers all requests from one state, each by itself. The error is
// ErrTooLarge if the answers have more than 64 MiB. Reading many znodes does
// not hold up others.
func (l *Listener) MultiRead(ctx context.Context, reads ...ReadRequest) (results []ReadResult, z Zxid, err error) {
	if err := l.checkHosted("multi read"); err != nil {
		return nil, 0, err
	}
	m := multiRead{reads: reads, results: make([]ReadResult, len(reads)), found: make([]*string, len(reads))}
	few := true
	err = l.read(ctx, "multi read", "", func(t *state.State) Code {
		z = t.Zxid
		for i := 0; i < len(reads) && few; i++ {
			path := orRoot(reads[i].Path)
			n, code := l.h.find(t, path)
			few = i < 4*state.Chunk && (code != 0 || !reads[i].Children || m.names+n.NumChildren() <= countAtOnce)
			if !few {
				break
			}
			if code != 0 {
				m.results[i].Code = code
			} else if code = m.take(i, path, &n.Content, countAtOnce); code != 0 {
				return code
			}
		}
		return 0
	})
	if err == nil && !few { // once more, a little at a time
		m = multiRead{reads: reads, results: make([]ReadResult, len(reads)), found: make([]*string, len(reads))}
		err = l.view(ctx, func(v *hostedView) error {
			z = v.zxid()
			return m.run(ctx, v)
		})
	}
	l.h.sm.stats.scanned.Add(int64(m.names))
	if err != nil {
		return nil, z, err
	}
	for i, data := range m.found {
		if data != nil {
			m.results[i].Data = []byte(*data)
		}
	}
	return m.results, z, nil
}

// multiRead is one under way.
type multiRead struct {
	reads   []ReadRequest
	results []ReadResult
	found   []*string // data, copied after the lock is released
	size    int       // of the answers
	names   int       // in them
}

// run answers all requests from a View.
func (m *multiRead) run(ctx context.Context, v *hostedView) error {
	for i := 0; i < len(m.reads); {
		if ctx.Err() != nil {
			return ctxError("multi read", "", ctx)
		}
		err := v.read("multi read", "", func() Code {
			for room := state.Chunk; i < len(m.reads) && room > 0; room-- {
				path := orRoot(m.reads[i].Path)
				c, code := v.find(target{path: path, full: path})
				if code == ErrBadArguments {
					code = ErrNoNode // nothing can be there
				}
				if m.results[i].Code = code; code == 0 {
					before := m.names
					code = m.take(i, path, c, 4*state.Chunk)
					if room -= m.names - before; code == ErrThrottled {
						return 0 // there are more names
					} else if code != 0 {
						return code
					}
				}
				i++
			}
			return 0
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// take answers request i with at most limit more names. It returns ErrThrottled
// if there are more, and the caller then calls it again.
func (m *multiRead) take(i int, path string, c *state.Content, limit int) Code {
	r, inner := &m.results[i], c.Stat()
	r.Stat = publicStat(inner)
	if !m.reads[i].Children {
		if !c.Null {
			data := c.Data()
			m.found[i] = &data
		}
		m.size += len(c.Data())
	} else {
		after := ""
		if len(r.Names) > 0 {
			after = r.Names[len(r.Names)-1]
		} else {
			r.Names = make([]string, 0, min(c.NumChildren(), (maxMultiRead-m.size)/2))
		}
		state.ChildrenAfter(c, path, after, func(n *state.Znode) bool {
			r.Names = append(r.Names, state.BaseName(n.Path()))
			m.names++
			m.size += len(n.Path()) - len(path)
			limit--
			return m.size <= maxMultiRead && limit > 0
		})
	}
	switch {
	case m.size > maxMultiRead:
		return ErrTooLarge
	case m.reads[i].Children && len(r.Names) < c.NumChildren():
		return ErrThrottled
	}
	return 0
}

// AddAuth adds identities to the session, for all its later requests. It
// believes what it is given. So a listener may only pass on digest credentials
// from a client, and has to state the other schemes itself.
func (l *Listener) AddAuth(ctx context.Context, auth ...Auth) error {
	if err := l.checkHosted("auth"); err != nil {
		return err
	}
	out, err := l.addAuth(ctx, auth)
	ids, _ := l.h.sm.identities(auth)
	l.s.audit.recordAuth(l.s.handle, auth, ids, out, err)
	return err
}

func (l *Listener) addAuth(ctx context.Context, auth []Auth) (out state.Outcome, err error) {
	if err := l.s.begin(ctx, "auth", ""); err != nil {
		return out, err
	}
	ids, err := l.h.sm.identities(auth)
	if err != nil {
		return out, err
	}
	if local, err := l.h.addLocal(ids); local {
		return out, err
	}
	if err := checkIdentities("auth", state.Joined(l.s.identities(), ids)); err != nil {
		return out, err
	}
	if l.s.readOnly {
		l.s.addIdentities(ids)
		return out, nil
	}
	out, err = request(ctx, l.h.sm.ensemble, "auth", &state.Request{
		Kind: state.ReqAuth, Session: l.s.id, AttachZxid: l.h.mark, IDs: ids,
	})
	if err == nil {
		l.s.addIdentities(ids)
	}
	return out, err
}

func (l *handle) addIdentities(ids []state.Identity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := state.Joined(l.identities(), ids)
	l.ids.Store(&all)
}

// Identities returns the session's identities.
func (l *Listener) Identities() []Identity {
	have := l.s.identities()
	ids := make([]Identity, len(have))
	for i, id := range have {
		ids[i] = Identity(id)
	}
	return ids
}
