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
	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/internal/zkproto"
)

// clientConn is one connection of a Client. Its lists are guarded by the client's lock.
type clientConn struct {
	nc       net.Conn
	server   string
	readOnly bool
	timeout  time.Duration
	wake     chan struct{} // capacity 1: tells the writer that out has frames

	out    []byte        // frames to be written
	unsent []*clientCall // those whose frames are in out

	// The calls that wait for a reply, in the order of sending. A server may answer
	// auths and pings ahead of other requests, so they have their own lists
	// (WP-40).
	replies, auths, pings []*clientCall

	unanswered int // identities that attach has sent and the server has not accepted yet
}

// silenceTimeout is how long a read or a write may block before the client
// gives the connection up (SS-33).
func (cn *clientConn) silenceTimeout() time.Duration { return max(cn.timeout*2/3, 30*time.Millisecond) }

// add appends a request to what will be written and returns the length of its frame. c.mu is held.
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

// withdraw takes back the call that was added last, with its frame of n bytes. c.mu is still held.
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

// run connects to one server after the other, and serves each connection until
// it breaks. It returns when the client has ended.
func (c *Client) run() {
	defer close(c.stopped)
	failures := &dialFailures{found: map[string]string{}} // nil once there was a connection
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
			// Only a connection that has lasted resets the count. Otherwise the
			// client would redial without a pause if the servers accept every
			// connection and drop it at once.
			failed = 0
		}
		if failed < len(c.cfg.Servers) {
			continue // try each server once before the first pause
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

// disconnected records why a connection has ended or could not be opened, for
// the errors of later calls.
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

// lastFailure returns why there is no connection. It adds the permanent error
// of another server, if there was one.
func (c *Client) lastFailure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.permanent != nil && c.permanent != c.failure {
		return fmt.Errorf("%w; %w", c.failure, c.permanent)
	}
	return c.failure
}

// connect opens a connection and attaches the session to it (section 3 of
// docs/internals/spec/wire-protocol.md).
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

// handshake opens a connection, asks for the session, and logs in with SASL. A
// refused login ends the client, because it would be refused again.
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

// attach makes cn the connection that requests go to. It first queues the
// identities and the watches (WP-80). It reports false if the client is
// closing.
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
				c.broadcast() // Dial waits until the server has accepted every identity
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
	// Read without a buffer, because the next frame is for another reader. Read
	// even if the write has failed, because the server may have sent the reason.
	b, _, err := readReplyFrame(nc, nil, 1<<10)
	if err = cmp.Or(err, lost); err != nil {
		return r, err
	}
	return r, r.Decode(zkproto.NewFrameDecoder(b))
}

// serve runs a connection until it breaks. Then it fails the calls that still
// wait on it.
func (c *Client) serve(cn *clientConn) error {
	ctx, broken := context.WithCancel(c.ctx)
	var others sync.WaitGroup
	others.Go(func() { c.writeTo(ctx, cn) })
	if cn.readOnly {
		others.Go(func() { c.seekReadWrite(ctx, cn) })
	}
	err := c.readFrom(cn)
	c.mu.Lock()
	c.conn = nil // send adds no further call to cn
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

// complete runs the callbacks of a call that has its reply or has failed, and
// wakes its caller. c.mu is held.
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

// writeTo writes what is in cn.out, and a ping after some silence (SS-33).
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
				cn.nc.Close() // readFrom then fails too, and reports it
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

// readFrom handles what the server sends until the connection breaks.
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

// readReplyFrame reads one frame of at most limit bytes. It reuses buf if that
// is large enough, and returns the buffer for the next call. It allocates a
// long frame as its bytes arrive, so a false length costs no memory.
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

// handle acts on one frame. An error ends the connection.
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
		// The client drops the connection, because its watches would never fire on it.
		return fmt.Errorf("watches cannot be set again: %w", call.code)
	}
	return nil
}

// handleAuthFailure deals with an identity that the server does not accept.
func (c *Client) handleAuthFailure(cn *clientConn, call *clientCall) error {
	err := fmt.Errorf("%s refuses an identity of scheme %q: %w", cn.server, call.scheme, call.code)
	switch {
	case call.code == zk.ErrAuthFailed || call.code == zk.ErrAuthRequired:
		// The server closes the connection after these codes, and the client ends below (DM-111).
	case call.done != nil:
		return nil // AddAuth returns the error, and the session is unchanged
	case call.code == zk.ErrThrottled:
		return err // the next connection may succeed
	}
	c.finish(zk.StateClosed, zk.ErrAuthFailed, err) // every new connection would send the refused identity again
	return err
}

// seekReadWrite asks the other servers whether they serve writes, and leaves a
// read-only one for the first that does (SS-30).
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

// servesWrites asks a server with the isro command whether it serves writes.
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

// disowned records that a server has rejected the session because it belongs to
// another history. The session ends only once most servers have said so. One
// wrong address thus cannot end it.
func (c *Client) disowned(server string) error {
	why := &zk.Error{Op: "attach", Code: zk.ErrOtherHistory}
	if c.strays[server] {
		return why
	}
	c.strays[server] = true
	c.log.Warn("the server belongs to another ensemble, or was put back to an older copy", "server", server)
	strays := 0
	for _, s := range c.cfg.Servers { // only this goroutine changes the list
		if c.strays[s] {
			strays++
		}
	}
	if strays > len(c.cfg.Servers)/2 {
		c.finish(zk.StateExpired, &zk.Error{Op: "session", Code: zk.ErrSessionExpired, Err: why}, why)
	}
	return why
}
