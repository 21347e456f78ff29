// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Owner is the session that a Link serves. The Link holds no lock when it calls
// these methods, and they must not block.
type Owner interface {
	// Renewing is called before the Link asks for a lease, when no such request
	// is under way.
	Renewing()

	// Renewed reports that the session cannot expire before deadline.
	Renewed(deadline time.Time)

	// Ended reports that the session is over. Calls fail only after that. cause
	// is an ErrOtherHistory, or nil for any other end.
	Ended(cause error)
}

// Link connects one session to the ensemble, through one member at a time. Its
// methods are safe for concurrent use. It has one goroutine, which reads.
//
// Invariant: a new connection first attaches the session, then resumes all
// watches, and then resends all open calls in their order. So the client gets
// the events that it has missed before any reply, and the member knows the
// outcome of every earlier copy of a write.
type Link struct {
	owner   Owner
	home    *Home
	life    context.Context
	stop    context.CancelFunc
	stopped chan struct{}

	// These belong to the goroutine that connects.
	members  rotation
	hello    Hello
	ensemble Ensemble // of the session
	failures int      // attempts since a member last renewed the lease

	mu      sync.Mutex  // guards the fields below
	conn    *connection // nil while there is none
	err     error       // why calls fail; nil while the session may be alive
	lastID  uint64
	calls   map[uint64]*call
	watches map[uint64]*Watch
	window  window
	zxid    state.Zxid // of the last reply
	now     int64      // the ensemble's time in the last reply
	heard   time.Time  // when that arrived
	shown   int64      // the newest time that Now has returned
	stale   bool       // what the last renewal said of its member

	newestEvent state.Zxid
}

// connection is the Link's state on one Conn.
type connection struct {
	*Conn
	lastWrite uint64        // of the Welcome
	patience  time.Duration // for a renewal
	old       bool          // the member speaks only oldVersion

	// Guarded by the Link's mutex.
	timer    *time.Timer // of the next renewal
	renewal  uint64      // the ID of the one that is under way, or 0
	renewing time.Time   // when it was sent
	arrived  bool        // the member has it, and waits for the leader
}

// NewLink returns a Link that has no session yet.
func NewLink(d Dialer, home *Home, owner Owner) *Link {
	l := &Link{
		members: rotation{Dialer: d}, home: home, owner: owner, stopped: make(chan struct{}),
		calls: map[uint64]*call{}, watches: map[uint64]*Watch{},
	}
	l.life, l.stop = context.WithCancel(context.Background())
	return l
}

// Open opens a session, and calls opened with the end of its first lease before
// it calls the Owner again. It tries until ctx is canceled or a member refuses.
func (l *Link) Open(ctx context.Context, hello Hello, opened func(w *Welcome, lease time.Time)) error {
	l.hello, l.ensemble = hello, l.home.get()
	c, w, sent, err := l.connect(ctx)
	if err != nil {
		l.stop()
		return err
	}
	l.hello.Session, l.hello.Password, l.hello.Timeout = w.Session, w.Password, w.Timeout
	opened(&w, sent.Add(w.Lease))
	go l.run(l.adopt(c, &w))
	return nil
}

// run serves one connection after the other, until the session is over.
func (l *Link) run(cn *connection) {
	defer close(l.stopped)
	for {
		ended := l.read(cn)
		if ended {
			l.owner.Ended(nil)
			cn.Send(&Request{Kind: KindClose}) // a restore need not wait for this lease
			cn.Flush()
		}
		l.drop(cn)
		if ended {
			l.end(nil, func(c *call) bool { return c.ID <= cn.lastWrite })
			return
		}
		l.failures++
		c, w, sent, err := l.connect(l.life)
		if err != nil {
			var cause error
			if e := err.(*zkerr.Error); errors.Is(e.Err, state.ErrOtherHistory) {
				cause = e.Err
			}
			l.owner.Ended(cause)
			l.end(cause, func(c *call) bool { return c.sent })
			return
		}
		cn = l.adopt(c, &w)
		l.owner.Renewed(sent.Add(w.Lease))
	}
}

