// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/remote"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Limits on what one remote session can cost its member.
const (
	maxViews      = 1024
	maxWaits      = 1024 // syncs and feeds
	maxWrites     = state.MaxKeptWrites
	maxWriteBytes = 2 * state.MaxEntryBytes

	helloTimeout = 10 * time.Second
)

// ServeSession hosts the session of a Remote, until
// the connection fails, the session ends or ctx is canceled. It then closes nc. A
// session that has not ended lives on, and its client attaches it elsewhere. Most
// programs use wire.Server, which calls this method.
//
// cfg has what the listener knows of the client: Auth are the identities that it
// has verified, and Name comes before the client's own name. MaxEphemerals and
// MaxWatches limit what the client may ask for. The other fields are ignored.
//
// The error is nil if the session has ended. Otherwise it says why the connection
// has: ErrMarshalling means that the client broke the protocol.
func (m *Member) ServeSession(ctx context.Context, nc net.Conn, cfg SessionConfig) error {
	if ctx == nil || nc == nil {
		return reject("serve session", "", ErrBadArguments, "nil context or connection")
	}
	c := &servedSession{conn: remote.NewConn(nc), idle: make(chan struct{}, 1), held: map[uint64]holding{}}
	defer c.conn.Close()
	c.ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	defer context.AfterFunc(c.ctx, c.conn.Abort)()
	err := c.greet(m.sessions, cfg)
	if err == nil {
		err = c.serve()
	}
	if _, ok := errors.AsType[*Error](err); ok || err == nil {
		return err
	}
	code := ErrUnavailable
	if errors.Is(err, remote.ErrMalformed) {
		code = ErrMarshalling
	}
	return &Error{Op: "serve session", Code: code, Err: err}
}

// servedSession is the member's end of a remote session's connection. One
// goroutine reads the requests and answers those that need not wait.
//
// Invariant: a request gets a reply only if another member would not do better.
// Otherwise the connection ends, and the client sends the request again.
type servedSession struct {
	conn    *remote.Conn
	ctx     context.Context // ends with the connection
	cancel  context.CancelCauseFunc
	s       *Session
	h       *hostedSession
	history state.WriteHistory // as of the attach
	expired atomic.Bool
	work    sync.WaitGroup // the goroutines of waits
	idle    chan struct{}  // capacity 1: no write is in progress

	mu                 sync.Mutex // guards the fields below; never held while taking another lock
	held               map[uint64]holding
	views, waits       int
	writes, writeBytes int
}

// holding is what a request has begun. One field is set.
type holding struct {
	watch *receiver
	view  *hostedView
	wait  context.CancelFunc
}

// greet opens or attaches the session.
func (c *servedSession) greet(sm *sessionManager, cfg SessionConfig) error {
	c.conn.SetTimeout(helloTimeout)
	b, err := c.conn.Read(remote.MaxHello)
	if err != nil {
		return err
	}
	hello, err := remote.ReadHello(b)
	switch {
	case errors.Is(err, remote.ErrVersion):
		err = &Error{Op: "new session", Code: ErrUnimplemented, Err: err}
	case err != nil:
		return err
	default:
		c.h, err = c.host(sm, &hello, cfg)
	}
	var ours remote.Ensemble
	sm.fsm.reading(func() { ours = remote.Ensemble{ID: sm.fsm.st.Cluster, Format: sm.fsm.st.Feature} })
	if err != nil {
		if code := CodeOf(err); code == ErrSessionExpired || !movesClient(code) && code != ErrThrottled {
			c.conn.Reply(&remote.Welcome{Old: hello.Old, Ensemble: ours, Code: code, Reason: reasonOf(err)})
		}
		return err
	}
	h := c.h
	c.s = &Session{handle: &h.handle}
	sm.fsm.reading(func() {
		if rec := sm.fsm.st.Session(h.id); rec != nil && rec.AttachZxid == h.mark {
			c.history = rec.Writes
		} else {
			err = ErrSessionMoved
		}
	})
	if err != nil {
		return err
	}
	c.conn.SetTimeout(h.timeout)
	c.conn.Reply(&remote.Welcome{
		Old: hello.Old, Ensemble: ours,
		Session: h.id, Password: h.password, Timeout: h.timeout, Margin: h.margin, Lease: c.lease(),
		Identities: h.identities(), Ephemerals: h.limits.ephemerals, Watches: h.limits.watches,
		TxnOps: h.limits.txnOps, ValueSize: h.limits.valueSize, WatchBuffer: h.limits.watchBuffer,
		LastWrite: c.history.Last, Zxid: h.lastZxid(), Now: h.now().UnixMilli(),
	})
	return nil
}

