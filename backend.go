// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/hostclock"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// backend is all that a Session needs of the ensemble. The Session maps paths,
// adds guards, validates arguments, times its lease and makes the channels of
// its watches. It never touches the replicated state.
//
// Results are copies or immutable strings, never pointers into the tree, and
// have absolute paths. Reads take no callback or buffer where they can avoid
// it: whatever passes through an interface escapes, and a read must not
// allocate.
type backend interface {
	// sync returns once reads are as fresh as opt demands.
	sync(ctx context.Context, at target, opt ReadOption) error

	// Unless w is nil, these three also set a one-shot watch that ends with
	// ctx. No change comes between the read and the watch.
	get(ctx context.Context, at target, w *receiver) (data string, null bool, st state.Stat, err error)
	exists(ctx context.Context, at target, w *receiver) (st state.Stat, ok bool, err error)
	children(ctx context.Context, at target, w *receiver) ([]string, state.Stat, error)

	getACL(ctx context.Context, at target) ([]state.ACL, state.Stat, Zxid, error)

	// These two read the page of children that follows after, by name and by
	// sequence number. They fill buf, or the page itself if buf is nil.
	scanNames(ctx context.Context, at target, after string, buf []string) (page[string], error)
	scanNumbered(ctx context.Context, at target, after string, buf []node) (page[node], error)

	// preceding implements Session.Preceding. The path of its result is "" if
	// no sibling matches.
	preceding(ctx context.Context, at target, match func(name string) bool) (n node, readable bool, err error)

	// openView pins the present state until the View's source is released.
	openView(ctx context.Context) (*View, error)

	// watch sends w every change after the zxid that it returns, until ctx is
	// canceled.
	watch(ctx context.Context, at target, kind WatchKind, w *receiver) (Zxid, error)

	// watchCreated sends w the changes of the znode that was created at t. It
	// fails with ErrNoNode if that znode is gone. ctx limits only the call.
	watchCreated(ctx context.Context, at target, t Token, w *receiver) error

	// unwatch ends w. watchEnded reports whether w has ended, and whether the
	// end of the session was the reason.
	unwatch(w *receiver)
	watchEnded(w *receiver) (ended, lost bool)

	// changes reads the next page of the change feed at and below at. With
	// q.Wait it waits until there is a change, until the page's Stale differs
	// from the query's, or for a few seconds if only the cursor has moved.
	changes(ctx context.Context, at target, q feed.Query) (feed.Page, error)

	// submit sends a transaction and waits for its outcome. If the caller stops
	// waiting first, late gets the outcome instead, unless it is nil. The
	// outcome's Reason names the version or the quota that made a step fail.
	submit(ctx context.Context, t txn, late func(state.Outcome, error)) (state.Outcome, error)

	// renewNow asks for a heartbeat at once, because a clock has jumped. The
	// backend calls handle.renew for each heartbeat that the leader confirms.
	renewNow(jump hostclock.Jump)

	// reportSuspended logs that the lease has lapsed.
	reportSuspended()

	// close ends the session and its handle.
	close(ctx context.Context) error

	// These three answer without I/O. failure returns why the backend has
	// stopped by itself, or nil.
	now() time.Time
	lastZxid() Zxid
	failure() error
}

// viewSource reads the state that a View has pinned.
type viewSource interface {
	zxid() Zxid
	get(at target) (node, error)
	scanNames(at target, after string) (names [state.Chunk]string, n int, err error)
	prev(at target, name string) (prev string, ok bool, err error)
	walk(at target) walker
	release()
}

// walker reads a subtree page by page, parents before their children.
type walker interface {
	// next returns a page, which is valid until the next call.
	next() (nodes []node, more bool, err error)
}

// target is the znode that a call is about.
type target struct {
	op, path string // as the caller knows them, for errors
	full     string // the absolute path
}

// node is a znode as a backend returns it.
type node struct {
	path, data string
	stat       state.Stat
}

