// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/internal/zkproto"
)

// These errors say why the server has ended a connection. The client is not told.
var (
	errShutdown  = errors.New("the server stops")
	errNoLeader  = errors.New("the member has no leader")
	errOver      = errors.New("the session is over or was attached elsewhere")
	errSlow      = errors.New("the client reads too slowly")
	errFinished  = errors.New("finished")
	errBadFrame  = errors.New("frame without a header")
	errSuspended = errors.New("the leader does not confirm the session")
)

// conn is one connection of a client. Two goroutines serve it. The reader
// decodes requests, queues them, and submits writes to the member. The writer
// answers the requests in order, and runs each read when it is at the head of
// the queue. The member adds events, under its own locks.
//
// A write is submitted only while no read waits before it. Otherwise it might
// be applied first, and the read would see it (CG-2). So no write of this
// connection is under way while one of its reads runs.
type conn struct {
	srv    *Server
	nc     net.Conn // the stream of frames: raw, or TLS on top of it
	raw    net.Conn // the socket below nc, or a guard; closing it never blocks
	addr   netip.Addr
	port   port
	in     frames
	ctx    context.Context
	cancel context.CancelCauseFunc
	began  time.Time

	// The handshake sets these under mu, before the writer starts.
	session  *zk.Session
	listener *zk.Listener
	readOnly bool
	timeout  time.Duration
	upgraded bool // it belongs to a zk.Remote, and the fields above stay zero

	// Only the reader uses these.
	armed          time.Time  // when the read deadline was last set
	closeRequested bool       // the last request was to close the session
	codes          ErrorCodes // which codes this client gets
	sasl           saslExchange
	until          time.Time // the deadline of the handshake; zero after it

	// Only the writer uses these.
	out    []byte     // frames that are not sent yet
	early  []*zk.Call // writes that completed before an earlier one
	last   zk.Zxid    // the highest zxid that the client was sent
	closed bool       // the session was closed by its client
	hungUp bool       // a write to the client has failed

	graceful atomic.Bool // all replies are sent, and closing must not discard them
	leaving  atomic.Bool // the client has closed its session
	secure   atomic.Bool // the client speaks TLS
	usage    usage

	// lastRecentCode is the code of the last reply, if older clients do not
	// know that code and this client has sent nothing since. Otherwise it is 0.
	// If the connection then ends, the log names the code as the likely cause.
	lastRecentCode atomic.Int32

	wake chan struct{} // capacity 1: there are requests or events
	room chan struct{} // capacity 1: the queue has shrunk
	done chan *zk.Call // gets the completed writes; nil before the first write

	mu       sync.Mutex // guards the fields below
	queue    queue
	inflight int  // writes that are submitted and not answered
	waiting  bool // the reader waits for room in the queue
	draining bool // no request is read any more

	events eventQueue
}

// maxInflight is how many writes of one connection are under way at once. It is
// also the capacity of conn.done.
const maxInflight = 256

func newConn(s *Server, nc net.Conn, addr netip.Addr, p port) *conn {
	c := &conn{
		srv: s, nc: nc, raw: nc, addr: addr, port: p, wake: make(chan struct{}, 1), room: make(chan struct{}, 1),
		began: time.Now(), codes: s.ErrorCodes,
	}
	c.ctx, c.cancel = context.WithCancelCause(s.life)
	c.until = c.began.Add(s.limits.Handshake)
	c.in = frames{from: nc, limit: s.limits.Frame, arm: c.armDeadline}
	c.events.limit = s.limits.Queued
	if t, ok := nc.(*tls.Conn); ok {
		c.raw = t.NetConn()
	}
	_, secure := socket.AsTLS(nc)
	c.secure.Store(secure)
	c.usage.begin(c.began)
	return c
}

// signal wakes the goroutine that waits on c, and never blocks.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// end closes the connection at once. Any goroutine may call it, any number of
// times. So may the member, under its locks.
func (c *conn) end(why error) {
	c.cancel(why)
	c.raw.Close()
}

// drain stops reading requests. Those in the queue are still answered.
func (c *conn) drain() {
	c.mu.Lock()
	idle := c.listener == nil
	c.draining = true
	c.mu.Unlock()
	if idle {
		c.end(errShutdown)
		return
	}
	c.raw.SetReadDeadline(past) // wakes the reader
	signal(c.wake)
	signal(c.room)
}

func (c *conn) isDraining() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.draining
}

