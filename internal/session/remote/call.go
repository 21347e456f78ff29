// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

var errViewLost = &zkerr.Error{Code: state.ErrViewExpired, Err: connectionLost{}}

// connectionLost is the cause of ErrViewExpired if a View's connection has
// broken. It lets callers distinguish this case, in which it is worth opening
// the View again, from a View that was open for too long.
type connectionLost struct{}

func (connectionLost) Error() string { return "the connection to its member was lost" }
func (connectionLost) Unwrap() error { return state.ErrUnavailable }

// call is a request that is waiting for its reply.
type call struct {
	Request
	size  int           // size in bytes; set only for writes
	ahead bool          // a batch has sent the request, and nobody may ever wait for it
	done  chan struct{} // closed when reply or err is set

	// Guarded by the Link's mutex.
	reply  *Reply
	err    error
	conn   *connection // the connection on which the request was last sent
	sent   bool
	left   bool                       // the caller has stopped waiting
	woken  *Conn                      // the Conn that waits for the woken caller to run; see gatherer
	weight int                        // how much of the window a write takes up
	late   func(state.Outcome, error) // receives the outcome of a write whose caller has stopped waiting
}

// startLocked gives a new call its ID, and sends it if there is a connection.
func (l *Link) startLocked(c *call) {
	l.lastID++
	c.ID, c.done = l.lastID, make(chan struct{})
	l.calls[c.ID] = c
	if c.Kind == KindWrite {
		l.window.writes = append(l.window.writes, c)
	}
	l.sendLocked(c)
}