// txn is a validated transaction.
type txn struct {
	op, path      string     // for errors
	steps         []state.Op // with absolute paths, the guard's checks first
	guards        int        // how many of the steps are the guard's
	number, acked uint64     // of a client's write: see state.ReqNumbered
	size          int        // bytes of the paths, data and ACLs of the caller's steps
}

// page is one part of a scan. The first part is held by value, so scanning a
// small directory does not allocate.
type page[T any] struct {
	first [firstPage]T
	buf   []T // nil for the first part
	n     int
}

// slots returns the room that the page has. The first n slots are filled.
func (p *page[T]) slots() []T {
	if p.buf != nil {
		return p.buf
	}
	return p.first[:]
}

// add appends v, and reports whether there is room for more.
func (p *page[T]) add(v T) bool {
	slots := p.slots()
	slots[p.n] = v
	p.n++
	return p.n < len(slots)
}

// nextBuffer returns the buffer for the following page. Pages grow up to limit.
func (p *page[T]) nextBuffer(limit int) []T {
	if p.n >= limit {
		return p.buf
	}
	return make([]T, min(4*p.n, limit))
}

// firstPage is the size of a scan's first page. It is small, because many
// callers stop at the first child that matches.
const firstPage = 8

// hostedSession is the backend of a session that lives on this member.
type hostedSession struct {
	handle
	sm       *sessionManager
	mark     Zxid // of the request that opened or attached it
	name     string
	password string
	created  int64
	external bool
	sink     *receiver     // of a listener; nil without SessionConfig.Events
	scope    atomic.Uint32 // scopeEnsemble, scopeMember or scopeUpgrading; changed under order
	order    sync.Mutex    // of a local session: see lockOrder; taken before all other locks
	ended    atomic.Int64  // zxid of the request that closed it
	touched  time.Time     // when a listener last called Touch; guarded by handle.mu

	// Guarded by the watch table's mutex.
	receivers map[*receiver]struct{}
	watching  int // the weight of its watches
	over      bool
	lastACL   struct { // mayRead's last answer
		acl *state.AccessList
		ids *[]state.Identity
		may bool
	}
}

// newHosted returns a session whose lease counts from sent. Its timer does not
// run yet.
func newHosted(sm *sessionManager, id SessionID, mark Zxid, cfg SessionConfig, sent time.Time) *hostedSession {
	h := &hostedSession{sm: sm, mark: mark, name: cfg.Name, external: cfg.External, touched: sent}
	h.handle = handle{
		backend: h, clock: &sm.clock, audit: sm.audit, log: sm.log,
		id: id, timeout: cfg.Timeout, margin: sm.cfg.marginOf(cfg.Timeout),
		limits: limits{
			ephemerals: cfg.MaxEphemerals, watches: cmp.Or(cfg.MaxWatches, defaultWatches),
			txnOps: sm.cfg.MaxTxnOps, valueSize: sm.cfg.MaxValueSize, watchBuffer: sm.cfg.WatchBuffer,
		},
	}
	h.grantLease(sent.Add(h.timeout - h.margin))
	if cfg.Events != nil {
		h.sink = &receiver{session: h, sink: cfg.Events}
		h.receivers = map[*receiver]struct{}{h.sink: {}} // so it gets EventSession even without a watch
	}
	return h
}

func (h *hostedSession) info() SessionInfo {
	return SessionInfo{
		ID: h.id, Name: h.name, Member: h.sm.cfg.ID, Timeout: h.timeout, Created: time.UnixMilli(h.created),
	}
}

func (h *hostedSession) now() time.Time { return h.sm.fsm.time() }
func (h *hostedSession) lastZxid() Zxid { return h.sm.fsm.applied() }
func (h *hostedSession) failure() error { return public(h.sm.ensemble.Life.Failure()) }

func (h *hostedSession) reportSuspended() { h.sm.warnSuspended(h) }

