// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkproto"
)

var (
	errNilContext = errors.New("nil context")
	errLost       = errors.New("connection lost")
	errLegacy     = errors.New("not with ClientConfig.Legacy")
)

// clientRequest is a request as a method of Client describes it. It outlasts a
// connection: each attempt to send it is a clientCall.
type clientRequest struct {
	op   zkproto.Opcode
	name string // of the operation, for errors
	path string // as the caller gave it, for errors
	size int    // the approximate length of the body
	read bool   // it changes nothing, so it may be repeated

	body   func([]byte) []byte    // appends the body; called under the client's lock
	decode func(*zkproto.Decoder) // reads the body of a successful reply; nil if there is none

	// register sets the watch that the request asked for, on the path watch. The
	// client calls it under its lock, before it handles any event that follows the
	// reply.
	register func(zk.Code)
	watch    string

	accepted func() // if not nil, the client calls it under its lock after a successful reply
	scheme   string // of the identity that the request adds, if any
}

// clientCall is a request under way on one connection.
type clientCall struct {
	op       zkproto.Opcode
	xid      int32
	size     int  // the bytes that it takes of the window; 0 for a request that the client itself makes
	sent     bool // the writer has taken it, so the server may have it
	decode   func(*zkproto.Decoder)
	register func(zk.Code)
	watch    string
	accepted func()
	scheme   string

	// done is closed when the fields below are set; nil if no caller waits for the reply.
	done chan struct{}
	code zk.Code
	zxid zk.Zxid
	err  error // wraps errLost, or says what was wrong with the reply

	refusal *zkproto.Refusal // the exact error that our server adds to code, or nil
}

// refusedError is the error of a request, or of a step of a multi, that a server
// has answered with code. Its Code is always one of ZooKeeper's. why may be nil.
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

// finish wakes the caller, if there is one.
func (k *clientCall) finish() {
	if k.done != nil {
		close(k.done)
	}
}

// supportsOpcode reports whether the client may send an opcode. With Legacy it
// sends only those of ZooKeeper 3.4.
func (c *Client) supportsOpcode(op zkproto.Opcode) bool {
	return !c.cfg.Legacy || op < zkproto.OpCreate2 || op == zkproto.OpAuth || op == zkproto.OpSetWatches ||
		op == zkproto.OpSASL
}

// do is exchange for a caller that does not need the zxid.
func (c *Client) do(ctx context.Context, q clientRequest) error {
	_, err := c.exchange(ctx, q)
	return err
}

// exchange sends a request, waits for the reply, and returns its zxid. If the
// connection breaks, it repeats a read, and a write that was not sent yet. Any
// other write fails, because its outcome is unknown.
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
			return 0, &zk.Error{Op: q.name, Path: q.path, Code: code, Err: call.err, MaybeApplied: true}
		}
	}
}

// notSentError explains why a request was not sent.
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
		why = fmt.Errorf("%w; %v", why, c.failure) // c.failure is not wrapped, because it did not end the call
	}
	return &zk.Error{Op: q.name, Path: q.path, Code: zk.ErrUnavailable, Err: why}
}

// send hands a call to the connection. If there is none, it waits for one.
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
			if n := c.conn.add(call, c.nextXid(call.op), body); n > c.cfg.MaxFrame {
				c.conn.withdraw(call, n)
				return &zk.Error{
					Code: zk.ErrTooLarge,
					Err: fmt.Errorf("request of %d bytes, at most %d are sent (ClientConfig.MaxFrame)", n,
						c.cfg.MaxFrame),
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

// nextXid numbers a request. c.mu is held.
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

// noBody is the body of a request that has only a header.
func noBody(b []byte) []byte { return b }

// clientWindow limits the number and the bytes of the requests that are under
// way. The client's lock guards it.
type clientWindow struct {
	calls, bytes int // the room that is left
	waiting      []*clientWaiter
}

// clientWaiter is a caller that waits for room in the window.
type clientWaiter struct {
	size  int
	ready chan struct{}
}

// fits reports whether there is room for a request. One that is longer than the
// whole window, max, fits once the window is empty.
func (w *clientWindow) fits(size int, max int) bool {
	return w.calls > 0 && (w.bytes >= size || w.bytes == max)
}

// acquire reserves room in the window. Callers that wait get it in order.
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
	c.releaseLocked(size) // admit gave this caller room just as the caller gave up
	return err
}

// release gives back what acquire has reserved.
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

// admit gives room to the waiting callers, for as long as the first one fits.
// c.mu is held.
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
