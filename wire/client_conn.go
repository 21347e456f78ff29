// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/zkproto"
)

// clientConn is one connection from a Client to a server. Its output buffer and
// its lists of calls are guarded by Client.mu.
type clientConn struct {
	nc       net.Conn
	server   string
	readOnly bool
	timeout  time.Duration
	wake     chan struct{} // capacity 1: tells the writer that out has frames

	out    []byte        // frames to be written
	unsent []*clientCall // the calls whose frames are in out

	// These lists hold the calls that are waiting for a reply, in the order in
	// which they were sent. Auth requests (WP-40) and pings have separate
	// lists, so that the client accepts their replies even from a server that
	// sends them ahead of the replies to earlier requests.
	replies, auths, pings []*clientCall

	unanswered int // auth requests sent by attach that the server has not accepted yet
}

// silenceTimeout returns how long a read or a write on the socket may block
// before the client considers the connection dead (SS-33).
func (cn *clientConn) silenceTimeout() time.Duration { return max(cn.timeout*2/3, 30*time.Millisecond) }

// add encodes a request into the output buffer, records that the call is
// waiting for a reply, and wakes the writer goroutine. It returns the length of
// the request's frame. Client.mu must be held.
func (cn *clientConn) add(call *clientCall, xid int32, body func([]byte) []byte) int {
	call.xid = xid
	start := len(cn.out)
	cn.out = zkproto.RequestHeader{Xid: xid, Op: call.op}.Append(zkproto.AppendInt(cn.out, 0))
	cn.out = body(cn.out)
	n := len(cn.out) - start - 4
	binary.BigEndian.PutUint32(cn.out[start:], uint32(n))
	cn.unsent = append(cn.unsent, call)
	q := cn.queue(xid)
	*q = append(*q, call)
	select {
	case cn.wake <- struct{}{}:
	default:
	}
	return n
}

// withdraw undoes the most recent call of add, which returned the frame length
// n. The caller must have held Client.mu ever since it called add.
func (cn *clientConn) withdraw(call *clientCall, n int) {
	cn.out = cn.out[:len(cn.out)-4-n]
	cn.unsent = cn.unsent[:len(cn.unsent)-1]
	q := cn.queue(call.xid)
	*q = (*q)[:len(*q)-1]
}

// queue returns the list in which the call with this xid waits for its reply.
func (cn *clientConn) queue(xid int32) *[]*clientCall {
	switch xid {
	case zkproto.XidAuth:
		return &cn.auths
	case zkproto.XidPing:
		return &cn.pings
	}
	return &cn.replies
}

// run is the client's main loop. It connects to the servers in turn, and serves
// each connection until it breaks. It returns when the client has shut down.
func (c *Client) run() {
	defer close(c.stopped)
	failures := &dialFailures{found: map[string]string{}} // set to nil after the first connection
	for failed := 0; c.ctx.Err() == nil; {
		server := c.nextServer()
		began := time.Now()
		cn, err := c.connect(server)
		if err == nil {
			failures = nil
			err = c.serve(cn)
		} else if failures != nil {
			err = failures.diagnose(c.ctx, &c.cfg, server, err)
		}
		c.disconnected(server, err)
		if failures != nil && failures.allPermanent(len(c.cfg.Servers)) {
			c.finish(zk.StateClosed, zk.ErrUnavailable, c.lastFailure())
			return
		}
		failed++
		if cn != nil && time.Since(began) > time.Second {
			// Reset the backoff only if the connection lasted for a while.
			// Otherwise the client would redial in a tight loop if the servers
			// accepted every connection and dropped it immediately.
			failed = 0
		}
		if failed < len(c.cfg.Servers) {
			continue // Try every server once before backing off.
		}
		pause := min(50*time.Millisecond<<min(failed/len(c.cfg.Servers), 6), time.Second)
		wait := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-wait.C:
		case <-c.ctx.Done():
			wait.Stop()
		}
	}
}