func (c *servedSession) host(sm *sessionManager, hello *remote.Hello, known SessionConfig) (*hostedSession, error) {
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	if err := checkHistory(ctx, sm, hello); err != nil {
		return nil, err
	}
	hasFormat := func() (ok bool) {
		sm.fsm.reading(func() { ok = sm.fsm.st.Feature >= state.FormatClients })
		return ok
	}
	if !hasFormat() {
		// The format rises with a log entry, and an idle ensemble may have had
		// none since its last member was upgraded.
		if _, err := request(ctx, sm.ensemble, "new session", &state.Request{Kind: state.ReqLocal}); err != nil {
			return nil, err
		}
		if !hasFormat() {
			return nil, reject("new session", "", ErrUnimplemented, "upgrade all members to use remote sessions")
		}
	}
	atMost := func(asked, limit int) int { return min(cmp.Or(asked, limit), limit) }
	// The name is never "shared": a member closes those sessions when it restarts.
	name := strings.Join(strings.Fields("client "+known.Name+" "+hello.Name), " ")
	cfg := SessionConfig{
		Timeout: hello.Timeout, Name: strings.ToValidUTF8(name[:min(len(name), state.MaxSessionName)], ""),
		Auth: slices.Clip(known.Auth), External: true, Events: c.sessionEnded,
		MaxEphemerals: atMost(hello.MaxEphemerals, cmp.Or(known.MaxEphemerals, sm.cfg.MaxEphemerals)),
		MaxWatches:    atMost(hello.MaxWatches, cmp.Or(known.MaxWatches, defaultWatches)),
	}
	for _, cred := range hello.Digests {
		cfg.Auth = append(cfg.Auth, Auth{state.SchemeDigest, []byte(cred)})
	}
	if hello.Session == 0 {
		return sm.open(ctx, cfg)
	}
	if hello.Session>>56 == state.LocalID>>56 { // its writes could not be numbered
		return nil, &Error{Op: "attach", Code: ErrSessionExpired}
	}
	if err := sm.checkOpen("attach"); err != nil { // a member that shuts down takes no more clients
		return nil, err
	}
	// A killed session cannot be attached, but keeps its ephemerals until it
	// expires. Only then may the client learn that it is over.
	if sm.isKilled(hello.Session) {
		return nil, &Error{Op: "attach", Code: ErrUnavailable}
	}
	h, err := sm.attach(ctx, hello.Session, []byte(hello.Password), cfg)
	if err != nil && sm.isKilled(hello.Session) {
		return nil, &Error{Op: "attach", Code: ErrUnavailable}
	}
	return h, err
}

// checkHistory refuses a client of another ensemble, or one that has seen what
// this ensemble has lost (RS-12, RS-13).
func checkHistory(ctx context.Context, sm *sessionManager, hello *remote.Hello) error {
	if hello.Ensemble != "" && sm.fsm.cluster() == "" { // the member has applied nothing yet
		if err := awaitCommitted(ctx, sm.ensemble, "attach", ""); err != nil {
			return err
		}
	}
	if hello.Ensemble != "" && hello.Ensemble != sm.fsm.cluster() {
		return reject("attach", "", ErrClusterMismatch, "the client belongs to another ensemble")
	}
	return sm.checkZxid(ctx, "attach", hello.Seen)
}

// sessionEnded runs under the member's locks.
func (c *servedSession) sessionEnded(ev Event) {
	c.expired.Store(ev.State == StateExpired)
	c.conn.Interrupt()
}

// movesClient reports whether an error is about this member or this handle, and
// not about the request.
func movesClient(code Code) bool {
	switch code {
	case ErrSessionExpired, ErrSessionMoved, ErrClosed, ErrUnavailable, ErrNotMember, ErrWiped, ErrStalled, ErrSystem:
		return true
	}
	return false
}