func (h *hostedSession) renewNow(jump hostclock.Jump) {
	if jump == hostclock.Set {
		h.sm.heartbeater.clockJumped.Store(true)
	}
	h.sm.heartbeater.renewAll()
}

func (h *hostedSession) sync(ctx context.Context, at target, opt ReadOption) error {
	switch {
	case opt < 0 && !h.sm.ensemble.Reads.Fresh(ctx, time.Duration(-opt)):
		return &Error{Op: at.op, Path: at.path, Code: ErrStale}
	case opt == Linearizable && h.readOnly:
		return reject(at.op, at.path, ErrNotReadOnly, readOnlyText)
	case opt == Linearizable:
		return awaitCommitted(ctx, h.sm.ensemble, at.op, at.path)
	}
	return nil
}

// read runs fn on the state, under the read lock, and turns its code into an
// error.
func (h *hostedSession) read(ctx context.Context, op, path string, fn func(*state.State) Code) error {
	if err := awaitReadable(ctx, h.sm.ensemble, op, path); err != nil {
		return err
	}
	f, code := h.sm.fsm, Code(0)
	f.reading(func() { code = fn(f.st) })
	h.sm.stats.reads.Add(1)
	if code != 0 {
		return h.rejectRead(op, path, code)
	}
	return nil
}

// find returns a znode if the session may read it (DM-46).
func (h *hostedSession) find(st *state.State, full string) (*state.Znode, Code) {
	return st.Get(full, h.identities())
}

func (h *hostedSession) get(
	ctx context.Context, at target, w *receiver,
) (data string, null bool, st state.Stat, err error) {
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		n, code := h.find(t, at.full)
		if code != 0 {
			return code
		}
		data, null, st = n.Data(), n.Null, n.Stat()
		return h.watchOnce(w, at.full, false)
	})
	if w != nil && err == nil {
		h.sm.watches.endWith(ctx, w)
	}
	return data, null, st, err
}

func (h *hostedSession) exists(ctx context.Context, at target, w *receiver) (st state.Stat, ok bool, err error) {
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		switch n, code := h.find(t, at.full); code {
		case 0:
			st, ok = n.Stat(), true
		case ErrNoAuth:
			return code
		}
		return h.watchOnce(w, at.full, false)
	})
	if w != nil && err == nil {
		h.sm.watches.endWith(ctx, w)
	}
	return st, ok, err
}

func (h *hostedSession) children(ctx context.Context, at target, w *receiver) (_ []string, st state.Stat, err error) {
	var list lister
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		n, code := h.find(t, at.full)
		if code != 0 {
			return code
		}
		st = n.Stat()
		list.take(h.sm.fsm, n)
		return h.watchOnce(w, at.full, true)
	})
	if w != nil && err == nil {
		h.sm.watches.endWith(ctx, w)
	}
	return list.all(h.sm.fsm, h.sm.stats), st, err
}

// lister reads the names of a znode's children. It reads those of a large
// directory later and in steps, so that the listing delays no write for long.
type lister struct {
	names []string
	dir   string
	rest  *state.Content
}

// take needs the lock for reading.
func (l *lister) take(f *fsm, n *state.Znode) {
	if n.NumChildren() <= countAtOnce {
		l.names = make([]string, 0, n.NumChildren())
		l.read(&n.Content)
		return
	}
	f.detaching.Lock()
	defer f.detaching.Unlock()
	l.dir, l.rest = n.Path(), n.Detached()
}

// read adds the next names. It needs the lock for reading.
func (l *lister) read(c *state.Content) {
	after, end := "", len(l.names)+countAtOnce
	if len(l.names) > 0 {
		after = l.names[len(l.names)-1]
	}
	state.ChildrenAfter(c, l.dir, after, func(n *state.Znode) bool {
		l.names = append(l.names, state.BaseName(n.Path()))
		return len(l.names) < end
	})
}