// nextServer returns the first server of the list, and moves it to the end.
func (c *Client) nextServer() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.cfg.Servers[0]
	c.cfg.Servers = append(c.cfg.Servers[1:], s)
	return s
}

// disconnected records why a connection broke or could not be opened, so that
// the errors of later calls can include the reason.
func (c *Client) disconnected(server string, err error) {
	c.log.Debug("not connected", "server", server, "err", err)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state <= zk.StateSuspended {
		c.failure = fmt.Errorf("%s: %w", server, err)
		if _, ok := errors.AsType[*permanentError](err); ok {
			c.permanent = c.failure
		}
	}
}

// lastFailure returns the error of the most recent connection or connection
// attempt. If an earlier attempt has failed with a permanentError since the
// client was last connected, the result includes that error too.
func (c *Client) lastFailure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.permanent != nil && c.permanent != c.failure {
		return fmt.Errorf("%w; %w", c.failure, c.permanent)
	}
	return c.failure
}

// connect opens a connection to server, and opens or resumes the client's
// session on it. Section 3 of docs/internals/spec/wire-protocol.md describes
// the handshake.
func (c *Client) connect(server string) (*clientConn, error) {
	c.mu.Lock()
	patience := max(c.timeout/time.Duration(len(c.cfg.Servers)), time.Second)
	q := zkproto.ConnectRequest{
		LastZxid: int64(max(c.seen, c.notified)), Timeout: int32(min(max(c.cfg.Timeout.Milliseconds(), 1), 1<<31-1)),
		Password: make([]byte, zkproto.PasswordSize), ReadOnly: c.cfg.ReadOnly, HasReadOnly: true,
	}
	if c.wasRW {
		q.Session, q.Password = int64(c.id), c.password
	}
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(c.ctx, patience)
	defer cancel()
	ctx, remembered := socket.Trace(ctx)
	nc, r, err := c.handshake(ctx, server, &q)
	if err != nil {
		return nil, err
	}
	if r.Session == 0 || r.Timeout <= 0 {
		nc.Close()
		if q.Session == 0 {
			return nil, errNoSession
		}
		if remembered() {
			return nil, errUnconfirmed
		}
		if string(r.Password) == otherHistoryPassword {
			return nil, c.disowned(server)
		}
		c.finish(zk.StateExpired, zk.ErrSessionExpired,
			fmt.Errorf("%s knows no session %v with this password", server, zk.SessionID(q.Session)))
		return nil, zk.ErrSessionExpired
	}
	clear(c.strays)
	cn := &clientConn{
		nc: nc, server: server, readOnly: r.ReadOnly, timeout: time.Duration(r.Timeout) * time.Millisecond,
		wake: make(chan struct{}, 1),
	}

	if !c.attach(cn, r) {
		nc.Close()
		return nil, zk.ErrClosed
	}
	c.log.Debug("connected", "server", server, "session", zk.SessionID(r.Session), "timeout", cn.timeout,
		"readonly", cn.readOnly)
	if requested := time.Duration(q.Timeout) * time.Millisecond; cn.timeout != requested && cn.timeout != c.warned {
		c.warned = cn.timeout
		c.log.Warn("the server gives the session another timeout", "asked", requested, "given", cn.timeout,
			"server", server,
			"bounds", "MinTimeout and MaxTimeout of its zk.Config, or ZooKeeper's minSessionTimeout and "+
				"maxSessionTimeout")
	}
	return cn, nil
}

// handshake opens a connection, sends the connect request q, and logs in with
// SASL if the client has SASL credentials. If the server rejects the login,
// handshake shuts the client down, because a retry would be rejected too.
func (c *Client) handshake(
	ctx context.Context, server string, q *zkproto.ConnectRequest,
) (nc net.Conn, r zkproto.ConnectResponse, err error) {
	nc, err = c.cfg.connect(ctx, server, func(nc net.Conn) (err error) {
		r, err = clientHandshake(nc, q)
		if login := c.login.Load(); err == nil && login != nil && r.Session != 0 && r.Timeout > 0 {
			err = login.begin(nc)
		}
		return err
	})
	if errors.Is(err, zk.ErrAuthFailed) {
		c.finish(zk.StateClosed, zk.ErrAuthFailed, fmt.Errorf("%s: %w", server, err))
	}
	return nc, r, err
}