func (l *Link) sendLocked(c *call) {
	if l.conn == nil {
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

// Call sends a request and waits for its reply. If there is no connection, it
// waits for one. The request must be safe to repeat, because it is sent again
// after a reconnect.
func (l *Link) Call(ctx context.Context, q *Request) (*Reply, error) {
	c, err := l.call(ctx, q, nil, nil)
	if err != nil {
		return nil, err
	}
	return c.reply, nil
}

// call implements Call, and has two more parameters, each of which may be nil.
// The parameter w is a watch that the request sets. The parameter named on ties
// the request to one connection, so that the request fails if that connection
// has been lost.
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
	c := &call{Request: *q}
	l.startLocked(c)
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

// await waits until c is complete, and returns false if ctx is canceled first.
//
// When a reply wakes a caller, the connection holds back other requests in case
// that caller sends another one (see gatherer). However the wait ends, await
// tells the connection to stop waiting for this caller.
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

// gaveUpLocked returns the cause for the error of a call whose ctx is done. If
// the Link has no connection, the cause also says why.
//
// If a member has rejected the Link's attempt to connect, the returned error
// wraps the rejection, so that errors.Is can match it. Any other connection
// error is included only as text. If such errors were wrapped too, a caller
// could mistake a dial's timeout, for example, for the deadline of its own
// call.
func (l *Link) gaveUpLocked(ctx context.Context) error {
	if l.failure == nil {
		return wait.Cause(ctx)
	}
	if _, refused := errors.AsType[state.Code](l.failure); refused {
		return fmt.Errorf("%w; %w", wait.Cause(ctx), l.failure)
	}
	return fmt.Errorf("%w; %s", wait.Cause(ctx), l.failure.Error())
}

// callWhenRoom is like Link.call, but retries with backoff if the member
// responds with ErrThrottled. It is for kinds of request that occupy one of a
// limited number of slots on the member, and that free the slot again after a
// short while.
//
// The retries continue as long as the member is accepting other requests of the
// same kind. The taken argument is a shared counter of the requests that were
// not throttled. If that counter stands still for the duration in the stuck
// argument, the member might never have a free slot again. callWhenRoom then
// gives up, and returns the ErrThrottled error.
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

// headerBytes is the maximum encoded size of a request's numeric fields.
const headerBytes = 64

// checkSize fails with ErrTooLarge if a request exceeds limit. The client
// checks this itself because a member would close the connection on such a
// request.
func checkSize(size, limit int) error {
	if size <= limit {
		return nil
	}
	why := fmt.Errorf("request of %d bytes, at most %d are allowed", size, limit)
	return &zkerr.Error{Code: state.ErrTooLarge, Err: why}
}

// releaseLocked tells the member to end the watch, view or wait that the
// request with this ID has started.
func (l *Link) releaseLocked(id uint64) {
	delete(l.watches, id)
	if l.conn != nil {
		l.conn.Send(&Request{Kind: KindRelease, ID: id})
	}
}

// View is a client's handle to a snapshot that is pinned on a member. It
// becomes invalid when the connection to that member is lost.
type View struct {
	Zxid state.Zxid
	link *Link
	conn *connection
	id   uint64
}

// OpenView pins the member's current state until Release is called. If the
// client has too many open views, OpenView retries. It gives up when no caller
// on this Link has been able to open a view for the duration in the stuck
// argument.
func (l *Link) OpenView(ctx context.Context, stuck time.Duration) (*View, error) {
	c, err := l.callWhenRoom(ctx, &Request{Kind: KindOpenView}, &l.viewsTaken, stuck)
	if err != nil {
		return nil, err
	}
	return &View{state.Zxid(c.reply.N), l, c.conn, c.ID}, nil
}

// Call is like Link.Call, for a request that reads from the view.
func (v *View) Call(ctx context.Context, q *Request) (*Reply, error) {
	q.View = v.id
	c, err := v.link.call(ctx, q, nil, v.conn)
	if err != nil {
		return nil, err
	}
	return c.reply, nil
}

// Release tells the member to release the view.
func (v *View) Release() { v.conn.Send(&Request{Kind: KindRelease, ID: v.id}) }

// These constants limit the number and the total size of the writes that a
// client has in flight. The limits keep the client within what its member
// accepts. They also ensure that the session's record in the replicated state
// can hold all of the outcomes. A single write that exceeds windowBytes is
// still sent, but only when no other write is in flight.
const (
	windowWrites = state.MaxKeptWrites
	windowBytes  = state.MaxKeptBytes / 2
	stepBytes    = 128 // allowed for the result of each step
)

// window tracks the writes that have no reply yet, for flow control.
type window struct {
	writes []*call // oldest first
	bytes  int
	room   chan struct{} // closed when a write is removed; nil if nobody waits
}

// fits reports whether the window has room for another write of the given
// weight.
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

// Write sends a transaction and waits for its outcome. The transaction is
// applied at most once, no matter how often the connection fails. For a guarded
// session, ops begins with the guard's checks, and the guards argument is the
// number of those checks.
//
// If ctx is canceled while the transaction is in flight, Write returns without
// the outcome. When the outcome arrives later, it is passed to the callback
// named late, on a separate goroutine. That callback may be nil.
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

// overtaken reports whether this write has to be sent again under a new ID.
// That is the case after this sequence of events:
//
//   - A member rejects the write.
//   - The connection is lost before the rejection reaches the client.
//   - A later write is applied, so the old ID can no longer be used.
//
// The write is known not to have been applied, so it is safe to resend it and
// get the real result for the caller.
func (c *call) overtaken() bool { return c.reply != nil && c.reply.Code == state.ErrUnavailable }

// leaveWrite is called when the context of a pending write is done. It returns
// the outcome if that has arrived in the meantime. Otherwise it returns
// ErrUnavailable, with MaybeApplied set if the write has been sent.
func (l *Link) leaveWrite(ctx context.Context, c *call, late func(state.Outcome, error)) (state.Outcome, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	gone := &zkerr.Error{Code: state.ErrUnavailable, MaybeApplied: c.sent, Err: l.gaveUpLocked(ctx)}
	switch {
	case l.calls[c.ID] == nil:
	case c.sent:
		c.late = late
		l.abandoned.Add(c.done)
		return state.Outcome{}, gone
	default:
		l.completeLocked(c, nil, gone)
	}
	return c.outcome()
}

// startWrite waits until the window has room for the write, and then starts the
// call.
func (l *Link) startWrite(ctx context.Context, q *Request, size int) (*call, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := checkSize(size, l.maxRequest); err != nil {
		return nil, err
	}
	weight := size + stepBytes*len(q.Ops) + state.RunNames(q.Ops)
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
	c := &call{Request: *q, size: size}
	l.startLocked(c)
	if c.err == nil {
		c.weight = weight
		l.window.bytes += weight
	}
	return c, nil
}

// outcome returns the result of a completed write.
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
