// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkproto"
)

var (
	errNilContext = errors.New("nil context")
	errLost       = errors.New("connection lost")
	errLegacy     = errors.New("not with ClientConfig.Legacy")
)

// clientRequest describes the request that a method of Client wants to make. If
// a connection breaks, the request may be sent again on the next connection, so
// each attempt to send it is tracked by a separate clientCall.
type clientRequest struct {
	op   zkproto.Opcode
	name string // the name of the operation, for error messages
	path string // the path as the caller gave it, for error messages
	size int    // the approximate length of the body
	read bool   // the request is safe to retry, typically because it changes nothing

	body   func([]byte) []byte    // appends the body; called under the client's lock
	decode func(*zkproto.Decoder) // reads the body of a successful reply; nil if there is none

	// register is a callback that adds a watcher to the client's tables of
	// watches. It is set only if the request asks for a watch, whose path is
	// then in the field watch. The client calls register with the reply's error
	// code and with c.mu held, before handling any event that follows the
	// reply.
	register func(zk.Code)
	watch    string

	accepted func() // if not nil, called with c.mu held after a successful reply
	scheme   string // for an auth request, the scheme of its credentials
}

// clientCall is a request that is in flight on one connection.
type clientCall struct {
	op       zkproto.Opcode
	xid      int32
	size     int  // bytes reserved in clientWindow; 0 for the client's internal requests
	length   int  // the length of the request's frame
	sent     bool // the writer has taken the frame, so the server may have received it
	decode   func(*zkproto.Decoder)
	register func(zk.Code)
	watch    string
	accepted func()
	scheme   string

	// done is closed once the result fields below have been set. It is nil if
	// no caller is waiting for the reply.
	done chan struct{}
	code zk.Code
	zxid zk.Zxid
	err  error // wraps errLost, or says why the reply could not be decoded

	refusal *zkproto.Refusal // the detailed error that a zk server sent with code, or nil
}

// explainLoss returns the error of a call whose connection was lost. A server
// gives no reason when it closes a connection because of a request's size, so
// the error suggests that cause if the request exceeds ZooKeeper's default
// limit.
func (k *clientCall) explainLoss() error {
	if k.length <= zkproto.MaxFrame {
		return k.err
	}
	return fmt.Errorf("the request of %d bytes may be too large for the server "+
		"(Limits.Frame, or ZooKeeper's jute.maxbuffer): %w", k.length, k.err)
}

// refusedError builds the error for a request, or for one step of a
// transaction, that the server has rejected with the given code. The last
// argument is the detailed error that a zk server may add to its reply, or nil.
// The Code of the result is always one that ZooKeeper defines. If there is a
// more specific code, the result wraps it.
func refusedError(op, path string, code zk.Code, why *zkproto.Refusal) *zk.Error {
	if why == nil {
		return &zk.Error{Op: op, Path: path, Code: code}
	}
	e := &zk.Error{Op: op, Path: path, Code: zooKeeperCode(why.Code)}
	if why.Reason != "" {
		e.Err = &refusal{why.Code, why.Reason}
	} else if why.Code != e.Code {
		e.Err = why.Code
	}
	return e
}

// finish wakes the goroutine that is waiting for the call's result, if there is
// one.
func (k *clientCall) finish() {
	if k.done != nil {
		close(k.done)
	}
}

// supportsOpcode reports whether the client may send op. If ClientConfig.Legacy
// is set, the client sends only the opcodes that ZooKeeper 3.4 knows.
func (c *Client) supportsOpcode(op zkproto.Opcode) bool {
	return !c.cfg.Legacy || op < zkproto.OpCreate2 || op == zkproto.OpAuth || op == zkproto.OpSetWatches ||
		op == zkproto.OpSASL
}

// do calls exchange and discards the reply's zxid.
func (c *Client) do(ctx context.Context, q clientRequest) error {
	_, err := c.exchange(ctx, q)
	return err
}

// exchange sends a request, waits for the reply and returns the reply's zxid.
//
// If the connection breaks, exchange retries on the next connection, provided
// that the request is a read or had not been sent yet. A write that may have
// reached the server fails instead, because its outcome is unknown.
func (c *Client) exchange(ctx context.Context, q clientRequest) (zk.Zxid, error) {
	if ctx == nil {
		return 0, &zk.Error{Op: q.name, Path: q.path, Code: zk.ErrBadArguments, Err: errNilContext}
	}
	if !c.supportsOpcode(q.op) {
		return 0, &zk.Error{Op: q.name, Path: q.path, Code: zk.ErrUnimplemented, Err: errLegacy}
	}
	size := q.size + 64
	if err := c.acquire(ctx, size); err != nil {
		return 0, c.notSentError(ctx, q, err)
	}
	for {
		call := &clientCall{
			op: q.op, size: size, decode: q.decode, register: q.register, watch: q.watch, accepted: q.accepted,
			scheme: q.scheme, done: make(chan struct{}),
		}
		if err := c.send(ctx, call, q.body); err != nil {
			c.release(size)
			return 0, c.notSentError(ctx, q, err)
		}
		select {
		case <-call.done:
		case <-ctx.Done():
			return 0, &zk.Error{
				Op: q.name, Path: q.path, Code: zk.ErrUnavailable, Err: wait.Cause(ctx), MaybeApplied: !q.read,
			}
		}
		switch {
		case call.err == nil && call.code == 0:
			return call.zxid, nil
		case call.err == nil:
			e := refusedError(q.name, q.path, call.code, call.refusal)
			if q.scheme != "" && e.Err == nil {
				e.Err = fmt.Errorf("scheme %q", q.scheme)
			}
			return call.zxid, e
		case !errors.Is(call.err, errLost):
			return 0, &zk.Error{Op: q.name, Path: q.path, Code: zk.ErrMarshalling, Err: call.err, MaybeApplied: !q.read}
		case q.read || !call.sent:
			if err := c.acquire(ctx, size); err != nil {
				return 0, c.notSentError(ctx, q, err)
			}
		default:
			code := zk.ErrUnavailable
			if err := c.Err(); err != nil {
				code = clientCode(err)
			}
			return 0, &zk.Error{Op: q.name, Path: q.path, Code: code, Err: call.explainLoss(), MaybeApplied: true}
		}
	}
}