var (
	errNoSession   = errors.New("the server opens no session")
	errUnconfirmed = errors.New("the name cannot be looked up, and the server at its last address denies the session")
)

// attach makes cn the client's current connection. Before any other request can
// use cn, attach queues the requests that restore the client's credentials and
// watches (WP-80). It returns false if the client is closing.
func (c *Client) attach(cn *clientConn, r zkproto.ConnectResponse) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state > zk.StateSuspended || c.closing {
		return false
	}
	again := c.id != 0
	c.id, c.password, c.timeout = zk.SessionID(r.Session), bytes.Clone(r.Password), cn.timeout
	c.wasRW = c.wasRW || !r.ReadOnly
	cn.unanswered = len(c.auth)
	for _, a := range c.auth {
		cn.add(&clientCall{op: zkproto.OpAuth, scheme: a.Scheme, accepted: func() {
			cn.unanswered--
			if cn.unanswered == 0 {
				c.broadcast() // Wake Dial, which waits until all credentials are accepted.
			}
		}}, zkproto.XidAuth, authBody(a))
	}
	c.watches.restore(cn, c.seen)
	c.conn, c.state, c.permanent = cn, zk.StateActive, nil
	c.broadcast()
	if again {
		c.watches.resync()
	}
	return true
}

// clientHandshake sends a connect request, and reads the response.
func clientHandshake(nc net.Conn, q *zkproto.ConnectRequest) (r zkproto.ConnectResponse, err error) {
	frame := q.Append(zkproto.AppendInt(nil, 0))
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	_, lost := nc.Write(frame)
	// Read without buffering, so as not to consume the next frame, which other
	// code will read. Read even if the write has failed, because the server may
	// have sent the reason for the failure.
	b, _, err := readReplyFrame(nc, nil, 1<<10)
	if err = cmp.Or(err, lost); err != nil {
		return r, err
	}
	return r, r.Decode(zkproto.NewFrameDecoder(b))
}