func reasonOf(err error) string {
	if cause := causeOf(err); cause != nil {
		return cause.Error()
	}
	return ""
}

// serve answers requests until the connection or the session ends.
func (c *servedSession) serve() error {
	defer c.releaseAll()
	for {
		c.conn.AwaitRoom()
		b, err := c.conn.Read(remote.MaxRequest)
		if c.expired.Load() {
			return c.sendEnd()
		}
		if err != nil {
			return cmp.Or(context.Cause(c.ctx), c.s.Err(), err)
		}
		q, err := remote.ReadRequest(b)
		if err != nil && q.Kind != remote.KindWrite {
			return err
		}
		c.mu.Lock()
		_, taken := c.held[q.ID]
		c.mu.Unlock()
		switch {
		case err != nil: // a caller can build a step that does not decode, such as an unknown Cmp
			c.reply(&remote.Reply{ID: q.ID}, ErrMarshalling)
		case q.Kind == remote.KindRelease:
			c.release(q.ID)
		case taken || q.ID == 0:
			return remote.ErrMalformed
		case q.Kind == remote.KindClose:
			ctx, cancel := context.WithTimeout(c.ctx, c.h.timeout)
			err := c.h.close(ctx)
			if cancel(); err != nil {
				return err
			}
			return c.sendEnd()
		case q.Kind == remote.KindRenew:
			c.renew(q.ID)
		case q.Kind == remote.KindWrite:
			c.write(&q, len(b))
		case q.Kind == remote.KindSync || q.Kind == remote.KindChanges:
			c.startWait(q.ID, maxWaits, func(ctx context.Context, p *remote.Reply) error { return c.await(ctx, &q, p) })
		default:
			p := &remote.Reply{ID: q.ID}
			c.reply(p, c.read(&q, p))
		}
	}
}

// sendEnd tells the client that its session is over, once all its writes have
// their replies. The client then knows that the others were not applied.
func (c *servedSession) sendEnd() error {
	ctx, cancel := context.WithTimeout(c.ctx, c.h.timeout)
	defer cancel()
	for ctx.Err() == nil {
		c.mu.Lock()
		writes := c.writes
		c.mu.Unlock()
		if writes == 0 && c.ctx.Err() == nil {
			c.conn.Send(remote.End{})
			c.conn.Flush()
			c.releaseLease(ctx)
			break
		}
		select {
		case <-c.idle:
		case <-ctx.Done():
		}
	}
	return nil
}

// releaseLease passes on the client's word that its lease is over, if a restore
// waits for that. Clients of earlier releases just hang up.
func (c *servedSession) releaseLease(ctx context.Context) {
	defer context.AfterFunc(ctx, c.conn.Abort)()
	h, awaited := c.h, false
	h.sm.fsm.reading(func() { awaited = h.sm.fsm.st.AwaitsRelease(h.id, h.mark) })
	if awaited && c.conn.AwaitClose() {
		h.sm.ensemble.Leases.Release(h.id, h.mark)
	}
}

func (c *servedSession) releaseAll() {
	c.cancel(nil)
	c.conn.Close()
	c.work.Wait()
	c.h.detach() // which ends the watches
	c.mu.Lock()
	held := c.held
	c.held = nil
	c.mu.Unlock()
	for _, x := range held {
		if x.view != nil {
			x.view.release()
		}
	}
}

// complete fills in the rest of a reply. It reports false if none is to be sent.
func (c *servedSession) complete(p *remote.Reply, err error) bool {
	switch code := CodeOf(err); {
	case code == ErrSessionExpired: // sessionEnded is called, and End is the answer
		return false
	case movesClient(code):
		c.cancel(err)
		return false
	case code != 0:
		*p = remote.Reply{ID: p.ID, Code: code, Reason: reasonOf(err)}
		if errors.Is(err, ErrOtherHistory) {
			p.N = int64(ErrOtherHistory)
		}
	}
	p.Zxid, p.Now = c.h.lastZxid(), c.h.now().UnixMilli()
	return true
}

// reply is for the goroutine that reads requests.
func (c *servedSession) reply(p *remote.Reply, err error) {
	if c.complete(p, err) {
		c.conn.Reply(p)
	}
}