// connect tries until a member sends a Welcome. It returns when it sent the Hello.
func (l *Link) connect(ctx context.Context) (c *Conn, w Welcome, sent time.Time, err error) {
	var last error
	strays, opening := &l.members.strays, l.hello.Session == 0
	for refusals := 0; wait.Sleep(ctx, l.pause()); l.failures++ {
		c, w, sent, err = l.greet(ctx)
		if err == nil && l.ensemble.disowns(&w) {
			c.Close()
			last = fmt.Errorf("%s: %w", l.members.last, errStray)
			if l.skipStray(w.Ensemble) && !opening {
				return nil, w, sent, &zkerr.Error{Code: state.ErrSessionExpired, Err: errReplaced}
			}
			continue
		}
		strays.remove(l.members.last)
		switch code, refused := errors.AsType[state.Code](err); {
		case refused && opening:
			// Dial names no ensemble, so the refusal may be a stray address's.
			if refusals++; l.ensemble.ID == "" || refusals >= len(l.members.servers) {
				return nil, w, sent, &zkerr.Error{Code: code, Err: err}
			}
		case err != nil && (ctx.Err() == nil || last == nil):
			last = err
		case err != nil:
		case w.Code == 0:
			if clear(strays.byAddr); opening || !w.Old {
				l.ensemble = w.Ensemble
				l.home.learn(w.Ensemble)
			}
			return c, w, sent, nil
		case w.Code == state.ErrOtherHistory:
			c.Close()
			l.home.Log.Warn("the ensemble was put back to an older copy, so the session ends",
				"session", l.hello.Session, "seen", l.hello.Seen)
			return nil, w, sent, &zkerr.Error{Code: state.ErrSessionExpired, Err: state.NotOurs(l.hello.Seen)}
		case opening, w.Code == state.ErrSessionExpired:
			c.Close()
			return nil, w, sent, &zkerr.Error{Code: w.Code, Err: zkerr.Reason(w.Reason)}
		default: // the session may live on, and another member may take it
			c.Close()
		}
	}
	why := wait.Cause(ctx)
	if last != nil && !errors.Is(why, last) && !errors.Is(last, ctx.Err()) {
		why = fmt.Errorf("%w; %w", why, last)
	}
	return nil, w, sent, &zkerr.Error{Code: state.ErrUnavailable, Err: why}
}

var errStray = errors.New("the address leads to another ensemble")

const errReplaced = state.OtherHistory("the addresses lead to another ensemble now")

// skipStray notes that the last address leads to theirs. It reports whether the
// Link's own ensemble is gone. It then belongs to the successor.
func (l *Link) skipStray(theirs Ensemble) (replaced bool) {
	m := &l.members
	l.home.warnStray(m.last, l.ensemble, theirs)
	m.strays.add(m.last, theirs)
	next, replaced := m.strays.successor(m.servers)
	if replaced {
		l.home.move(l.ensemble, next)
		l.ensemble, m.strays = next, strays{}
	}
	return replaced
}

// eagerAttempts is how often the Link dials without a pause, because most
// ensembles have another member that answers at once.
const eagerAttempts = 3

// pause returns how long to wait before the next attempt. The jitter keeps the
// clients of a lost member from coming back all at once.
func (l *Link) pause() time.Duration {
	if l.failures <= eagerAttempts {
		return 0
	}
	d := min(10*time.Millisecond<<min(l.failures-eagerAttempts, 7), time.Second, l.interval())
	if l.members.strays.all(l.members.servers) { // the few answers that decide it need not take long
		d = min(d, 50*time.Millisecond)
	}
	return d/2 + rand.N(d/2+1)
}

// interval is the time between renewals. The lease survives one that is lost,
// and the move to another member after that.
func (l *Link) interval() time.Duration {
	if l.hello.Session == 0 {
		return time.Second
	}
	return l.hello.Timeout / 6
}

// patience is how long a member may take to answer. It grows with each round
// of failures, so that a slow network works in the end.
func (l *Link) patience() time.Duration {
	return max(l.interval(), 100*time.Millisecond) << min(l.failures/eagerAttempts, 2)
}

