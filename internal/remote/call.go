// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

var errViewLost = &zkerr.Error{Code: state.ErrViewExpired, Err: connectionLost{}}

// connectionLost tells a View that is worth opening again from one that was
// open for too long.
type connectionLost struct{}

func (connectionLost) Error() string { return "the connection to its member was lost" }
func (connectionLost) Unwrap() error { return state.ErrUnavailable }

// call is a request that has no reply yet.
type call struct {
	Request
	size int           // of a write, in bytes
	done chan struct{} // closed when reply or err is set

	// Guarded by the Link's mutex.
	reply  *Reply
	err    error
	conn   *connection // on which it was last sent
	sent   bool
	left   bool                       // its caller waits no more
	woken  *Conn                      // that expects its caller
	weight int                        // of a write, in the window
	late   func(state.Outcome, error) // of a write whose caller has left
}

// startLocked gives a request its ID, and sends it if there is a connection.
func (l *Link) startLocked(q *Request, size int) *call {
	l.lastID++
	c := &call{Request: *q, size: size, done: make(chan struct{})}
	c.ID = l.lastID
	l.calls[c.ID] = c
	if q.Kind == KindWrite {
		l.window.writes = append(l.window.writes, c)
	}
	l.sendLocked(c)
	return c
}

func (l *Link) sendLocked(c *call) {
	if l.conn == nil {
		return
	}
	if l.conn.old && c.needsClaims() {
		l.completeLocked(c, nil, session.RejectClaim("", ""))
		return
	}
	if err := checkSize(c.size, l.maxRequest); err != nil { // the previous member may have had a higher limit
		if c.sent && c.ID <= l.conn.lastWrite {
			err = &zkerr.Error{Code: state.ErrUnavailable, MaybeApplied: true, Err: errors.New(reasonText(err))}
		}
		l.completeLocked(c, nil, err)
		return
	}
	if c.Kind == KindWrite {
		c.Acked = l.window.writes[0].ID - 1
	}
	c.conn, c.sent = l.conn, true
	l.conn.Send(&c.Request)
}

func (l *Link) completeLocked(c *call, p *Reply, err error) {
	switch {
	case err != nil || p.Code == 0:
	case p.N == int64(state.ErrOtherHistory):
		err = &zkerr.Error{Code: p.Code, Err: state.OtherHistory(p.Reason)}
	default:
		err = &zkerr.Error{Code: p.Code, Err: zkerr.Reason(p.Reason)}
	}
	c.reply, c.err = p, err
	delete(l.calls, c.ID)
	close(c.done)
	if c.Kind == KindWrite {
		l.window.remove(c)
	}
	if c.late != nil {
		go c.late(c.outcome())
	}
}

// Call sends a request that is safe to repeat, and waits for its reply. If there
// is no connection, it waits for one.
func (l *Link) Call(ctx context.Context, q *Request) (*Reply, error) {
	c, err := l.call(ctx, q, nil, nil)
	if err != nil {
		return nil, err
	}
	return c.reply, nil
}

// call sets the watch w, unless it is nil. Unless on is nil, the request is only
// valid on that connection.
func (l *Link) call(ctx context.Context, q *Request, w *Watch, on *connection) (*call, error) {
	if err := checkSize(len(q.Path)+len(q.After)+headerBytes, MaxRequest); err != nil {
		return nil, err
	}
	l.mu.Lock()
	if err := l.err; err != nil || on != nil && on != l.conn {
		l.mu.Unlock()
		if err == nil {
			err = errViewLost
		}
		return nil, err
	}
	c := l.startLocked(q, 0)
	if w != nil {
		w.id, w.kind, w.path, w.token = c.ID, q.Watch, q.Path, q.N
		l.watches[c.ID] = w
	}
	l.mu.Unlock()
	if !l.await(ctx, c) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.calls[c.ID] != nil {
			l.releaseLocked(c.ID)
			l.completeLocked(c, nil, &zkerr.Error{Code: state.ErrUnavailable, Err: l.gaveUpLocked(ctx)})
		}
	}
	return c, c.err
}

