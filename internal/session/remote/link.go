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

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Owner is the interface through which a Link notifies the session that it
// serves. The Link holds no lock when it calls these methods, and they must not
// block.
type Owner interface {
	// Renewing is called before the Link requests a new lease. No other such
	// request is in flight at that time.
	Renewing()

	// Renewed reports that the session cannot expire before deadline.
	Renewed(deadline time.Time)

	// Attached reports the identities that the session has on a new connection.
	Attached(ids []state.Identity)

	// Ended tells the Owner that the session has ended. The Link calls Ended
	// first, and only then fails calls because the session has ended. If the
	// ensemble was rolled back or replaced, the cause argument matches
	// ErrOtherHistory. Otherwise it is nil.
	Ended(cause error)
}

// Link connects one session to the ensemble, through one member at a time, and
// reconnects when a connection fails. Its methods are safe for concurrent use.
// It runs one goroutine, which connects and reads.
//
// Invariant: on a new connection, the Link first attaches the session, then
// resumes all watches, and then resends all pending calls in their original
// order. This ensures that the client gets the events that it has missed before
// any reply, and that the member knows the outcome of every write that was
// already sent on an earlier connection.
type Link struct {
	owner   Owner
	home    *Home
	life    context.Context
	stop    context.CancelFunc
	stopped chan struct{}

	// These fields are used only by the goroutine that connects.
	members  rotation
	hello    Hello
	ids      []state.Identity // the identities in the last Welcome
	digests  []string         // the credentials that Dialer.Auth returned last
	ensemble Ensemble         // the session's ensemble
	failures int              // attempts since a member last renewed the lease or answered a call
	timeouts int              // attempts and connections that timed out since the last renewal

	mu      sync.Mutex  // guards the fields below
	conn    *connection // nil while there is none
	err     error       // why calls fail; nil while the session may be alive
	failure error       // why there is no connection
	lastID  uint64
	calls   map[uint64]*call
	watches map[uint64]*Watch
	window  window
	zxid    state.Zxid // the highest zxid in any reply
	now     int64      // the ensemble's time in the last reply
	heard   time.Time  // when the last reply arrived
	shown   int64      // the latest time that Now has returned, or would have if it had been called
	stale   bool       // whether the member reported itself stale in the last renewal

	newestEvent state.Zxid
	maxRequest  int // the request size limit of the most recent member

	viewsTaken, syncsTaken, pagesTaken atomic.Uint64 // count requests that were not throttled; see callWhenRoom

	abandoned session.Abandoned // locks itself
}