// greet makes one attempt to reach the next member. It asks a member of an
// earlier release again in the old version, if the ensemble can have one.
func (l *Link) greet(ctx context.Context) (c *Conn, w Welcome, sent time.Time, err error) {
	discover, cancel := context.WithTimeoutCause(ctx, l.patience(), errSilent)
	defer cancel()
	if err := l.members.advance(discover); err != nil {
		return nil, w, sent, err
	}
	l.mu.Lock()
	l.hello.Ensemble, l.hello.Seen = l.ensemble.ID, max(l.zxid, l.newestEvent)
	l.mu.Unlock()
	hello := l.hello
	c, w, sent, err = l.sendHello(ctx, hello)
	if err != nil || !w.Old || l.ensemble.upgraded() {
		return c, w, sent, err
	}
	c.Close()
	hello.Old = true
	return l.sendHello(ctx, hello)
}

func (l *Link) sendHello(ctx context.Context, hello Hello) (c *Conn, w Welcome, sent time.Time, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, l.patience(), errSilent)
	defer cancel()
	nc, err := l.members.Dial(ctx, l.members.last)
	if err != nil {
		return nil, w, sent, fmt.Errorf("%s: %w", l.members.last, err)
	}
	c = NewConn(nc)
	keep := context.AfterFunc(ctx, c.Abort)
	if l.hello.Session != 0 {
		l.owner.Renewing()
	}
	sent = time.Now()
	c.Send(&hello)
	b, err := c.Read(MaxHello)
	if err == nil {
		w, err = ReadWelcome(b)
	}
	if !keep() {
		err = context.Cause(ctx)
	}
	if err != nil {
		c.Close()
		return nil, w, sent, fmt.Errorf("%s gave no session: %w", l.members.last, err)
	}
	return c, w, sent, nil
}

var errSilent = errors.New("the member does not answer")

// adopt makes c the connection that requests go to.
func (l *Link) adopt(c *Conn, w *Welcome) *connection {
	cn := &connection{Conn: c, lastWrite: w.LastWrite, patience: l.patience(), old: w.Old}
	interval := l.interval()
	if !w.Old {
		c.Pace(w.Timeout)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn = cn
	l.noteLocked(w.Zxid, w.Now)
	cn.timer = time.AfterFunc(interval, func() { l.renew(cn, interval) })
	for _, id := range slices.Sorted(maps.Keys(l.watches)) {
		if w := l.watches[id]; w.since != 0 {
			cn.Send(&Request{Kind: KindResume, ID: id, Path: w.path, Watch: w.kind, N: w.token, Since: w.since})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(l.calls)) {
		l.sendLocked(l.calls[id])
	}
	if l.life.Err() != nil { // Stop did not see this connection
		cn.Abort()
	}
	return cn
}

// drop closes a connection, and fails the calls that need its views.
func (l *Link) drop(cn *connection) {
	l.mu.Lock()
	l.conn = nil
	cn.timer.Stop()
	for _, w := range l.watches {
		if w.early = nil; w.live {
			w.live, w.since = false, l.zxid
		}
	}
	for _, c := range l.calls {
		if c.View != 0 {
			l.completeLocked(c, nil, errViewLost)
		}
	}
	l.mu.Unlock()
	cn.Close()
}

// renew asks for a lease. It leaves a member that has not answered the last
// request, because that member is gone or cannot reach a leader. But as long as
// bytes come in, a request that may still be on its way only shows a slow link.
func (l *Link) renew(cn *connection, interval time.Duration) {
	l.mu.Lock()
	if l.conn != cn {
		l.mu.Unlock()
		return
	}
	cn.timer.Reset(interval)
	if cn.renewal != 0 {
		waited := time.Since(cn.renewing)
		if !cn.arrived {
			waited = min(waited, cn.Silence())
		}
		overdue := waited >= cn.patience
		if !overdue {
			cn.timer.Reset(min(cn.patience-waited, interval))
		}
		l.mu.Unlock()
		if overdue {
			cn.Abort()
		}
		return
	}
	l.lastID++
	id := l.lastID
	cn.renewal, cn.renewing, cn.arrived = id, time.Now(), false
	l.mu.Unlock()
	l.owner.Renewing()
	cn.SendAhead(&Request{Kind: KindRenew, ID: id})
}

// Stale reports whether the member that last renewed the lease was stale.
func (l *Link) Stale() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stale
}

// RenewNow asks for a lease at once, if there is a connection.
func (l *Link) RenewNow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil && l.conn.renewal == 0 {
		l.conn.timer.Reset(0)
	}
}

