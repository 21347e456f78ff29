// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// maxCall is the maximum number of bytes that a guard passes to one Read or
// Write of the underlying connection.
const maxCall = 32 << 10

// idleRead is the largest size of a Read with which callers wait on an idle
// connection. A member may have thousands of idle connections, so they should
// not hold large buffers. When a Read asks for at most idleRead bytes, the
// guard therefore frees its buffer if the buffer's capacity exceeds idleRead.
const idleRead = 1 << 10

// Guard wraps c so that it behaves like a socket, however c itself is
// implemented (D77). Call it wherever a connection enters zk. On the returned
// connection:
//
//   - Deadlines work.
//   - Close returns immediately, and interrupts all calls in progress.
//   - LocalAddr and RemoteAddr never return nil.
//
// Some connections need no wrapper, and Guard returns them unchanged: sockets,
// connections with a NeedsNoGuard method, and TLS connections over either of
// those. When Guard does wrap c, the result has a ConnectionState method
// exactly if c has one.
func Guard(c net.Conn) net.Conn {
	if !needsGuard(c) {
		return c
	}
	// The guard keeps deadlines itself, so setting one on the guard would not
	// replace a deadline that was left on c.
	c.SetDeadline(time.Time{})
	g := &guard{conn: c, closed: make(chan struct{}), gone: make(chan struct{})}
	for _, d := range [...]*direction{&g.in, &g.out} {
		d.closed, d.moved, d.done = g.closed, make(chan struct{}, 1), make(chan result, 1)
	}
	if s, ok := c.(tlsState); ok {
		return secureGuard{g, s}
	}
	return g
}

// needsGuard reports whether c must be wrapped in a guard. It decides by the
// type of c, because there is no way to ask a connection whether its deadlines
// work.
func needsGuard(c net.Conn) bool {
	switch c := c.(type) {
	case *net.TCPConn, *net.UnixConn:
		return c.LocalAddr() == nil || c.RemoteAddr() == nil
	case *tls.Conn:
		return needsGuard(c.NetConn())
	case interface{ NeedsNoGuard() }:
		return false
	}
	return true
}

type tlsState interface{ ConnectionState() tls.ConnectionState }

type handshaker interface {
	HandshakeContext(ctx context.Context) error
}

// Secured has the methods of *tls.Conn that are needed to check a peer's
// identity.
type Secured interface {
	tlsState
	handshaker
}

// AsTLS returns c as a [Secured], and reports whether c is a *tls.Conn or a
// guard that wraps one.
func AsTLS(c net.Conn) (Secured, bool) {
	if g, ok := c.(secureGuard); ok {
		_, ok = g.conn.(*tls.Conn)
		return g, ok
	}
	t, ok := c.(*tls.Conn)
	return t, ok
}

// Abort closes c without sending TLS's close_notify alert, because sending the
// alert can block if the peer is not reading.
func Abort(c net.Conn) error {
	if t, ok := c.(*tls.Conn); ok {
		return Abort(t.NetConn())
	}
	return c.Close()
}

// AwaitClosed blocks until the underlying connection of a closed guard has been
// closed too, which the guard's Close method does in the background.
// AwaitClosed returns immediately if c has no guard.
func AwaitClosed(c net.Conn) {
	switch c := c.(type) {
	case secureGuard:
		AwaitClosed(c.guard)
	case *guard:
		<-c.gone
	case *tls.Conn:
		AwaitClosed(c.NetConn())
	case interface{ Unwrap() net.Conn }:
		AwaitClosed(c.Unwrap())
	}
}

// guard is the wrapper that Guard returns. It runs each Read and Write of conn
// on a separate goroutine, with a buffer that the guard owns. The guard's
// caller can therefore return at a deadline or on Close, even if the call to
// conn is still blocked.
//
// The price is that if a call to conn never returns, its goroutine keeps
// running after Close.
type guard struct {
	conn    net.Conn
	in, out direction
	unread  []byte // data from the last read that the caller has not taken yet; guarded by in.mu
	closed  chan struct{}
	gone    chan struct{} // closed once conn.Close has returned
	once    sync.Once     // makes Close idempotent
}

type secureGuard struct {
	*guard
	tlsState
}

func (g *guard) Read(p []byte) (int, error) {
	d := &g.in
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(); err != nil || len(p) == 0 {
		return 0, err
	}
	if len(g.unread) == 0 && d.err == nil {
		if !d.busy.Load() { // if busy, an earlier read has timed out and will deliver the next bytes
			size := min(len(p), maxCall)
			if size <= idleRead && cap(d.buf) > idleRead {
				d.buf, g.unread = nil, nil
			}
			d.buf = slices.Grow(d.buf[:0], size)[:size]
			d.start(g.conn.Read)
		}
		r, err := d.await()
		if err != nil {
			return 0, err
		}
		g.unread, d.err = d.buf[:max(r.n, 0)], r.err
	}
	if len(g.unread) == 0 {
		return 0, d.err
	}
	n := copy(p, g.unread)
	g.unread = g.unread[n:]
	return n, nil
}

