// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/hosted"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// These limits bound the resources that one client can use on its member.
const (
	maxViews  = 1024
	maxWaits  = 1024 // applies to syncs and to feeds separately
	maxWrites = state.MaxKeptWrites
)

// Serve implements zk.Member.ServeSession.
func Serve(ctx context.Context, nc net.Conn, m *hosted.Manager, known session.Config) error {
	c := &server{conn: NewConn(nc), idle: make(chan struct{}, 1), open: map[uint64]openRequest{}}
	defer c.conn.Close()
	c.ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	defer context.AfterFunc(c.ctx, c.conn.Abort)()
	err := c.handshake(m, known)
	if err == nil {
		err = c.serve()
	}
	if _, ok := err.(*zkerr.Error); ok || err == nil {
		return err
	}
	code := state.ErrUnavailable
	if errors.Is(err, ErrMalformed) {
		code = state.ErrMarshalling
	}
	return &zkerr.Error{Op: "serve session", Code: code, Err: err}
}

// server is the member's end of a client's connection. One goroutine reads the
// requests, and directly answers those that do not have to wait.
//
// Invariant: the server sends no reply if the client would do better to ask
// another member. When a request fails because of a problem with this member,
// the server closes the connection instead. The client then reconnects, and
// sends the request again.
type server struct {
	conn    *Conn
	ctx     context.Context // canceled when the connection ends
	cancel  context.CancelCauseFunc
	s       *hosted.Session
	history state.WriteHistory // the session's write outcomes at the time of the attach
	expired atomic.Bool
	work    sync.WaitGroup // the goroutines of requests that wait
	idle    chan struct{}  // capacity 1; signals that no write is in progress

	replica    *hosted.Replica
	config     string      // the config znode's data when the client was last sent the members' addresses
	confirming atomic.Bool // a renewal waits for the leader
	announced  atomic.Bool // the client was told that its session has expired

	mu                         sync.Mutex // guards the fields below; never held while taking another lock
	open                       map[uint64]openRequest
	views, syncs, feeds, turns int
	writes, writeBytes         int
}

// openRequest holds the watch, view or wait that a request has started. Exactly
// one field is set.
type openRequest struct {
	watch *watch.Receiver
	view  *hosted.View
	wait  context.CancelFunc
}

// needsFailover reports whether an error code indicates a problem with this
// member or this connection, rather than with the request itself.
func needsFailover(code state.Code) bool {
	switch code {
	case state.ErrSessionExpired, state.ErrSessionMoved, state.ErrClosed, state.ErrUnavailable,
		state.ErrNotMember, state.ErrWiped, state.ErrStalled, state.ErrSystem:
		return true
	}
	return false
}

// reasonText returns the detail message of err without its code, or "" if there
// is none.
func reasonText(err error) string {
	if e, ok := err.(*zkerr.Error); ok && e.Err != nil {
		return e.Err.Error()
	}
	return ""
}

// serve answers requests until the connection or the session ends.
func (c *server) serve() error {
	defer c.releaseAll()
	var read Reply // serves all reads, because a reply is encoded before it is queued
	for {
		b, err := c.conn.NextRequest()
		if c.expired.Load() {
			c.sendEnd()
			return nil
		}
		if err != nil {
			return cmp.Or(context.Cause(c.ctx), c.s.Err(), err)
		}
		c.conn.meter.MessageReceived()
		q, err := ReadRequest(b) // what keeps q gets a copy, so that a read does not allocate it
		if err != nil && q.Kind != KindWrite {
			return err
		}
		c.mu.Lock()
		_, taken := c.open[q.ID]
		c.mu.Unlock()
		switch {
		// The request is a write that could not be decoded. A user of a correct
		// client can cause this, for example by putting an unknown Cmp into a
		// transaction. So fail only this request, and keep the connection open.
		case err != nil:
			c.reply(&Reply{ID: q.ID}, state.ErrMarshalling)
		case q.Kind == KindRelease:
			c.release(q.ID)
		case taken || q.ID == 0:
			return ErrMalformed
		case q.Kind == KindClose:
			return c.closeSession()
		case q.Kind == KindRenew:
			c.renew(q.ID)
		case q.Kind == KindWrite:
			c.write(q, len(b))
		case q.Kind == KindSync:
			c.startWait(q, &c.syncs, maxWaits)
		case q.Kind == KindChanges:
			c.startWait(q, &c.feeds, maxWaits)
		case q.Kind == KindTurn: // each waiter is an ephemeral znode, so allow for the limit on those
			c.startWait(q, &c.turns, maxWaits+c.s.Limits.Ephemerals)
		default:
			began := c.begin()
			read.ID = q.ID
			err := c.read(&q, &read)
			c.end(q.Kind, began)
			c.reply(&read, err)
			read = Reply{}
		}
	}
}