// read handles what the member sends until the connection fails. It reports
// whether the member has said that the session is over.
func (l *Link) read(cn *connection) (ended bool) {
	for {
		b, err := cn.Read(MaxReply)
		if err != nil {
			return false
		}
		m, err := ReadResponse(b)
		if err != nil {
			return false
		}
		switch m := m.(type) {
		case *Event:
			l.handleEvent(m)
		case *Reply:
			if !l.handleReply(cn, m) {
				return false
			}
		case End:
			return true
		}
	}
}

// handleReply reports whether the connection is still of use.
func (l *Link) handleReply(cn *connection, p *Reply) bool {
	l.mu.Lock()
	l.noteLocked(p.Zxid, p.Now)
	if p.ID == cn.renewal {
		sent := cn.renewing
		cn.arrived, l.stale = true, p.Stale
		if l.mu.Unlock(); !p.More {
			l.renewed(cn, sent, p)
		}
		return true
	}
	c, w := l.calls[p.ID], l.watches[p.ID]
	var early []*Event
	switch {
	case w == nil:
	case p.Code == 0:
		early = w.establish(p)
	case c == nil: // a watch that this member cannot resume would stay silent
		l.mu.Unlock()
		return false
	default:
		delete(l.watches, p.ID)
	}
	if c != nil {
		l.completeLocked(c, p, nil)
	}
	l.mu.Unlock()
	for _, ev := range early {
		l.handleEvent(ev)
	}
	return true
}

// renewed handles the answer to the renewal that was asked for at sent.
func (l *Link) renewed(cn *connection, sent time.Time, p *Reply) {
	if cn.Drained() && !cn.Receiving() { // else the patience must grow until a long message gets through
		l.failures = 0
	}
	// The member measured after sent, so this lease ends before its own.
	l.owner.Renewed(sent.Add(time.Duration(p.N)))
	l.mu.Lock()
	defer l.mu.Unlock()
	cn.renewal = 0 // not before: Renewing would hide a clock jump from Renewed
	cn.timer.Reset(l.interval() - time.Since(sent))
}

func (l *Link) noteLocked(zxid state.Zxid, now int64) {
	l.zxid, l.now, l.heard = max(l.zxid, zxid), now, time.Now()
}

// end fails all calls. unknown says which writes may have been applied.
func (l *Link) end(cause error, unknown func(*call) bool) {
	code := state.ErrSessionExpired
	if l.life.Err() != nil {
		code = state.ErrClosed
	}
	l.stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err, l.watches = &zkerr.Error{Code: code, Err: cause}, nil
	for _, c := range l.calls {
		l.completeLocked(c, nil, &zkerr.Error{Code: code, MaybeApplied: c.Kind == KindWrite && unknown(c), Err: cause})
	}
}

// Close asks the ensemble to close the session, after the writes that are under
// way. It reports false if ctx is canceled before the session is known to be
// over. The Link has stopped in any case.
func (l *Link) Close(ctx context.Context) (over bool) {
	_, err := l.Call(ctx, &Request{Kind: KindClose})
	l.stop()
	l.mu.Lock()
	if l.conn != nil {
		l.conn.Abort()
	}
	l.mu.Unlock()
	<-l.stopped
	return state.CodeOf(err) == state.ErrSessionExpired
}

// Now returns the ensemble's time of the last reply, continued by the monotonic
// clock. It never goes back.
func (l *Link) Now() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shown = max(l.shown, l.now+time.Since(l.heard).Milliseconds())
	return time.UnixMilli(l.shown)
}

// Zxid returns the newest zxid that a member has shown.
func (l *Link) Zxid() state.Zxid {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.zxid
}