// Write writes p to the underlying connection. As with a TLS connection, once a
// write has timed out all later writes fail, because it is unknown how much was
// sent.
func (g *guard) Write(p []byte) (sent int, _ error) {
	d := &g.out
	d.mu.Lock()
	defer d.mu.Unlock()
	for chunk := range slices.Chunk(p, maxCall) {
		if err := cmp.Or(d.check(), d.err); err != nil {
			return sent, err
		}
		d.buf = append(d.buf[:0], chunk...)
		d.start(g.conn.Write)
		r, err := d.await()
		sent, d.err = sent+r.n, cmp.Or(err, r.err)
		if d.err == nil && r.n < len(chunk) {
			d.err = io.ErrShortWrite
		}
	}
	return sent, d.err
}

// HandshakeContext runs the handshake of the underlying connection, if it has
// one, subject to the read deadline. If the handshake fails, the connection is
// closed.
func (g *guard) HandshakeContext(ctx context.Context) error {
	d := &g.in
	h, ok := g.conn.(handshaker)
	// After a successful read the handshake is complete. This is checked before
	// locking, because a blocked Read may hold the lock.
	if !ok || d.used.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(); err != nil || d.used.Load() || d.busy.Load() {
		return err
	}
	defer context.AfterFunc(ctx, func() { g.Close() })()
	d.start(func([]byte) (int, error) { return 0, h.HandshakeContext(ctx) })
	r, err := d.await()
	if err = cmp.Or(err, r.err); err != nil {
		g.Close()
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

func (g *guard) Close() error {
	g.once.Do(func() {
		close(g.closed)
		go func() {
			defer close(g.gone)
			// Calls that are blocked in conn might not return when conn is
			// closed, so also try to interrupt them with a deadline in the
			// past. An expired write deadline might discard data that conn has
			// buffered, so set that deadline only if a write is in progress.
			past := time.Unix(1, 0)
			g.conn.SetReadDeadline(past)
			if g.out.busy.Load() {
				g.conn.SetWriteDeadline(past)
			}
			Abort(g.conn)
		}()
	})
	return nil
}

// CloseWrite shuts down the writing side of the underlying connection in the
// background. A server uses it so that its last response arrives before it
// closes the connection.
func (g *guard) CloseWrite() error {
	c, ok := g.conn.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	go c.CloseWrite()
	return nil
}

func (g *guard) SetDeadline(t time.Time) error {
	return cmp.Or(g.in.setDeadline(t), g.out.setDeadline(t))
}

func (g *guard) SetReadDeadline(t time.Time) error  { return g.in.setDeadline(t) }
func (g *guard) SetWriteDeadline(t time.Time) error { return g.out.setDeadline(t) }
func (g *guard) LocalAddr() net.Addr                { return orUnknown(g.conn.LocalAddr()) }
func (g *guard) RemoteAddr() net.Addr               { return orUnknown(g.conn.RemoteAddr()) }
func (g *guard) Unwrap() net.Conn                   { return g.conn }
func (g *guard) NeedsNoGuard()                      {}

type unknownAddr struct{}

func (unknownAddr) Network() string { return "unknown" }
func (unknownAddr) String() string  { return "unknown" }

func orUnknown(a net.Addr) net.Addr {
	if a == nil {
		return unknownAddr{}
	}
	return a
}

// direction is the reading or the writing half of a guard. It runs at most one
// call to the underlying connection at a time.
type direction struct {
	closed   <-chan struct{}
	deadline atomic.Value  // holds a time.Time
	moved    chan struct{} // capacity 1; signaled when the deadline changes
	done     chan result   // capacity 1; receives the result of the call
	busy     atomic.Bool   // a call has started, and its result has not been taken yet
	used     atomic.Bool   // at least one call has succeeded

	mu  sync.Mutex // held during Read, Write or the handshake; guards the fields below
	buf []byte     // owned by the call's goroutine while busy is true
	err error      // the error that has permanently ended this direction
}

type result struct {
	n   int
	err error
}

func (d *direction) setDeadline(t time.Time) error {
	d.deadline.Store(t)
	select {
	case d.moved <- struct{}{}:
	default:
	}
	return nil
}

// check returns an error if the guard is closed or the deadline has passed.
func (d *direction) check() error {
	select {
	case <-d.closed:
		return net.ErrClosed
	default:
	}
	if t, _ := d.deadline.Load().(time.Time); !t.IsZero() && time.Until(t) <= 0 {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (d *direction) start(call func([]byte) (int, error)) {
	d.busy.Store(true)
	go func() {
		var r result
		defer func() {
			if p := recover(); p != nil { // the guard's caller cannot recover a panic on this goroutine
				r.err = fmt.Errorf("panic in a connection: %v\n%s", p, debug.Stack())
			}
			d.done <- r
		}()
		r.n, r.err = call(d.buf)
	}()
}

// await waits for the running call, and returns its result. If the deadline
// passes or the guard is closed first, await returns an error and leaves the
// call running.
func (d *direction) await() (result, error) {
	for {
		var due <-chan time.Time
		if t, _ := d.deadline.Load().(time.Time); !t.IsZero() {
			due = time.After(time.Until(t))
		}
		select {
		case r := <-d.done:
			d.busy.Store(false)
			d.used.CompareAndSwap(false, r.err == nil)
			return r, nil
		case <-d.moved:
		case <-due:
		case <-d.closed:
		}
		if err := d.check(); err != nil && len(d.done) == 0 {
			return result{}, err
		}
	}
}