func (l *lister) all(f *fsm, stats *counters) []string {
	if l.rest != nil {
		l.names = make([]string, 0, l.rest.NumChildren())
		for len(l.names) < cap(l.names) {
			f.reading(func() { l.read(l.rest) })
		}
	}
	stats.scanned.Add(int64(len(l.names)))
	return l.names
}

func (h *hostedSession) getACL(ctx context.Context, at target) (acl []state.ACL, st state.Stat, z Zxid, err error) {
	err = h.read(ctx, at.op, at.path, func(t *state.State) (code Code) {
		z = t.Zxid
		acl, st, code = t.GetACL(at.full, h.identities())
		return code
	})
	return acl, st, z, err
}

func (h *hostedSession) scanNames(
	ctx context.Context, at target, after string, buf []string,
) (p page[string], err error) {
	p.buf = buf
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		n, code := h.find(t, at.full)
		if code != 0 {
			return code
		}
		state.ChildrenAfter(&n.Content, at.full, after, func(c *state.Znode) bool {
			return p.add(state.BaseName(c.Path()))
		})
		h.sm.stats.scanned.Add(int64(p.n))
		return 0
	})
	return p, err
}

func (h *hostedSession) scanNumbered(
	ctx context.Context, at target, after string, buf []node,
) (p page[node], err error) {
	p.buf = buf
	var from *state.Znode
	if after != "" {
		from = state.Named(strings.TrimSuffix(at.full, "/") + "/" + after)
	}
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		n, code := h.find(t, at.full)
		if code != 0 {
			return code
		}
		passed := int64(0)
		n.Numbered(from, func(c *state.Znode) bool {
			passed++
			return !c.ACL().Allows(PermRead, h.identities()) || p.add(node{c.Path(), c.Data(), c.Stat()})
		})
		h.sm.stats.scanned.Add(passed)
		return 0
	})
	return p, err
}

func (h *hostedSession) preceding(
	ctx context.Context, at target, match func(name string) bool,
) (found node, readable bool, err error) {
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		if at.full == "/" {
			return ErrNoNode
		}
		n, code := h.find(t, at.full)
		if code != 0 {
			return code
		}
		if _, code = h.find(t, state.ParentPath(at.full)); code != 0 {
			return code
		}
		passed := int64(0)
		sibling := t.Precedes(n, func(name string) bool {
			passed++
			return match(name)
		})
		h.sm.stats.scanned.Add(passed)
		if sibling == nil {
			return 0
		}
		found.path = sibling.Path()
		if readable = sibling.ACL().Allows(PermRead, h.identities()); readable {
			found.data, found.stat = sibling.Data(), sibling.Stat()
		}
		return 0
	})
	return found, readable, err
}

// watchOnce sets a one-shot watch, unless w is nil. The caller holds the read
// lock.
func (h *hostedSession) watchOnce(w *receiver, full string, child bool) Code {
	if w == nil {
		return 0
	}
	w.session = h
	return h.sm.watches.register(w, full, child, watchOnce)
}

func (h *hostedSession) watch(ctx context.Context, at target, kind WatchKind, w *receiver) (from Zxid, err error) {
	table := h.sm.watches
	w.session = h
	err = h.read(ctx, at.op, at.path, func(t *state.State) Code {
		from = t.Zxid
		switch kind {
		case WatchSubtree:
			return table.register(w, at.full, false, watchRecursive)
		case WatchChildSet:
			return table.register(w, at.full, true, watchChildSet)
		}
		if code := table.register(w, at.full, false, watchPersistent); code != 0 {
			return code
		}
		return table.register(w, at.full, true, watchPersistent)
	})
	if err != nil {
		table.end(w, nil) // the first of two watches may be set
		return 0, err
	}
	table.endWith(ctx, w)
	return from, nil
}