// begin counts a request as outstanding in the metrics, and returns its start
// time. The caller must pass that time to end when the request has finished.
func (c *server) begin() time.Time {
	c.conn.meter.RequestBegan()
	return time.Now()
}

func (c *server) end(kind Kind, began time.Time) {
	c.conn.meter.RequestEnded(kind == KindWrite, time.Since(began))
}

func (c *server) closeSession() error {
	ctx, cancel := context.WithTimeout(c.ctx, c.s.Timeout)
	defer cancel()
	err := c.s.Close(ctx)
	if err == nil {
		c.sendEnd()
	}
	return err
}

// sendEnd waits until all writes that the server has accepted have their
// replies, and then tells the client that its session has ended. The client
// thus knows that any write without a reply was not applied.
func (c *server) sendEnd() {
	ctx, cancel := context.WithTimeout(c.ctx, c.s.Timeout)
	defer cancel()
	for ctx.Err() == nil {
		c.mu.Lock()
		writes := c.writes
		c.mu.Unlock()
		if writes == 0 && c.ctx.Err() == nil {
			c.conn.Send(End{})
			c.conn.Flush()
			// If the session has ended because a backup was restored, the
			// restore may be waiting for the client to give up its lease. The
			// client confirms that it has done so by sending KindClose.
			stop := context.AfterFunc(ctx, c.conn.Abort)
			c.s.ReleaseClientLease(c.conn.AwaitClose)
			stop()
			return
		}
		select {
		case <-c.idle:
		case <-ctx.Done():
		}
	}
}

func (c *server) releaseAll() {
	c.cancel(nil)
	c.conn.Close()
	c.work.Wait()
	c.s.Detach() // this also ends the session's watches
	c.mu.Lock()
	open := c.open
	c.open = nil
	c.mu.Unlock()
	for _, x := range open {
		if x.view != nil {
			x.view.Release()
		}
	}
}

// complete fills in the error, the zxid and the time of a reply. It returns
// false if the reply must not be sent, because the session has expired or the
// client should fail over to another member.
func (c *server) complete(p *Reply, err error) bool {
	switch code := state.CodeOf(err); {
	case code == state.ErrSessionExpired: // sessionEnded is called too, and the client gets End instead
		return false
	case needsFailover(code):
		c.cancel(err)
		return false
	case code != 0:
		*p = Reply{ID: p.ID, Code: code, Reason: reasonText(err)}
		if errors.Is(err, state.ErrOtherHistory) {
			p.N = int64(state.ErrOtherHistory)
		}
	}
	p.Zxid, p.Now = c.s.LastZxid(), c.s.Now().UnixMilli()
	return true
}

// reply completes and sends a reply. Only the goroutine that reads requests may
// call it.
func (c *server) reply(p *Reply, err error) {
	if c.complete(p, err) {
		c.conn.Reply(p)
	}
}

func (c *server) hold(id uint64, x openRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[id] = x
	if x.view != nil {
		c.views++
	}
}

// forget removes the entry for a request from c.open, and returns it.
func (c *server) forget(id uint64) openRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.open[id]
	delete(c.open, id)
	if x.view != nil {
		c.views--
	}
	return x
}

func (c *server) release(id uint64) {
	switch x := c.forget(id); {
	case x.watch != nil:
		c.s.Unwatch(x.watch)
	case x.view != nil:
		x.view.Release()
	case x.wait != nil:
		x.wait()
	}
}

// startWait answers a request that may block, on a new goroutine. The number of
// such goroutines is limited for each kind of request. The running argument
// points to the field of c that counts them for this kind. If that count has
// already reached the limit argument, the request fails with ErrThrottled.
func (c *server) startWait(q Request, running *int, limit int) {
	p := &Reply{ID: q.ID}
	c.mu.Lock()
	full := *running >= limit
	if !full {
		*running++
	}
	c.mu.Unlock()
	if full {
		why := zkerr.AtMost("syncs, feeds or turns that one client waits for", limit)
		c.reply(p, refuse(state.ErrThrottled, why))
		return
	}
	ctx, cancel := context.WithCancel(c.ctx)
	c.hold(q.ID, openRequest{wait: cancel})
	c.work.Go(func() {
		defer cancel()
		if q.Kind == KindSync {
			defer c.end(q.Kind, c.begin())
		}
		err := c.await(ctx, &q, p)
		c.conn.AwaitRoom()
		c.forget(q.ID)
		c.mu.Lock()
		*running--
		c.mu.Unlock()
		if ctx.Err() == nil && c.complete(p, err) {
			c.conn.Send(p)
		}
	})
}

// refuse builds an error to send in a reply. It omits the operation and the
// path, which the client adds.
func refuse(code state.Code, why string) error { return zkerr.Reject("", "", code, why) }