func (c *servedSession) hold(id uint64, x holding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held[id] = x
	if x.view != nil {
		c.views++
	}
}

// forget removes what a request holds, and returns it.
func (c *servedSession) forget(id uint64) holding {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.held[id]
	delete(c.held, id)
	if x.view != nil {
		c.views--
	}
	return x
}

func (c *servedSession) release(id uint64) {
	switch x := c.forget(id); {
	case x.watch != nil:
		c.h.unwatch(x.watch)
	case x.view != nil:
		x.view.release()
	case x.wait != nil:
		x.wait()
	}
}

// lease returns how long the member's own lease on the session lasts.
func (c *servedSession) lease() time.Duration {
	if c.s.State() != StateActive {
		return 0
	}
	return time.Until(c.s.Deadline())
}

// renew answers at once while heartbeats keep the lease fresh. Otherwise it waits
// for the leader, and a client that gets no answer moves to another member.
func (c *servedSession) renew(id uint64) {
	l := &Listener{c.s, c.h}
	l.Touch()
	if left := c.lease(); left >= (c.h.timeout-c.h.margin)/2 {
		c.reply(&remote.Reply{ID: id, N: int64(left)}, nil)
		return
	}
	c.startWait(id, maxWaits+1, func(ctx context.Context, p *remote.Reply) error {
		if err := l.Renew(ctx); CodeOf(err) != ErrSessionExpired { // a killed session keeps what is left
			p.N = int64(c.lease())
			return err
		}
		return nil
	})
}

// startWait answers a request on a goroutine of its own, unless limit of them run.
func (c *servedSession) startWait(id uint64, limit int, fn func(context.Context, *remote.Reply) error) {
	p := &remote.Reply{ID: id}
	c.mu.Lock()
	full := c.waits >= limit
	if !full {
		c.waits++
	}
	c.mu.Unlock()
	if full {
		c.reply(p, reject("", "", ErrThrottled, atMost("syncs and feeds of one client that wait", maxWaits)))
		return
	}
	ctx, cancel := context.WithCancel(c.ctx)
	c.hold(id, holding{wait: cancel})
	c.work.Go(func() {
		defer cancel()
		err := fn(ctx, p)
		c.conn.AwaitRoom()
		c.forget(id)
		c.mu.Lock()
		c.waits--
		c.mu.Unlock()
		if ctx.Err() == nil && c.complete(p, err) {
			c.conn.Send(p)
		}
	})
}

func (c *servedSession) await(ctx context.Context, q *remote.Request, p *remote.Reply) error {
	at := target{path: q.Path, full: q.Path}
	if q.Kind == remote.KindSync {
		return c.h.sync(ctx, at, ReadOption(q.N))
	}
	if err := c.s.checkPath("", q.Path, q.Path); err != nil {
		return err
	}
	page, err := c.h.changes(ctx, at, feed.Query{
		After: q.Since, Children: q.N&remote.FeedChildren != 0, Wait: q.N&remote.FeedWait != 0,
		Stale: q.N&remote.FeedStale != 0,
	})
	p.Changes, p.N, p.More, p.Stale = page.Changes, int64(page.Through), page.More, page.Stale
	if !p.Fits() {
		return reject("", "", ErrTooLarge, "a transaction has changed more than 64 MiB")
	}
	return err
}

// write proposes a transaction, unless the session's record has its outcome.
func (c *servedSession) write(q *remote.Request, size int) {
	p := &remote.Reply{ID: q.ID}
	t := txn{steps: q.Ops, guards: int(q.N)}
	answer := func(out state.Outcome, err error) {
		if err == nil && movesClient(out.Code) {
			err = out.Code
		}
		p.Outcome = c.h.explain(t, out)
		if p.Reason = p.Outcome.Reason; c.complete(p, err) {
			c.conn.Send(p)
		}
	}
	if q.ID > c.history.Last {
		if err := c.propose(q, size, answer); err != nil {
			c.reply(p, err)
		}
		return
	}
	if out, ok := c.history.Outcome(q.ID); ok {
		p.Outcome = c.h.explain(t, out)
		p.Reason = p.Outcome.Reason
	} else {
		p.Code, p.Reason = ErrUnavailable, "a member refused it, and then the connection was lost"
	}
	c.reply(p, nil)
}