func (h *hostedSession) watchCreated(_ context.Context, at target, t Token, w *receiver) error {
	w.session = h
	code := Code(0)
	h.sm.fsm.reading(func() {
		var n *state.Znode
		switch n, code = h.find(h.sm.fsm.st, at.full); {
		case code != 0:
		case Token(n.Czxid) != t:
			code = ErrNoNode
		default:
			code = h.sm.watches.register(w, at.full, false, watchPersistent)
		}
	})
	if code != 0 {
		return h.rejectRead(at.op, at.path, code)
	}
	return nil
}

func (h *hostedSession) unwatch(w *receiver) { h.sm.watches.end(w, nil) }

func (h *hostedSession) watchEnded(w *receiver) (ended, lost bool) { return h.sm.watches.hasEnded(w) }

func (h *hostedSession) submit(ctx context.Context, t txn, late func(state.Outcome, error)) (state.Outcome, error) {
	release := h.lockOrder()
	raw, err := h.encode(t)
	release()
	if err != nil {
		return state.Outcome{}, err
	}
	var explained func(state.Outcome, error)
	if late != nil {
		explained = func(out state.Outcome, err error) { late(h.explain(t, out), err) }
	}
	out, err := submit(ctx, h.sm.ensemble, t.op, t.path, ensemble.NewCall(raw), explained)
	return h.explain(t, out), err
}

// encode builds the request of a transaction. The caller has called lockOrder, so a
// request names a local session only if its upgrade is already in the queue.
func (h *hostedSession) encode(t txn) ([]byte, error) {
	q := state.Request{Kind: state.ReqTxn, Session: h.id, AttachZxid: h.mark, Ops: t.steps}
	switch {
	case t.number != 0:
		q.Kind, q.Number, q.Acked = state.ReqNumbered, t.number, t.acked
	case h.scope.Load() == scopeMember:
		q = state.Request{Kind: state.ReqLocal, IDs: h.identities(), Ops: t.steps}
	}
	size, limit := t.size, max(maxRequestBytes, h.limits.valueSize+maxRequestExtra)
	if size <= limit { // else it would be copied in vain
		raw := state.AppendRequest(make([]byte, 0, size+32*len(t.steps)+64), &q)
		if size = len(raw); size <= limit {
			return raw, nil
		}
	}
	return nil, tooLarge(t.op, t.path, "transaction of %d bytes, at most %d are allowed", size, limit)
}

const (
	maxRequestBytes = 1 << 20
	maxRequestExtra = 64 << 10 // for paths and lists around one large value
)

// explain adds the version or the quota that made a step fail. It shows a version
// only if the znode has not been set since, and nothing that the session may not
// read.
func (h *hostedSession) explain(t txn, out state.Outcome) state.Outcome {
	if out.Code != ErrBadVersion && out.Code != ErrQuotaExceeded {
		return out
	}
	i := slices.IndexFunc(out.Steps, func(r state.Result) bool { return r.Code == out.Code })
	if i < 0 || i >= len(t.steps) {
		return out
	}
	step, alone := &t.steps[i], len(t.steps) == t.guards+1
	h.sm.fsm.Read(func(st *state.State) {
		if out.Code == ErrBadVersion {
			out.Reason = "version " + strconv.Itoa(int(step.Version)) + " was expected"
			n, code := h.find(st, step.Path)
			if code == 0 && alone && step.Kind != state.SetACL && n.Mzxid <= out.Zxid {
				out.Reason += ", it is " + strconv.Itoa(int(n.Version))
			}
			return
		}
		root, quota := st.Limits(step.Path)
		out.Reason = "quota of " + root
		if _, code := h.find(st, state.QuotaPath+root+"/"+state.LimitsName); code == 0 {
			out.Reason += ": " + quota
		}
	})
	return out
}