// connection holds the Link's state for one connection to a member.
type connection struct {
	*Conn
	server    string
	lastWrite uint64        // LastWrite of the Welcome
	patience  time.Duration // how long to wait for the reply to a renewal

	// Guarded by the Link's mutex.
	timer    *time.Timer // fires when the next renewal is due
	renewal  uint64      // the ID of the renewal in flight, or 0
	renewing time.Time   // when that renewal was sent
	arrived  bool        // the member has received the renewal, and is waiting for the leader
	silent   bool        // the renewal was not answered in time
	expired  bool        // the member has reported that the session expired; only the reader writes it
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

// Open opens a session. It keeps trying until ctx is canceled or a member
// rejects the session. On success it calls opened with the member's Welcome and
// the deadline of the first lease, before it calls any further method of the
// Owner.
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

// run reads from the current connection, and reconnects whenever the connection
// fails, until the session has ended.
func (l *Link) run(cn *connection) {
	defer close(l.stopped)
	for {
		err := l.read(cn)
		ended := err == nil
		if ended {
			l.owner.Ended(nil)
			// Confirm that our lease has ended, so that a restore need not wait
			// for it.
			cn.Send(&Request{Kind: KindClose})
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
		if cn.expired { // the End message was lost, and perhaps replies before it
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

// adopt makes c the Link's current connection. It starts the renewal timer,
// resumes the watches and resends the pending calls.
func (l *Link) adopt(c *Conn, w *Welcome) *connection {
	cn := &connection{Conn: c, server: l.members.last, lastWrite: w.LastWrite, patience: l.patience()}
	interval := l.interval()
	c.Pace(w.Timeout)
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
	if l.life.Err() != nil { // the Link was stopped before it had this connection
		cn.Abort()
	}
	return cn
}

// drop closes a connection, and fails the pending calls that read from views,
// because views do not survive their connection. It also fails the calls that read
// ahead, which would otherwise pile up during an outage.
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
		if c.View != 0 || c.ahead {
			l.completeLocked(c, nil, errViewLost)
		}
	}
	l.mu.Unlock()
	cn.Close()
}

// renew is called by the connection's timer to request a new lease.
//
// The previous renewal may still be unanswered. If it has been for as long as
// cn.patience, the member is either down or unable to reach a leader. renew
// then aborts the connection, so that the Link moves to another member.
//
// There is one exception, for a network that is merely slow. renew keeps
// waiting if the renewal may still be on its way to the member, provided that
// data from the member is still arriving.
func (l *Link) renew(cn *connection, interval time.Duration) {
	l.mu.Lock()
	if cn.renewal != 0 {
		// The reply to the previous renewal may have arrived without having
		// been read yet. On a busy host, the goroutine that reads replies may
		// still be waiting for a CPU, because Go runs this timer's goroutine
		// first. Let other goroutines run before deciding that the reply is
		// overdue.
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

// Stale reports whether the member that last renewed the lease was stale,
// meaning that it was not known to be up to date with the leader.
func (l *Link) Stale() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stale
}

// RenewNow requests a new lease immediately, provided that there is a
// connection and no renewal is already in flight.
func (l *Link) RenewNow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil && l.conn.renewal == 0 {
		l.conn.timer.Reset(0)
	}
}

// read processes the member's messages until the connection fails. It returns
// nil if the member reports that the session has ended.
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

// asBytes reports whether the caller of the request with this ID wants the
// znode's data as a byte slice instead of a string.
func (l *Link) asBytes(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.calls[id]
	return c != nil && c.asBytes
}

// handleReply processes a reply from the member. It returns false if the Link
// should give up this connection.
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
	case c == nil: // the member could not resume a watch, which would never fire again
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

// renewed processes the final reply to a lease renewal that was sent at the
// time sent.
func (l *Link) renewed(cn *connection, sent time.Time, p *Reply) {
	l.failures = 0
	// Don't reset the count of timeouts while a long message is in transit. The
	// Link's timeouts have to keep growing until that message gets through.
	if cn.Drained() && !cn.Receiving() {
		l.timeouts = 0
	}
	l.home.learnMembers(l.ensemble, p.Names)
	// p.N is the time that was left on the member's lease when the member
	// handled the renewal. The client counts p.N from the earlier moment at
	// which it sent the renewal, so the client's lease ends before the
	// member's.
	l.owner.Renewed(sent.Add(time.Duration(p.N)))
	l.mu.Lock()
	defer l.mu.Unlock()
	cn.renewal = 0 // cleared only now, or a new call to Renewing could hide a clock jump from Renewed
	cn.timer.Reset(l.interval() - time.Since(sent))
}

// noteLocked records the zxid and the ensemble's time from a reply.
//
// The Now method must never go backwards, but the reply's time can be earlier
// than Now's current estimate. That happens if the reply was delayed, or if the
// member has been through an outage or a restart. noteLocked therefore first
// saves the current estimate in l.shown, which is a lower bound on what Now
// returns.
func (l *Link) noteLocked(zxid state.Zxid, now int64) {
	if l.now != 0 {
		l.advanceLocked()
	}
	l.zxid, l.now, l.heard = max(l.zxid, zxid), now, time.Now()
}

// end stops the Link, and fails all pending and future calls. For each pending
// write, unknown reports whether it may have been applied.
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

// Close asks the ensemble to close the session after the writes that are in
// flight. It returns false if ctx is canceled before the session is known to
// have ended. In either case, the Link has stopped when Close returns.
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

// Now estimates the ensemble's time, as the time in the last reply plus the
// time that has since passed on the monotonic clock. The estimate never goes
// backwards, even across periods in which nobody calls Now.
func (l *Link) Now() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.advanceLocked()
	return time.UnixMilli(l.shown)
}

func (l *Link) advanceLocked() { l.shown = max(l.shown, l.now+time.Since(l.heard).Milliseconds()) }

// Connection returns the address of the member that hosts the session. If the
// Link is not connected, it returns the reason instead.
func (l *Link) Connection() (server string, failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		return "", l.failure
	}
	return l.conn.server, nil
}

// Zxid returns the highest zxid that any member has reported in a reply or a
// Welcome.
func (l *Link) Zxid() state.Zxid {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.zxid
}
