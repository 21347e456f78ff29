// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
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

	// Attached reports the identities that the session has on a new connection.
	Attached(ids []state.Identity)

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
	ids      []state.Identity // of the last Welcome
	digests  []string         // that Dialer.Auth gave last
	ensemble Ensemble         // of the session
	failures int              // attempts since a member last renewed the lease or answered a call
	timeouts int              // attempts and connections that ran out of patience since the last renewal

	mu      sync.Mutex  // guards the fields below
	conn    *connection // nil while there is none
	err     error       // why calls fail; nil while the session may be alive
	failure error       // why there is no connection
	lastID  uint64
	calls   map[uint64]*call
	watches map[uint64]*Watch
	window  window
	zxid    state.Zxid // of the last reply
	now     int64      // the ensemble's time in the last reply
	heard   time.Time  // when that arrived
	shown   int64      // the newest time that Now has returned, or would have
	stale   bool       // what the last renewal said of its member

	newestEvent state.Zxid
	maxRequest  int // bytes that the last member took

	viewsTaken, syncsTaken, pagesTaken atomic.Uint64 // count those that a member had room for
}

// connection is the Link's state on one Conn.
type connection struct {
	*Conn
	server    string
	lastWrite uint64        // of the Welcome
	patience  time.Duration // for a renewal
	old       bool          // the member speaks only oldVersion

	// Guarded by the Link's mutex.
	timer    *time.Timer // of the next renewal
	renewal  uint64      // the ID of the one that is under way, or 0
	renewing time.Time   // when it was sent
	arrived  bool        // the member has it, and waits for the leader
	silent   bool        // it was not answered in time
	expired  bool        // the member has said so of the session; only the reader writes it
}

// NewLink returns a Link that has no session yet.
func NewLink(d Dialer, home *Home, owner Owner) *Link {
	l := &Link{
		members: rotation{Dialer: d, home: home}, home: home, owner: owner, stopped: make(chan struct{}),
		calls: map[uint64]*call{}, watches: map[uint64]*Watch{}, maxRequest: MaxRequest,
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
	l.ids = w.Identities
	opened(&w, sent.Add(w.Lease))
	go l.run(l.adopt(c, &w))
	return nil
}

// run serves one connection after the other, until the session is over.
func (l *Link) run(cn *connection) {
	defer close(l.stopped)
	for {
		err := l.read(cn)
		ended := err == nil
		if ended {
			l.owner.Ended(nil)
			cn.Send(&Request{Kind: KindClose}) // a restore need not wait for this lease
			cn.Flush()
		} else if l.life.Err() == nil {
			if errors.Is(err, errSilent) {
				l.timeouts++
			}
			l.failed(fmt.Errorf("lost the connection to %s: %w", cn.server, err))
		}
		l.drop(cn)
		if ended {
			l.end(nil, func(c *call) bool { return c.ID <= cn.lastWrite })
			return
		}
		if cn.expired { // End was lost, and perhaps replies before it
			l.owner.Ended(nil)
			l.end(nil, func(c *call) bool { return c.sent })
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
		l.owner.Attached(w.Identities)
		cn = l.adopt(c, &w)
		if !slices.Equal(l.ids, w.Identities) {
			l.ids = w.Identities
			l.accessChanged(w.Zxid)
		}
		l.owner.Renewed(sent.Add(w.Lease))
	}
}

// adopt makes c the connection that requests go to.
func (l *Link) adopt(c *Conn, w *Welcome) *connection {
	cn := &connection{Conn: c, server: l.members.last, lastWrite: w.LastWrite, patience: l.patience(), old: w.Old}
	interval := l.interval()
	if !w.Old {
		c.Pace(w.Timeout)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn, l.failure, l.maxRequest = cn, nil, requestLimit(w.Limits)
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
		w.early = nil
		if w.live {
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
	if cn.renewal != 0 {
		// A timer's goroutine jumps the run queue. On a busy host, the reader of the answer may still be in it.
		l.mu.Unlock()
		runtime.Gosched()
		l.mu.Lock()
	}
	if l.conn != cn {
		l.mu.Unlock()
		return
	}
	cn.timer.Reset(interval)
	if cn.renewal != 0 {
		waited := time.Since(cn.renewing)
		if !cn.arrived && !cn.expired {
			waited = min(waited, cn.Silence())
		}
		overdue := waited >= cn.patience
		cn.silent = overdue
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

// read handles what the member sends until the connection fails. It returns nil
// if the member has said that the session is over.
func (l *Link) read(cn *connection) error {
	for {
		b, err := cn.Read(MaxReply)
		if err != nil {
			l.mu.Lock()
			defer l.mu.Unlock()
			if cn.silent {
				return errSilent
			}
			return err
		}
		m, err := ReadResponse(b, l.asBytes)
		if err != nil {
			return err
		}
		switch m := m.(type) {
		case *Event:
			if m.Type != watch.EventSession {
				l.handleEvent(m)
				continue
			}
			l.mu.Lock()
			cn.expired = true
			l.mu.Unlock()
		case *Reply:
			if !l.handleReply(cn, m) {
				return zkerr.Reject("set a watch again", "", m.Code, m.Reason)
			}
		case End:
			return nil
		}
	}
}

// asBytes reports whether the caller of a request wants its data as bytes.
func (l *Link) asBytes(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.calls[id]
	return c != nil && c.asBytes
}

// handleReply reports whether the connection is still of use.
func (l *Link) handleReply(cn *connection, p *Reply) bool {
	l.mu.Lock()
	l.noteLocked(p.Zxid, p.Now)
	if p.ID == cn.renewal {
		sent := cn.renewing
		cn.arrived, l.stale = true, p.Stale
		l.mu.Unlock()
		if !p.More {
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
		l.failures = 0
		if !c.left {
			c.woken = cn.Conn
			cn.expect()
		}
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
	l.failures = 0
	// While a long message is under way, timeouts must keep growing until it gets through.
	if cn.Drained() && !cn.Receiving() {
		l.timeouts = 0
	}
	l.home.learnMembers(l.ensemble, p.Names)
	// The member measured after sent, so this lease ends before its own.
	l.owner.Renewed(sent.Add(time.Duration(p.N)))
	l.mu.Lock()
	defer l.mu.Unlock()
	cn.renewal = 0 // cleared only now, or Renewing would hide a clock jump from Renewed
	cn.timer.Reset(l.interval() - time.Since(sent))
}

// noteLocked takes what a reply tells of the ensemble. Its time may be old, if
// the reply was held up, or if its member has been through an outage or a restart.
func (l *Link) noteLocked(zxid state.Zxid, now int64) {
	if l.now != 0 {
		l.advanceLocked()
	}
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
// clock. It never goes back, even from a time that nobody has asked for.
func (l *Link) Now() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.advanceLocked()
	return time.UnixMilli(l.shown)
}

func (l *Link) advanceLocked() { l.shown = max(l.shown, l.now+time.Since(l.heard).Milliseconds()) }

// Connection returns the address of the member that hosts the session. Without
// one it returns why.
func (l *Link) Connection() (server string, failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		return "", l.failure
	}
	return l.conn.server, nil
}

// Zxid returns the newest zxid that a member has shown.
func (l *Link) Zxid() state.Zxid {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.zxid
}