func (h *hostedSession) close(ctx context.Context) error {
	if h.readOnly {
		h.detach()
		return nil
	}
	if local, err := h.closeLocal(); local {
		return err
	}
	if h.closing.Swap(true) {
		select {
		case <-h.done:
			return h.finishClose(&Error{Op: "close session", Code: ErrClosed, MaybeApplied: true})
		case <-ctx.Done():
			return h.finishClose(&Error{
				Op: "close session", Code: ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx),
			})
		}
	}
	if !h.endLease() {
		return h.finishClose(&Error{Op: "close session", Code: ErrClosed, Err: h.failure()})
	}
	c := ensemble.NewCall(state.AppendRequest(nil, &state.Request{Kind: state.ReqClose, Session: h.id, AttachZxid: h.mark}))
	known := func(out state.Outcome, err error) {
		if err == nil {
			if out.Code == ErrUnavailable { // the close is recorded, and takes effect later
				out.Code = 0
			}
			h.auditClose(out, nil)
			h.audit.recordEphemerals(h.id, c.Gone, out)
		}
	}
	out, err := submit(ctx, h.sm.ensemble, "close session", "", c, known)
	if known(out, err); err != nil {
		h.auditClose(out, err)
	}
	if out.Code == ErrUnavailable { // the session ends with the lease of the owner that it was taken from
		select {
		case <-h.done:
		case <-ctx.Done():
		}
		err = &Error{Op: "close session", Code: ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx)}
	}
	h.ended.Store(int64(out.Zxid))
	h.sm.dropHandle(h)
	if e, ok := errors.AsType[*Error](err); ok {
		return h.errUnlessGone(e)
	}
	if out.Code != 0 && out.Code != ErrSessionExpired {
		return &Error{Op: "close session", Code: out.Code}
	}
	return nil
}

// finishClose is errUnlessGone for a Close that sends no request of its own. It
// audits only the case that the session may live on.
func (h *hostedSession) finishClose(why *Error) error {
	err := h.errUnlessGone(why)
	if err != nil {
		h.auditClose(state.Outcome{}, err)
	}
	return err
}

// errUnlessGone returns nil if the state shows that the session is over,
// whatever ended it. Otherwise this member cannot know, and it returns why with
// a note that the session may live on.
func (h *hostedSession) errUnlessGone(why *Error) error {
	var now *state.Session
	h.sm.fsm.reading(func() { now = h.sm.fsm.st.Session(h.id) })
	switch {
	case now == nil && h.scope.Load() == scopeEnsemble:
		return nil
	case now != nil && now.AttachZxid != h.mark:
		return &Error{Op: why.Op, Code: ErrSessionMoved}
	}
	return h.mayLiveOn(why)
}

func (h *hostedSession) detach() {
	defer h.lockOrder()()
	h.closing.Store(true)
	if !h.detachLocal() {
		h.sm.dropHandle(h)
	}
}

func (h *hostedSession) openView(ctx context.Context) (*View, error) {
	v, err := h.pin(ctx)
	if err != nil {
		return nil, err
	}
	return &v.public, nil
}

// pin is openView for the member's own code, which may look into the tree.
func (h *hostedSession) pin(ctx context.Context) (*hostedView, error) {
	if err := h.read(ctx, "view", "", func(*state.State) Code { return 0 }); err != nil {
		return nil, err
	}
	return pinView(h.sm.fsm, h.sm.stats, &h.handle), nil
}

// hostedView is the source of a View of this member's state.
type hostedView struct {
	public View // held by value, to save an allocation
	fsm    *fsm
	stats  *counters
	view   *state.View
	reader *handle // whose permissions apply; nil for trusted code
}

// pinView pins the present state until release is called.
func pinView(f *fsm, stats *counters, reader *handle) *hostedView {
	v := &hostedView{fsm: f, stats: stats, reader: reader}
	v.public.source = v
	f.locked(func() { v.view = f.st.OpenView(f.st.Zxid, f.st.Now, false) })
	return v
}

func (v *hostedView) zxid() Zxid { return v.view.Zxid }
func (v *hostedView) release()   { v.fsm.Release(v.view) }

