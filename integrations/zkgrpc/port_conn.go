// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	// maxMessage has room for a record of TLS, and is far below gRPC's limit of 4 MB.
	maxMessage = 17 << 10

	// linger is how long a closed connection may take to deliver its last bytes.
	linger = 5 * time.Second
)

type message = wrapperspb.BytesValue

// stream is either end of a gRPC stream.
type stream interface {
	Context() context.Context
	SendMsg(m any) error
	RecvMsg(m any) error
}

// conn is a stream behind a pipe. The pipe has deadlines and closes at once, which
// earlier releases of zk need.
type conn struct {
	net.Conn          // the member's end of the pipe
	far      net.Conn // the stream's end
	stream   stream
	closed   chan struct{}
	once     sync.Once                   // Close
	broken   atomic.Pointer[streamError] // set before the pipe closes, unless the stream has ended well
}

// streamError is what gRPC has said about the end of a stream. It also matches io.EOF,
// by which a member knows that its peer may have crashed.
type streamError struct{ cause error }

func (e *streamError) Error() string   { return "zkgrpc: " + e.cause.Error() }
func (e *streamError) Unwrap() []error { return []error{e.cause, io.EOF} }

func newConn(s stream) *conn {
	near, far := net.Pipe()
	return &conn{Conn: near, far: far, stream: s, closed: make(chan struct{})}
}

// send copies from the pipe until that is closed.
func (c *conn) send() {
	buf := make([]byte, maxMessage)
	for {
		n, err := c.far.Read(buf)
		if err != nil {
			return
		}
		// An error ends the stream, which receive reports after the bytes that have arrived.
		c.stream.SendMsg(&message{Value: bytes.Clone(buf[:n])})
	}
}

// receive copies to the pipe until the stream ends.
func (c *conn) receive() {
	defer c.far.Close()
	for {
		var m message
		if err := c.stream.RecvMsg(&m); err != nil {
			if !errors.Is(err, io.EOF) {
				c.broken.Store(&streamError{err})
			}
			return
		}
		c.far.Write(m.Value) // after Close the bytes are dropped
	}
}

// run waits for last, which is send or receive: whichever ends last at this end. It
// gives up when ctx ends, or some time after Close. The caller then ends the stream.
func (c *conn) run(ctx context.Context, last func()) {
	defer c.far.Close()
	ctx, done := context.WithCancel(ctx)
	go func() {
		defer done()
		last()
	}()
	select {
	case <-ctx.Done():
	case <-c.closed:
	}
	select {
	case <-ctx.Done():
	case <-time.After(linger):
	}
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, c.explain(err)
}

func (c *conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, c.explain(err)
}

// explain replaces an error of the pipe with that of the stream, if it has one.
func (c *conn) explain(err error) error {
	if broken := c.broken.Load(); err != nil && broken != nil {
		return broken
	}
	return err
}

func (c *conn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func (c *conn) RemoteAddr() net.Addr {
	if p, ok := peer.FromContext(c.stream.Context()); ok && p.Addr != nil {
		return p.Addr
	}
	return c.Conn.RemoteAddr()
}

// listener hands streams to a member. Close ends them, and those that it has dialled.
type listener struct {
	addr  address
	conns chan net.Conn
	life  context.Context
	end   context.CancelFunc
	mu    sync.Mutex // keeps spawn from overlapping with end
	work  sync.WaitGroup
}

func newListener(addr string) *listener {
	l := &listener{addr: address(addr), conns: make(chan net.Conn)}
	l.life, l.end = context.WithCancel(context.Background())
	return l
}

func (l *listener) isOpen() bool { return l != nil && l.life.Err() == nil }

// spawn runs fn on a goroutine that Close waits for, unless l is closed.
func (l *listener) spawn(fn func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isOpen() {
		return false
	}
	l.work.Go(fn)
	return true
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.life.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.mu.Lock()
	l.end()
	l.mu.Unlock()
	l.work.Wait()
	return nil
}

func (l *listener) Addr() net.Addr { return l.addr }

type address string

func (a address) Network() string { return "grpc" }
func (a address) String() string  { return string(a) }