// propose validates a transaction as the member's own sessions do, and enqueues it.
func (c *servedSession) propose(q *remote.Request, size int, answer func(state.Outcome, error)) error {
	changes := func(o state.Op) bool { return isChange(&o) }
	if q.N < 0 || q.N > int64(len(q.Ops)) || slices.ContainsFunc(q.Ops[:q.N], changes) {
		return reject("", "", ErrBadArguments, "a guard is not a check")
	}
	s, ops, op := c.s, make([]Op, len(q.Ops[q.N:])), "txn"
	for i := range ops {
		ops[i] = Op{&q.Ops[int(q.N)+i]}
	}
	if len(ops) == 1 {
		op = ops[0].Name()
	}
	if q.N > 0 {
		s = &Session{handle: s.handle, guard: &guard{steps: q.Ops[:q.N], lost: func(bool) error { return nil }}}
	}
	writer, began := c.h.sm.ensemble.Writes, time.Now()
	call := ensemble.NewCall(nil)
	call.After = func(out state.Outcome, err error) {
		if err != nil {
			err = &Error{Op: op, Code: CodeOf(err), MaybeApplied: call.MaybeApplied(), Err: ensemble.UnlessCode(err)}
		} else {
			writer.Record(op, len(call.Raw), time.Since(began), out.Code)
		}
		s.auditTxn(op, ops, out, err)
		if MaybeApplied(err) { // only the session's record can tell
			c.cancel(err)
		} else {
			answer(out, err)
		}
		c.countWrite(-1, -size)
	}
	t, err := s.prepare(c.ctx, op, "", ops, true)
	if t.number, t.acked = q.ID, q.Acked; err == nil {
		call.Raw, err = c.h.encode(t)
	}
	switch {
	case err != nil:
	case !c.countWrite(1, size):
		err = reject(op, "", ErrThrottled, "one client has too many writes under way")
	default:
		if err = writer.Enqueue(c.ctx, call, false); err != nil {
			c.countWrite(-1, -size)
			err = &Error{Op: op, Code: CodeOf(err), Err: ensemble.UnlessCode(err)}
		}
	}
	if err != nil {
		s.auditTxn(op, ops, state.Outcome{}, err)
	}
	return err
}

// countWrite adds to the writes in progress, unless that exceeds their limits.
func (c *servedSession) countWrite(n, size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A client may send the next write before its reply is counted here.
	if n > 0 && (c.writes > maxWrites || c.writeBytes > maxWriteBytes) {
		return false
	}
	if c.writes, c.writeBytes = c.writes+n, c.writeBytes+size; c.writes == 0 {
		wait.Signal(c.idle)
	}
	return true
}

// read answers a request that need not wait.
func (c *servedSession) read(q *remote.Request, p *remote.Reply) (err error) {
	h, at := c.h, target{path: q.Path, full: q.Path}
	if q.Kind == remote.KindOpenView {
		return c.openView(q.ID, p)
	}
	if err := c.s.beginRead(c.ctx, &at, nil); err != nil {
		return err
	}
	var w *receiver
	if q.Watch != 0 {
		w = c.relay(q)
		defer func() {
			if err != nil || w.session == nil { // the second for a request that sets no watch
				c.forget(q.ID)
			}
		}()
	}
	var n remote.Node
	switch q.Kind {
	case remote.KindGet:
		n.Data, n.Null, n.Stat, err = h.get(c.ctx, at, w)
	case remote.KindExists:
		var ok bool
		if n.Stat, ok, err = h.exists(c.ctx, at, w); !ok {
			return err
		}
	case remote.KindChildren:
		if p.Names, n.Stat, err = h.children(c.ctx, at, w); err == nil && !p.Fits() {
			c.release(q.ID)
			return reject("", "", ErrTooLarge, "the names have more than 64 MiB: use ChildrenSeq")
		}
	case remote.KindACL:
		var z Zxid
		p.ACL, n.Stat, z, err = h.getACL(c.ctx, at)
		p.N = int64(z)
	case remote.KindWatch, remote.KindResume:
		return c.watch(q, p, w)
	case remote.KindNames, remote.KindNumbered, remote.KindPreceding:
		pager := remote.Pager{Request: q, Reply: p, Reader: h.identities()}
		err = h.read(c.ctx, "", q.Path, pager.List)
		h.sm.stats.scanned.Add(int64(len(p.Nodes)))
		return err
	default:
		return c.readView(q, p)
	}
	p.Nodes = []remote.Node{n}
	return err
}