// serve sends requests and receives replies on cn until the connection breaks.
// It then fails all calls that are still waiting for a reply on cn.
func (c *Client) serve(cn *clientConn) error {
	ctx, broken := context.WithCancel(c.ctx)
	var others sync.WaitGroup
	others.Go(func() { c.writeTo(ctx, cn) })
	if cn.readOnly {
		others.Go(func() { c.seekReadWrite(ctx, cn) })
	}
	err := c.readFrom(cn)
	c.mu.Lock()
	c.conn = nil // From here on, send adds no more calls to cn.
	if c.state == zk.StateActive {
		c.state = zk.StateSuspended
	}
	c.broadcast()
	c.mu.Unlock()
	cn.nc.Close()
	broken()
	others.Wait()

	lost := fmt.Errorf("%w: %w", errLost, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range [...][]*clientCall{cn.replies, cn.auths, cn.pings} {
		for _, call := range q {
			call.err = lost
			c.complete(call)
		}
	}
	return err
}

// complete finishes a call that has received its reply or has failed. It runs
// the call's callbacks, stops counting the call against the limits on requests
// in flight (see clientWindow), and wakes the caller. c.mu must be held.
func (c *Client) complete(call *clientCall) {
	if call.register != nil {
		c.watches.pending[call.watch]--
		if c.watches.pending[call.watch] == 0 {
			delete(c.watches.pending, call.watch)
		}
		if call.err == nil {
			call.register(call.code)
		}
	}
	if call.accepted != nil && call.err == nil && call.code == 0 {
		call.accepted()
	}
	c.releaseLocked(call.size)
	call.finish()
}

// writeTo is the connection's writer goroutine. It sends the frames that
// accumulate in cn.out, and sends a ping when it has had nothing to send for a
// while (SS-33).
func (c *Client) writeTo(ctx context.Context, cn *clientConn) {
	quiet := max(min(cn.timeout/3, 10*time.Second), 10*time.Millisecond)
	idle := time.NewTimer(quiet)
	defer idle.Stop()
	var spare []byte
	for {
		c.mu.Lock()
		out := cn.out
		cn.out = spare[:0]
		for i, call := range cn.unsent {
			call.sent = true
			cn.unsent[i] = nil
		}
		cn.unsent = cn.unsent[:0]
		c.mu.Unlock()
		if len(out) > 0 {
			cn.nc.SetWriteDeadline(time.Now().Add(cn.silenceTimeout()))
			if _, err := cn.nc.Write(out); err != nil {
				cn.nc.Close() // This makes readFrom fail too, which reports the broken connection.
				return
			}
			idle.Reset(quiet)
		}
		spare = out
		if cap(spare) > 1<<20 {
			spare = nil
		}
		select {
		case <-cn.wake:
		case <-idle.C:
			c.mu.Lock()
			cn.add(&clientCall{op: zkproto.OpPing}, zkproto.XidPing, noBody)
			c.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// readFrom reads and handles the server's frames until the connection breaks.
func (c *Client) readFrom(cn *clientConn) error {
	br := bufio.NewReaderSize(cn.nc, 16<<10)
	var buf []byte
	for {
		cn.nc.SetReadDeadline(time.Now().Add(cn.silenceTimeout()))
		frame, next, err := readReplyFrame(br, buf, c.cfg.MaxReply)
		if err != nil {
			return err
		}
		buf = next
		if err := c.handle(cn, frame); err != nil {
			return err
		}
	}
}

// readReplyFrame reads one frame of at most limit bytes. It reuses buf if buf
// is large enough, and returns the buffer to pass to the next call. Memory for
// a large frame is allocated only as its bytes arrive, so that a bogus length
// prefix cannot cause a large allocation.
func readReplyFrame(r io.Reader, buf []byte, limit int) (frame, next []byte, err error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, buf, err
	}
	n := int(int32(binary.BigEndian.Uint32(head[:])))
	if n < 0 || n > limit {
		return nil, buf, fmt.Errorf("%w: %d bytes", zkproto.ErrFrameTooLarge, n)
	}
	const small = 64 << 10
	if n > small {
		var long bytes.Buffer
		if _, err := io.CopyN(&long, r, int64(n)); err != nil {
			return nil, buf, err
		}
		return long.Bytes(), buf, nil
	}
	if cap(buf) < n {
		buf = make([]byte, max(n, 4<<10))
	}
	_, err = io.ReadFull(r, buf[:n])
	return buf[:n], buf, err
}

// handle processes one frame from the server, which is either a watch event or
// a reply. If it returns an error, the caller closes the connection.
func (c *Client) handle(cn *clientConn, frame []byte) error {
	d := zkproto.NewFrameDecoder(frame)
	var h zkproto.ReplyHeader
	h.Decode(d)
	if d.Err() != nil {
		return d.Err()
	}
	if h.Xid == zkproto.XidEvent {
		var e zkproto.WatcherEvent
		e.Decode(d)
		if d.Err() != nil {
			return d.Err()
		}
		if ev, ok := e.Event(h.Zxid); ok {
			c.mu.Lock()
			c.notified = max(c.notified, ev.Zxid)
			c.watches.deliver(c, ev)
			c.mu.Unlock()
		}
		return nil
	}
	c.mu.Lock()
	q := cn.queue(h.Xid)
	if len(*q) == 0 || (*q)[0].xid != h.Xid {
		c.mu.Unlock()
		return fmt.Errorf("%w: reply to %d out of order", zkproto.ErrMalformed, h.Xid)
	}
	call := (*q)[0]
	(*q)[0] = nil
	*q = (*q)[1:]
	c.mu.Unlock()

	call.code, call.zxid = h.Code, zk.Zxid(h.Zxid)
	if h.Code == 0 && call.decode != nil {
		call.decode(d)
		if d.Err() != nil {
			call.err = d.Err()
		}
	}
	if h.Code != 0 {
		call.refusal = zkproto.FindRefusal(d.Rest())
		if call.refusal != nil {
			call.code = zooKeeperCode(call.refusal.Code)
		}
	}
	c.mu.Lock()
	if call.zxid > c.seen {
		c.seen = call.zxid
	}
	c.complete(call)
	c.mu.Unlock()
	switch {
	case call.err != nil:
		return call.err
	case h.Code != 0 && call.op == zkproto.OpAuth:
		return c.handleAuthFailure(cn, call)
	case h.Code != 0 && (call.op == zkproto.OpSetWatches || call.op == zkproto.OpSetWatches2):
		// The server has not restored the watches, so they would never fire on
		// this connection. Drop the connection.
		return fmt.Errorf("watches cannot be set again: %w", call.code)
	}
	return nil
}

// handleAuthFailure decides what happens after the server has rejected an auth
// request. It returns an error if the connection must be closed, and also shuts
// the client down if reconnecting would not help.
func (c *Client) handleAuthFailure(cn *clientConn, call *clientCall) error {
	err := fmt.Errorf("%s refuses an identity of scheme %q: %w", cn.server, call.scheme, call.code)
	switch {
	case call.code == zk.ErrAuthFailed || call.code == zk.ErrAuthRequired:
		// The server closes the connection after sending these codes (DM-111).
		// Continue after the switch, which shuts the client down.
	case call.done != nil:
		return nil // AddAuth returns the error to its caller, and the session is unchanged.
	case call.code == zk.ErrThrottled:
		return err // The credentials may be accepted on the next connection.
	}
	c.finish(zk.StateClosed, zk.ErrAuthFailed, err) // Every new connection would resend the rejected credentials.
	return err
}

// seekReadWrite runs while the client is connected to a read-only server. It
// polls the servers in turn, and as soon as one of them serves writes, it
// closes cn so that the client reconnects to that server (SS-30).
func (c *Client) seekReadWrite(ctx context.Context, cn *clientConn) {
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, time.Minute) {
		wait := time.NewTimer(pause)
		select {
		case <-wait.C:
		case <-ctx.Done():
			wait.Stop()
			return
		}
		c.mu.Lock()
		server := c.cfg.Servers[0]
		if server != cn.server || len(c.cfg.Servers) == 1 {
			c.mu.Unlock()
			if c.servesWrites(ctx, server) {
				cn.nc.Close()
				return
			}
			c.mu.Lock()
		}
		c.cfg.Servers = append(c.cfg.Servers[1:], server)
		c.mu.Unlock()
	}
}

// servesWrites reports whether server currently accepts writes, which it finds
// out with ZooKeeper's isro command.
func (c *Client) servesWrites(ctx context.Context, server string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nc, err := c.cfg.dial(ctx, server)
	if err != nil {
		return false
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	return strings.TrimSpace(sendWord(nc, "isro")) == "rw"
}

// disowned is called when the given server has rejected the session because it
// does not know the client's last zxid. Either the server belongs to another
// ensemble, or writes were lost in a rollback. The client treats the session as
// expired only once more than half of its servers have rejected it this way, so
// that one wrong address among several cannot end the session.
func (c *Client) disowned(server string) error {
	why := &zk.Error{Op: "attach", Code: zk.ErrOtherHistory}
	if c.strays[server] {
		return why
	}
	c.strays[server] = true
	c.log.Warn("the server belongs to another ensemble, or was put back to an older copy", "server", server)
	strays := 0
	// No lock is needed, because no other goroutine changes c.cfg.Servers while
	// the client is disconnected.
	for _, s := range c.cfg.Servers {
		if c.strays[s] {
			strays++
		}
	}
	if strays > len(c.cfg.Servers)/2 {
		c.finish(zk.StateExpired, &zk.Error{Op: "session", Code: zk.ErrSessionExpired, Err: why}, why)
	}
	return why
}