// serve runs the connection from its handshake to its end. Its goroutine is the
// reader.
func (c *conn) serve() {
	defer c.end(errFinished)
	defer c.recoverPanic()
	if !c.open() {
		return
	}
	var answers sync.WaitGroup
	answers.Go(c.writeReplies)
	err := c.read()
	if err != nil && !c.graceful.Load() && !c.isDraining() {
		c.end(err)
	}
	answers.Wait()
	if c.hungUp && !c.closeRequested {
		c.closeRequested = c.findCloseRequest()
	}
	c.in.release()
	switch {
	case c.closed:
	case c.closeRequested && c.hungUp: // the client asked to close its session, and hung up without waiting
		c.session.Close()
	default:
		c.listener.Detach()
	}
	c.countDisconnect(context.Cause(c.ctx))
	c.logLastRecentCode()
	if c.graceful.Load() {
		c.linger()
	}
}

// findCloseRequest looks through the requests that have arrived, but were not queued. The
// writer can notice that the client has hung up before the reader has come to its last request.
func (c *conn) findCloseRequest() bool {
	for {
		frame, err := c.in.next() // it does not wait, because the connection is closed
		if err != nil || len(frame) < 8 {
			return false
		}
		if decodeRequest(frame).op == zkproto.OpCloseSession {
			return true
		}
	}
}

// armDeadline sets the deadline of the next read. It moves the deadline at most
// eight times in a session timeout, because that costs more than a read.
func (c *conn) armDeadline() error {
	if !c.until.IsZero() {
		return c.raw.SetReadDeadline(c.until)
	}
	if now := time.Now(); now.Sub(c.armed) > c.timeout/8 {
		c.armed = now
		if err := c.raw.SetReadDeadline(now.Add(c.timeout + c.timeout/8)); err != nil {
			return err
		}
	}
	if c.isDraining() { // this check comes last, because the deadline above may have replaced that of drain
		return errShutdown
	}
	return nil
}

// read queues requests until the connection fails, or a request is its last.
func (c *conn) read() error {
	defer c.recoverPanic()
	for {
		frame, err := c.in.next()
		if err != nil {
			return err
		}
		c.listener.Touch()
		c.lastRecentCode.Store(0)
		c.usage.received()
		c.srv.stats.received.Add(1)
		if len(frame) < 8 {
			return errBadFrame
		}
		r := decodeRequest(frame)
		if r.showsRecentClient() {
			c.codes = ExactCodes
		}
		r.at, r.codes = time.Now(), c.codes
		// A read-only connection refuses writes and syncs itself. It may have
		// attached an ordinary session, whose requests the member would not
		// refuse.
		if c.readOnly && r.code == 0 && (r.kind == kindWrite || r.op == zkproto.OpSync) {
			r.kind, r.code = kindPlain, zk.ErrNotReadOnly
		}
		c.checkSASL(&r)
		if r.code != 0 {
			c.auditRejected(&r, r.code)
		}
		last := r.last
		c.closeRequested = r.op == zkproto.OpCloseSession && r.code == 0
		if err := c.push(&r); err != nil || last {
			return err
		}
	}
}