// await waits until c is complete, and reports false if ctx is canceled first. In
// both cases no request waits for this caller afterwards.
func (l *Link) await(ctx context.Context, c *call) (done bool) {
	select {
	case <-c.done:
		done = true
	case <-ctx.Done():
		l.mu.Lock()
		c.left = true
		l.mu.Unlock()
	}
	if c.woken != nil {
		c.woken.arrive()
	}
	return done
}

// gaveUpLocked returns the cause for a call whose ctx has ended, with the reason
// why there is no connection. Only a refusal can be matched: the others, such as
// the deadline of a dial, would be mistaken for the call's own.
func (l *Link) gaveUpLocked(ctx context.Context) error {
	if l.failure == nil {
		return wait.Cause(ctx)
	}
	if _, refused := errors.AsType[state.Code](l.failure); refused {
		return fmt.Errorf("%w; %w", wait.Cause(ctx), l.failure)
	}
	return fmt.Errorf("%w; %s", wait.Cause(ctx), l.failure.Error())
}

// callWhenRoom is call for a request of which a member holds a limited number, and
// each only briefly. It waits for room while other such requests get through,
// which taken counts. Without one for stuck, the room may never come.
func (l *Link) callWhenRoom(ctx context.Context, q *Request, taken *atomic.Uint64, stuck time.Duration) (*call, error) {
	var seen uint64
	var since time.Time
	for attempt := 0; ; attempt++ {
		c, err := l.call(ctx, q, nil, nil)
		if !zkerr.Is(err, state.ErrThrottled) {
			taken.Add(1)
			return c, err
		}
		if n := taken.Load(); attempt == 0 || n != seen {
			seen, since = n, time.Now()
		}
		if time.Since(since) >= stuck {
			return nil, err
		}
		if !wait.Sleep(ctx, wait.Backoff(attempt)) {
			return nil, &zkerr.Error{Code: state.ErrUnavailable, Err: fmt.Errorf("%w; %w", wait.Cause(ctx), err)}
		}
	}
}

// headerBytes is the most that the numbers of a request take.
const headerBytes = 64

// checkSize rejects a request for which a member would end the connection.
func checkSize(size, limit int) error {
	if size <= limit {
		return nil
	}
	why := fmt.Errorf("request of %d bytes, at most %d are allowed", size, limit)
	return &zkerr.Error{Code: state.ErrTooLarge, Err: why}
}

// releaseLocked tells the member to end whatever the request id has begun.
func (l *Link) releaseLocked(id uint64) {
	delete(l.watches, id)
	if l.conn != nil {
		l.conn.Send(&Request{Kind: KindRelease, ID: id})
	}
}

// View is a view that is pinned on a member. It ends with its connection.
type View struct {
	Zxid state.Zxid
	link *Link
	conn *connection
	id   uint64
}

// OpenView pins the present state until Release is called. stuck is as in callWhenRoom.
func (l *Link) OpenView(ctx context.Context, stuck time.Duration) (*View, error) {
	c, err := l.callWhenRoom(ctx, &Request{Kind: KindOpenView}, &l.viewsTaken, stuck)
	if err != nil {
		return nil, err
	}
	return &View{state.Zxid(c.reply.N), l, c.conn, c.ID}, nil
}

// Call is Link.Call for a read of the view.
func (v *View) Call(ctx context.Context, q *Request) (*Reply, error) {
	q.View = v.id
	c, err := v.link.call(ctx, q, nil, v.conn)
	if err != nil {
		return nil, err
	}
	return c.reply, nil
}

// Release ends the view.
func (v *View) Release() { v.conn.Send(&Request{Kind: KindRelease, ID: v.id}) }

// The window keeps a client below what its session's record and its member
// accept. A write that is larger than the window goes alone.
const (
	windowWrites = state.MaxKeptWrites
	windowBytes  = state.MaxKeptBytes / 2
	stepBytes    = 128 // for the result of a step
)

