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

// maxCall is the most bytes in one Read or Write of a guarded connection.
const maxCall = 32 << 10

// idleRead is the most that the reader of an idle connection asks for. The guard then keeps
// no more either, because a member has thousands of them.
const idleRead = 1 << 10

// Guard returns a connection that behaves like a socket, whatever c does (D77).
// Deadlines work, Close returns at once and ends every call, and no address is nil.
// Call it wherever a connection enters zk.
//
// It returns c itself if that is a socket, has the method NeedsNoGuard, or is TLS
// over one of these. Otherwise the result has a ConnectionState exactly if c has one.
func Guard(c net.Conn) net.Conn {
	if !needsGuard(c) {
		return c
	}
	c.SetDeadline(time.Time{}) // ours no longer replace one that was left behind
	g := &guard{conn: c, closed: make(chan struct{}), gone: make(chan struct{})}
	for _, d := range [...]*direction{&g.in, &g.out} {
		d.closed, d.moved, d.done = g.closed, make(chan struct{}, 1), make(chan result, 1)
	}
	if s, ok := c.(tlsState); ok {
		return secureGuard{g, s}
	}
	return g
}

// needsGuard goes by the type, because no call tells whether a deadline will work.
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

// Secured has the methods of *tls.Conn that it takes to check a peer's identity.
type Secured interface {
	tlsState
	handshaker
}

// AsTLS returns c if it is a *tls.Conn, or the guard of one.
func AsTLS(c net.Conn) (Secured, bool) {
	if g, ok := c.(secureGuard); ok {
		_, ok = g.conn.(*tls.Conn)
		return g, ok
	}
	t, ok := c.(*tls.Conn)
	return t, ok
}

// Abort closes c without the closing alert of TLS, which may wait for a silent peer.
func Abort(c net.Conn) error {
	if t, ok := c.(*tls.Conn); ok {
		return Abort(t.NetConn())
	}
	return c.Close()
}

// AwaitClosed waits until the connection below a closed guard is closed too. It returns
// at once if c has no guard.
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

// guard makes each call of conn on a goroutine, with a buffer of its own. So the
// caller can leave while the call goes on.
type guard struct {
	conn    net.Conn
	in, out direction
	unread  []byte // the rest of the last read; in.mu guards it
	closed  chan struct{}
	gone    chan struct{} // closed once the Close of conn has returned
	once    sync.Once     // Close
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
		if !d.busy.Load() { // otherwise the read that has timed out gets the next bytes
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

// Write fails for good once it has timed out, as that of TLS does: nobody knows how
// much was sent.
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

// HandshakeContext completes the handshake of conn, if it has one, under the read
// deadline. A failure closes the connection.
func (g *guard) HandshakeContext(ctx context.Context) error {
	d := &g.in
	h, ok := g.conn.(handshaker)
	if !ok || d.used.Load() { // it is complete, and a read may have the lock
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
			// Deadlines may end the calls that Close leaves waiting. One for
			// writes might also drop what conn has buffered.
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

// CloseWrite lets a server's last answer arrive before it closes the connection.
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

// direction is the reading or the writing half of a guard. It has one call at a time.
type direction struct {
	closed   <-chan struct{}
	deadline atomic.Value  // of time.Time
	moved    chan struct{} // capacity 1: the deadline has changed
	done     chan result   // capacity 1
	busy     atomic.Bool   // a call's result has not been taken yet
	used     atomic.Bool   // a call has succeeded

	mu  sync.Mutex // held by the guard's caller; guards the fields below
	buf []byte     // belongs to the call while busy
	err error      // has ended this direction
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

// check returns an error if the caller must not wait.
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
			if p := recover(); p != nil { // the caller cannot
				r.err = fmt.Errorf("panic in a connection: %v\n%s", p, debug.Stack())
			}
			d.done <- r
		}()
		r.n, r.err = call(d.buf)
	}()
}

// await returns the result of the call, or an error while that goes on.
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