// push puts a request into the queue, once there is room.
func (c *conn) push(r *request) error {
	for {
		ok, err := c.tryPush(r)
		if ok || err != nil {
			return err
		}
		select {
		case <-c.room:
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
	}
}

// tryPush queues a request, or reports false if there is no room. It submits a
// write at once if no read waits before it.
func (c *conn) tryPush(r *request) (bool, error) {
	limits, outstanding := &c.srv.limits, &c.srv.stats.outstanding
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.queue.len()
	switch {
	case c.draining:
		return false, errShutdown
	// An empty queue accepts any request. Only this connection's writer signals
	// room, so nobody would wake the reader otherwise.
	case n > 0 && (n >= limits.Requests || c.queue.bytes+r.weight() > limits.Queued ||
		outstanding.Load() >= int64(limits.InFlight)):
		c.waiting = true
		return false, nil
	}
	outstanding.Add(1)
	c.queue.push(r)
	if r.kind == kindWrite {
		c.submitLocked()
	}
	signal(c.wake)
	return true, nil
}

// submitLocked submits the writes that come before the first read in the queue.
func (c *conn) submitLocked() {
	for i := c.queue.unsent; i < c.queue.len() && c.inflight < maxInflight; i++ {
		r := c.queue.at(i)
		if r.kind == kindRead {
			return
		}
		if r.kind == kindWrite {
			if c.done == nil {
				c.done = make(chan *zk.Call, maxInflight)
			}
			r.call = c.submit(r)
			c.inflight++
		}
		c.queue.unsent = i + 1
	}
}

// submit gives a write to the member. If it creates an ephemeral, and the
// server upgrades local sessions, submit upgrades the session first (SS-23).
func (c *conn) submit(r *request) *zk.Call {
	if c.srv.UpgradeLocalSessions && r.ephemeral() {
		if err := c.listener.Upgrade(c.ctx); err != nil {
			c.auditRejected(r, err)
			call := &zk.Call{Ops: r.ops, Error: err}
			c.done <- call // this never blocks, because c.done has room for every write under way
			return call
		}
	}
	return c.listener.Go(c.ctx, c.done, r.ops...)
}

// head returns a copy of the oldest request. If that is a write, head makes
// sure that it is submitted. If the queue is empty, head returns the waiting
// events instead: they precede the reply to any later request.
func (c *conn) head() (r request, ok bool, events []zk.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queue.len() == 0 {
		return r, false, c.events.take(maxZxid)
	}
	if r := c.queue.at(0); r.kind == kindWrite && r.call == nil {
		c.submitLocked()
	}
	return *c.queue.at(0), true, nil
}

// pop removes the oldest request, which has been answered. It submits the
// writes that waited for it.
func (c *conn) pop() {
	c.srv.stats.outstanding.Add(-1)
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.queue.pop()
	switch r.kind {
	case kindRead:
		c.submitLocked()
	case kindWrite:
		// The writes that maxInflight has held back are submitted in batches.
		c.inflight--
		if c.inflight == maxInflight/2 || c.inflight == 0 {
			c.submitLocked()
		}
	}
	if c.waiting {
		c.waiting = false
		signal(c.room)
	}
}

// writeReplies is the writer. It sends replies and events until the connection
// ends.
func (c *conn) writeReplies() {
	defer c.recoverPanic()
	defer c.abandon()
	for c.ctx.Err() == nil {
		r, ok, events := c.head()
		if !ok {
			c.appendEvents(events)
			if c.isDraining() {
				c.finish()
				return
			}
			if !c.flush() {
				return
			}
			select {
			case <-c.wake:
			case <-c.ctx.Done():
			}
			continue
		}
		if r.kind == kindWrite && !c.await(r.call) {
			return
		}
		more := c.reply(&r)
		c.pop()
		if !more {
			return
		}
		if len(c.out) >= flushAt && !c.flush() {
			return
		}
	}
}

// abandon drops the requests and events that the writer leaves behind, and
// stops the reader.
func (c *conn) abandon() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.srv.stats.outstanding.Add(-int64(c.queue.len()))
	c.queue = queue{}
	c.draining = true
	signal(c.room)
	c.events.drop()
}

// await waits until a write is complete, and reports false if the connection
// ends first. Before it blocks, it sends the replies that are ready.
func (c *conn) await(call *zk.Call) bool {
	for {
		for i, e := range c.early {
			if e == call {
				c.early = append(c.early[:i], c.early[i+1:]...)
				return true
			}
		}
		var got *zk.Call
		select {
		case got = <-c.done:
		default:
			if !c.flush() {
				return false
			}
			select {
			case got = <-c.done:
			case <-c.ctx.Done():
				return false
			}
		}
		if got == call {
			return true
		}
		c.early = append(c.early, got) // the member has refused a later write at once
	}
}

// flushAt is how many bytes of replies the writer collects before it sends
// them. It sends fewer if no further reply is ready.
const flushAt = 64 << 10

// flush sends c.out, and reports whether the connection is still open.
func (c *conn) flush() bool {
	if len(c.out) == 0 {
		return c.ctx.Err() == nil
	}
	err := send(c.nc, c.out)
	if cap(c.out) == writeChunk {
		writePool.Put((*[writeChunk]byte)(c.out[:writeChunk]))
	}
	c.out = nil
	if err != nil {
		c.hungUp = c.ctx.Err() == nil
		c.end(err)
	}
	return err == nil
}

// writeChunk is the size of the buffers in writePool. An idle connection holds
// none of them.
const writeChunk = 16 << 10

var writePool = sync.Pool{New: func() any { return new([writeChunk]byte) }}

// buffer makes sure that there is a buffer to append to.
func (c *conn) buffer() {
	if c.out == nil {
		c.out = writePool.Get().(*[writeChunk]byte)[:0]
	}
}

// finish sends the last replies, and ends the connection in a way that lets
// them arrive: see linger.
func (c *conn) finish() {
	if c.flush() {
		c.graceful.Store(true)
		c.drain()
	}
}

// past is a deadline that interrupts a blocked read.
var past = time.Unix(1, 0)

// linger waits briefly for the client to hang up. Closing a socket that has
// unread bytes resets it, and the client could lose the last replies.
func (c *conn) linger() {
	if t, ok := c.nc.(interface{ CloseWrite() error }); ok && !errors.Is(t.CloseWrite(), errors.ErrUnsupported) {
		c.raw.SetReadDeadline(time.Now().Add(lingerFor))
		io.CopyN(io.Discard, c.raw, lingerBytes)
	}
}

const (
	lingerFor   = 200 * time.Millisecond
	lingerBytes = 1 << 20
)