// read runs fn under the read lock, and turns its code into an error.
func (v *hostedView) read(op, path string, fn func() Code) error {
	code := ErrViewExpired
	v.fsm.reading(func() {
		if !v.view.Expired {
			code = fn()
		}
	})
	switch code {
	case 0:
		return nil
	case ErrBadArguments:
		return reject(op, path, code, state.BadPath(path))
	case ErrViewExpired:
		return reject(op, path, code, "it was open while more than 256 MiB were changed")
	}
	return reject(op, path, code, "")
}

func (v *hostedView) readable(c *state.Content) bool {
	return v.reader == nil || c.ACL().Allows(PermRead, v.reader.identities())
}

// find returns the content that a znode has in the view.
func (v *hostedView) find(at target) (*state.Content, Code) {
	if state.BadPath(at.path) != "" || state.BadPath(at.full) != "" {
		return nil, ErrBadArguments
	}
	switch _, c := v.view.Get(at.full); {
	case c == nil:
		return nil, ErrNoNode
	case !v.readable(c):
		return nil, ErrNoAuth
	default:
		return c, 0
	}
}

func (v *hostedView) get(at target) (n node, err error) {
	err = v.read(at.op, at.path, func() Code {
		c, code := v.find(at)
		if code == 0 {
			n = node{at.full, c.Data(), c.Stat()}
		}
		return code
	})
	return n, err
}

func (v *hostedView) scanNames(at target, after string) (names [state.Chunk]string, n int, err error) {
	err = v.read(at.op, at.path, func() Code {
		c, code := v.find(at)
		if code != 0 {
			return code
		}
		state.ChildrenAfter(c, at.full, after, func(child *state.Znode) bool {
			names[n] = state.BaseName(child.Path())
			n++
			return n < len(names)
		})
		v.stats.scanned.Add(int64(n))
		return 0
	})
	return names, n, err
}

func (v *hostedView) prev(at target, name string) (prev string, ok bool, err error) {
	err = v.read(at.op, at.path, func() Code {
		c, code := v.find(at)
		if code != 0 {
			return code
		}
		if n := state.ChildBefore(c, at.full, name); n != nil {
			prev, ok = state.BaseName(n.Path()), true
			v.stats.scanned.Add(1)
		}
		return 0
	})
	return prev, ok, err
}

func (v *hostedView) walk(at target) walker { return &hostedWalker{view: v, root: at} }

// hostedWalker walks a subtree of a hostedView.
type hostedWalker struct {
	view   *hostedView
	root   target
	walker *state.Walker   // nil before the first page
	hidden string          // the last znode that the session may not read
	first  [firstPage]node // backs page while that is enough
	page   []node
}

// visit calls fn for the znodes of the next page, readable or not, under the
// read lock.
func (w *hostedWalker) visit(fn func(*state.Znode, *state.Content)) (more bool, err error) {
	v := w.view
	err = v.read(w.root.op, w.root.path, func() Code {
		if w.walker == nil {
			if _, code := v.find(w.root); code != 0 {
				return code
			}
			w.walker = state.NewWalker(v.view, w.root.full)
		}
		passed := int64(0)
		for ; passed < state.Chunk; passed++ {
			n, c := w.walker.Next()
			if n == nil {
				break
			}
			fn(n, c)
		}
		v.stats.scanned.Add(passed)
		more = passed == state.Chunk
		return 0
	})
	return more, err
}

func (w *hostedWalker) next() (nodes []node, more bool, err error) {
	if w.page == nil {
		w.page = w.first[:]
	}
	w.page = w.page[:0]
	more, err = w.visit(func(z *state.Znode, c *state.Content) {
		switch {
		case w.hidden != "" && state.Within(w.hidden, z.Path()):
		case !w.view.readable(c):
			w.hidden = z.Path()
		default:
			if len(w.page) == firstPage {
				w.page = slices.Grow(w.page, state.Chunk-firstPage)
			}
			w.page = append(w.page, node{z.Path(), c.Data(), c.Stat()})
		}
	})
	return w.page, more, err
}