// window has the writes without a reply.
type window struct {
	writes []*call // oldest first
	bytes  int
	room   chan struct{} // closed when a write is removed; nil without waiters
}

// fits reports whether another write may be sent.
func (w *window) fits(weight int) bool {
	return len(w.writes) == 0 || len(w.writes) < windowWrites && w.bytes+weight <= windowBytes
}

func (w *window) remove(c *call) {
	if i := slices.Index(w.writes, c); i == 0 {
		w.writes[0], w.writes = nil, w.writes[1:]
	} else {
		w.writes = slices.Delete(w.writes, i, i+1)
	}
	w.bytes -= c.weight
	if w.room != nil {
		close(w.room)
		w.room = nil
	}
}

// Write sends a transaction whose first guards steps are its session's checks,
// and waits for its outcome. It takes effect at most once, however often the
// connection fails. If ctx is canceled while the outcome is unknown, late gets
// the outcome on a goroutine of its own, unless it is nil.
func (l *Link) Write(
	ctx context.Context, ops []state.Op, guards int, late func(state.Outcome, error),
) (state.Outcome, error) {
	q := Request{Kind: KindWrite, Ops: ops, N: int64(guards)}
	size := q.length() + headerBytes
	for {
		c, err := l.startWrite(ctx, &q, size)
		if err != nil {
			return state.Outcome{}, err
		}
		if !l.await(ctx, c) {
			return l.leaveWrite(ctx, c, late)
		}
		if !c.overtaken() {
			return c.outcome()
		}
	}
}

// overtaken reports whether a later write was applied, while this one was not and
// its refusal was lost with a connection. Its number is used up, but under a new
// one it is safe to send again, and the caller then gets the real answer.
func (c *call) overtaken() bool { return c.reply != nil && c.reply.Code == state.ErrUnavailable }

// leaveWrite returns what is known of a write whose ctx has ended.
func (l *Link) leaveWrite(ctx context.Context, c *call, late func(state.Outcome, error)) (state.Outcome, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	gone := &zkerr.Error{Code: state.ErrUnavailable, MaybeApplied: c.sent, Err: l.gaveUpLocked(ctx)}
	switch {
	case l.calls[c.ID] == nil:
	case c.sent:
		c.late = late
		return state.Outcome{}, gone
	default:
		l.completeLocked(c, nil, gone)
	}
	return c.outcome()
}

// startWrite waits for room in the window.
func (l *Link) startWrite(ctx context.Context, q *Request, size int) (*call, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := checkSize(size, l.maxRequest); err != nil {
		return nil, err
	}
	weight := size + stepBytes*len(q.Ops)
	if state.HasRun(q.Ops) {
		weight += state.MaxRunNames
	}
	for l.err == nil && !l.window.fits(weight) {
		if l.window.room == nil {
			l.window.room = make(chan struct{})
		}
		room := l.window.room
		l.mu.Unlock()
		select {
		case <-room:
		case <-ctx.Done():
		}
		l.mu.Lock()
		if ctx.Err() != nil {
			return nil, &zkerr.Error{Code: state.ErrUnavailable, Err: l.gaveUpLocked(ctx)}
		}
	}
	if l.err != nil {
		return nil, l.err
	}
	c := l.startLocked(q, size)
	if c.err == nil {
		c.weight = weight
		l.window.bytes += weight
	}
	return c, nil
}

// outcome returns the result of a write that is complete.
func (c *call) outcome() (state.Outcome, error) {
	if c.err != nil {
		return state.Outcome{}, c.err
	}
	out := c.reply.Outcome
	out.Reason = c.reply.Reason
	if len(out.Steps) != len(c.Ops) && (out.Code == 0 || len(out.Steps) > 0) {
		return state.Outcome{}, &zkerr.Error{Code: state.ErrMarshalling, MaybeApplied: true, Err: ErrMalformed}
	}
	return out, nil
}