func (c *servedSession) openView(id uint64, p *remote.Reply) error {
	c.mu.Lock()
	full := c.views >= maxViews
	c.mu.Unlock()
	if full {
		return reject("", "", ErrThrottled, atMost("open views of one client", maxViews))
	}
	v, err := c.h.pin(c.ctx)
	if err == nil {
		c.hold(id, holding{view: v})
		p.N = int64(v.zxid())
	}
	return err
}

func (c *servedSession) readView(q *remote.Request, p *remote.Reply) error {
	c.mu.Lock()
	v := c.held[q.View].view
	c.mu.Unlock()
	if v == nil {
		return ErrViewExpired
	}
	at := target{path: q.Path, full: q.Path}
	if q.Kind == remote.KindViewPrev {
		name, ok, err := v.prev(at, q.After)
		if ok {
			p.Names = []string{name}
		}
		return err
	}
	return v.read("", q.Path, func() Code {
		content, code := v.find(at)
		if code == 0 {
			code = (&remote.Pager{Request: q, Reply: p, Reader: c.h.identities()}).ReadView(v.view, content)
			v.stats.scanned.Add(int64(len(p.Nodes)))
		}
		return code
	})
}

// relay returns a receiver that sends its events to the client.
func (c *servedSession) relay(q *remote.Request) *receiver {
	id, kind, marked := q.ID, q.Watch, uint64(0)
	w := &receiver{relay: true, once: kind.Once(), trusted: kind == remote.WatchCreated}
	w.sink = func(ev Event) {
		m := &remote.Event{Watch: id, Type: uint8(ev.Type), Path: ev.Path, Zxid: ev.Zxid}
		switch {
		case ev.Type == EventSession: // End says that, or the session lives on
		case kind.Once():
			c.forget(id)
			c.conn.Send(m)
		case kind != remote.WatchCreated:
			c.conn.SendEvent(m, &marked)
		case ev.Type == EventDeleted && marked == 0:
			marked++
			c.conn.Send(m)
		}
	}
	c.hold(id, holding{watch: w})
	return w
}

// watch sets a watch without a read, or sets one again after a reconnect.
func (c *servedSession) watch(q *remote.Request, p *remote.Reply, w *receiver) error {
	h, at, resume := c.h, target{path: q.Path, full: q.Path}, q.Kind == remote.KindResume
	switch {
	case w == nil || !resume && q.Watch.Once():
		return ErrBadArguments
	case !resume && q.Watch == remote.WatchCreated:
		return h.watchCreated(c.ctx, at, Token(q.N), w)
	case !resume:
		from, err := h.watch(context.Background(), at, WatchKind(q.Watch-remote.WatchNode), w)
		p.N = int64(from)
		return err
	}
	w.session = h
	return h.read(c.ctx, "", "", func(t *state.State) (code Code) {
		if missed := EventType(remote.Missed(t, q, h.identities())); missed != 0 {
			if w.sink(Event{Type: missed, Path: q.Path, Zxid: t.Zxid}); w.once {
				return 0
			}
		}
		for _, k := range resumedKeys(q) {
			code = cmp.Or(code, h.sm.watches.register(w, k.path, k.child, k.mode))
		}
		return code
	})
}

func resumedKeys(q *remote.Request) []watchKey {
	switch q.Watch {
	case remote.WatchNode:
		return WatchTypePersistent.keys(q.Path)
	case remote.WatchSubtree:
		return WatchTypePersistentRecursive.keys(q.Path)
	case remote.WatchChildSet:
		return []watchKey{{q.Path, true, watchChildSet}}
	case remote.WatchCreated:
		return []watchKey{{q.Path, false, watchPersistent}}
	}
	return []watchKey{{q.Path, q.Watch == remote.WatchOnceChildren, watchOnce}}
}