// notSentError builds the error to return for the request q, which could not be
// sent because of err.
func (c *Client) notSentError(ctx context.Context, q clientRequest, err error) error {
	if e, ok := err.(*zk.Error); ok {
		e.Op, e.Path = q.name, q.path
		return e
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		return &zk.Error{Op: q.name, Path: q.path, Code: clientCode(err), Err: c.why}
	}
	why := wait.Cause(ctx)
	if c.conn == nil && c.failure != nil {
		why = fmt.Errorf("%w; %v", why, c.failure) // Use %v, because c.failure is not what ended the call.
	}
	return &zk.Error{Op: q.name, Path: q.path, Code: zk.ErrUnavailable, Err: why}
}

// send queues a call on the current connection. If the client is disconnected,
// send first waits for a new connection.
func (c *Client) send(ctx context.Context, call *clientCall, body func([]byte) []byte) error {
	for {
		c.mu.Lock()
		if c.err != nil || c.closing {
			err := c.err
			c.mu.Unlock()
			if err == nil {
				err = zk.ErrClosed
			}
			return err
		}
		if c.conn != nil {
			defer c.mu.Unlock()
			call.length = c.conn.add(call, c.nextXid(call.op), body)
			if call.length > c.cfg.MaxFrame {
				c.conn.withdraw(call, call.length)
				return &zk.Error{
					Code: zk.ErrTooLarge,
					Err: fmt.Errorf("request of %d bytes, at most %d are sent (ClientConfig.MaxFrame)",
						call.length, c.cfg.MaxFrame),
				}
			}
			if call.register != nil {
				c.watches.pending[call.watch]++
			}
			return nil
		}
		changed := c.changed
		c.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// nextXid returns the xid for a new request. An xid is the number by which the
// protocol matches a reply to its request. c.mu must be held.
func (c *Client) nextXid(op zkproto.Opcode) int32 {
	switch op {
	case zkproto.OpPing:
		return zkproto.XidPing
	case zkproto.OpAuth:
		return zkproto.XidAuth
	}
	c.xid++
	if c.xid <= 0 {
		c.xid = 1
	}
	return c.xid
}

// noBody encodes the empty body of a request that has only a header.
func noBody(b []byte) []byte { return b }

// clientWindow implements flow control for a Client. It limits the number of
// requests in flight (MaxOutstanding) and their total size
// (MaxOutstandingBytes). It is guarded by Client.mu.
type clientWindow struct {
	calls, bytes int // the remaining capacity
	waiting      []*clientWaiter
}

// clientWaiter is a caller that is blocked until the clientWindow has capacity
// for its request.
type clientWaiter struct {
	size  int
	ready chan struct{}
}

// fits reports whether another request of the given size in bytes stays within
// the client's limits on requests in flight. The max argument is the limit on
// their total size. A request that exceeds that limit by itself is allowed when
// no other request is in flight.
func (w *clientWindow) fits(size int, max int) bool {
	return w.calls > 0 && (w.bytes >= size || w.bytes == max)
}

// acquire reserves capacity in the client's window for one request of size
// bytes, and blocks while the window is full. Blocked callers are served in
// arrival order.
func (c *Client) acquire(ctx context.Context, size int) error {
	c.mu.Lock()
	w := &c.window
	if len(w.waiting) == 0 && w.fits(size, c.cfg.MaxOutstandingBytes) {
		w.calls--
		w.bytes -= size
		c.mu.Unlock()
		return nil
	}
	me := &clientWaiter{size, make(chan struct{})}
	w.waiting = append(w.waiting, me)
	c.mu.Unlock()
	var err error
	select {
	case <-me.ready:
		return nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-c.over:
		err = c.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, other := range w.waiting {
		if other == me {
			w.waiting = append(w.waiting[:i], w.waiting[i+1:]...)
			c.admit()
			return err
		}
	}
	c.releaseLocked(size) // This caller gave up just after admit had reserved capacity for it.
	return err
}

// release frees the capacity that acquire reserved for a request of size bytes.
func (c *Client) release(size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releaseLocked(size)
}

func (c *Client) releaseLocked(size int) {
	if size == 0 {
		return
	}
	c.window.calls++
	c.window.bytes += size
	c.admit()
}

// admit wakes the callers that are blocked by the limits on requests in flight
// (see clientWindow), and reserves capacity for each. It goes in arrival order,
// and stops at the first caller whose request does not fit. c.mu must be held.
func (c *Client) admit() {
	w := &c.window
	for len(w.waiting) > 0 && w.fits(w.waiting[0].size, c.cfg.MaxOutstandingBytes) {
		w.calls--
		w.bytes -= w.waiting[0].size
		close(w.waiting[0].ready)
		w.waiting[0] = nil
		w.waiting = w.waiting[1:]
	}
}

// clientCode returns the code in err, or ErrUnavailable if it has none.
func clientCode(err error) zk.Code {
	if code, ok := errors.AsType[zk.Code](err); ok {
		return code
	}
	return zk.ErrUnavailable
}
