// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/zk/zk/internal/socket"
)

const (
	// maxAccepted bounds the accepted connections that are open at a time: some dozens
	// for each member that an ensemble can sensibly have, and few enough to leave
	// file descriptors for the program.
	maxAccepted = 4096

	// maxHandshakes bounds the TLS handshakes of accepted connections in progress at a
	// time, each of which is costly and was begun by a peer that is not
	// authenticated yet.
	maxHandshakes = 128

	// handshakeTimeout bounds one TLS handshake on an idle host.
	handshakeTimeout = 5 * time.Second
)

// limits are the bounds that one transport keeps. They vary in tests alone.
type limits struct {
	accepted, handshakes int
	handshake            time.Duration
}

var defaultLimits = limits{accepted: maxAccepted, handshakes: maxHandshakes, handshake: handshakeTimeout}

// Transport carries connections over a listener and a dial function. TCP, TLS and
// Wrap make one. It implements zk.Transport, and its methods are safe for
// concurrent use.
type Transport struct {
	limits   limits
	listener net.Listener
	dial     func(ctx context.Context, addr string) (net.Conn, error)
	roles    atomic.Pointer[roles] // nil without TLS
	renewal  *renewal              // nil without TLSFunc

	handshakeDialled func(ctx context.Context, cn *connection, addr string) (net.Conn, error) // nil without TLS
	certificates     func(ctx context.Context) []*x509.Certificate                            // nil without TLS

	life  context.Context // ends with Close
	end   context.CancelFunc
	once  sync.Once // Close
	err   error     // what closing the listener has said; set by once
	work  sync.WaitGroup
	ready chan accepted // TLS only: connections whose handshake is done, and the listener's errors

	mu        sync.Mutex // guards the fields below
	closed    bool
	open      map[*connection]struct{}
	inbound   int // accepted ones among open
	handshake int // those of inbound that shake hands
	failed    func(addr string, err error)
	stretch   func(time.Duration) time.Duration // may be nil
}

// accepted is what Accept returns.
type accepted struct {
	conn net.Conn
	err  error
}

// TCP listens on addr, which is "host:port". Without a host it is loopback:
// 127.0.0.1, or ::1 on a host that lacks it. To be reached from other hosts,
// name an address, or 0.0.0.0 for all of them, those of IPv6 too. Port 0 takes
// any free port, which Addr returns. Connections are not encrypted, and peers are
// not authenticated, so use TLS between hosts. At most 4096 accepted connections
// are open at a time. The error is the listener's.
//
// Small writes are sent at once, and the end that has dialled probes an idle
// connection every 2 seconds. On Linux a packet has at most 1,280 bytes, and a
// connection fails if the other end takes nothing that is sent for 3.5 seconds.
func TCP(addr string) (*Transport, error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	return Wrap(l, nil), nil
}

// Wrap carries connections over a listener that the program already has, such as a
// port that several protocols share. A nil dial means plain TCP. Several
// goroutines may call dial at the same time. It should return early when its
// ctx ends, which happens when the ctx of Dial ends, or with Close. Otherwise Dial
// returns without it. The connection must outlive ctx. Connections are
// counted, limited and closed as those of TCP are. The Transport owns l, and
// Close closes it. The connections of l and dial keep their own socket options,
// except that one with a snapshot loses its TCP_USER_TIMEOUT.
//
// The connections may ignore deadlines, and have nil addresses: see zk.Transport.
// To admit only members, set zk.Config.Secret too.
//
// If l or dial give TLS connections, these still show their ConnectionState. If
// you can, use TLS instead, which makes sure that both ends are authenticated.
func Wrap(l net.Listener, dial func(ctx context.Context, addr string) (net.Conn, error)) *Transport {
	return wrap(l, dial, defaultLimits)
}

func wrap(l net.Listener, dial func(ctx context.Context, addr string) (net.Conn, error), lim limits) *Transport {
	if dial == nil {
		dial = socket.Dial
	} else {
		dial = socket.GuardDial(dial)
	}
	t := &Transport{limits: lim, listener: l, dial: dial, open: map[*connection]struct{}{}}
	t.life, t.end = context.WithCancel(context.Background())
	return t
}

func listen(addr string) (net.Listener, error) {
	l, err := listenWith(socket.Listen, addr)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Addr == nil { // it could not be resolved
		return nil, fmt.Errorf("%q: %w", addr, err)
	}
	return l, err
}

// listenWith listens on loopback if addr has no host: on that of IPv6 if the
// host has no IPv4 at all.
func listenWith(
	open func(ctx context.Context, network, addr string) (net.Listener, error), addr string,
) (net.Listener, error) {
	ctx := context.Background()
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host != "" {
		return open(ctx, "tcp", addr)
	}
	l, err := open(ctx, "tcp", net.JoinHostPort("127.0.0.1", port))
	if errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT) {
		return open(ctx, "tcp", net.JoinHostPort("::1", port))
	}
	return l, err
}

// Addr returns where the listener listens, as "host:port". Other members reach
// this one there, unless they are given another address. It is "" if the listener has none.
func (t *Transport) Addr() string {
	if addr := t.listener.Addr(); addr != nil {
		return addr.String()
	}
	return ""
}

// Exposed reports whether any process on another host may be let in, because
// the transport listens on plain TCP, and not only on loopback. Package zk
// warns of that.
func (t *Transport) Exposed() bool {
	l, plain := t.listener.(*net.TCPListener)
	return plain && t.handshakeDialled == nil && beyondLoopback(l.Addr())
}

func beyondLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && !tcp.IP.IsLoopback()
}

// OnFailedHandshake sets a function that is called for each accepted connection
// whose TLS handshake fails, with the address of the other end. Several
// goroutines may call it at the same time, and it must not block. Package zk
// uses it to log and count refused certificates.
func (t *Transport) OnFailedHandshake(fn func(addr string, err error)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed = fn
}

// StretchHandshakes sets a function that gets the 5 seconds of a TLS handshake when
// one begins, and returns how long it may take. Several goroutines may call it at the
// same time. Package zk uses it to add up to 20 seconds while the hosts are busy.
func (t *Transport) StretchHandshakes(fn func(timeout time.Duration) time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stretch = fn
}

func (t *Transport) withHandshakeTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	t.mu.Lock()
	timeout, stretch := t.limits.handshake, t.stretch
	t.mu.Unlock()
	if stretch != nil {
		timeout = stretch(timeout)
	}
	return context.WithTimeout(ctx, timeout)
}

// Dial opens a connection to addr, which is "host:port". Several goroutines may
// dial at the same time. It returns early when ctx is done, and with
// net.ErrClosed if the transport is closed meanwhile. If nothing listens at the
// address, the error matches syscall.ECONNREFUSED, on every system. With TLS
// the other end has been authenticated when Dial returns, within a handshake's timeout.
// Whether it accepts this end's certificate shows at the first Read.
func (t *Transport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.life, cancel)()
	if err := ctx.Err(); err != nil {
		return nil, t.orClosed(err)
	}
	c, err := t.dial(ctx, addr)
	if err != nil {
		return nil, t.orClosed(socket.Normalize(err))
	}
	cn := t.track(c, false)
	if cn == nil {
		return nil, net.ErrClosed
	}
	if t.handshakeDialled == nil {
		return cn.asConn(), nil
	}
	tc, err := t.handshakeDialled(ctx, cn, addr)
	if err != nil {
		cn.Close()
		return nil, t.orClosed(err)
	}
	return tc, nil
}

// orClosed returns err, or net.ErrClosed where Close is what brought it about.
func (t *Transport) orClosed(err error) error {
	if t.life.Err() != nil {
		return net.ErrClosed
	}
	return err
}

// Accept waits for the next connection. After Close it returns net.ErrClosed. Any
// other error is the listener's, such as too many open files, and may be temporary:
// call Accept again after a pause.
func (t *Transport) Accept() (net.Conn, error) {
	if t.handshakeDialled == nil {
		cn, err := t.acceptConn()
		if err != nil {
			return nil, t.orClosed(err)
		}
		return cn.asConn(), nil
	}
	if t.life.Err() != nil {
		return nil, net.ErrClosed
	}
	select {
	case a := <-t.ready:
		if a.err != nil {
			return nil, t.orClosed(a.err)
		}
		return a.conn, nil
	case <-t.life.Done():
		return nil, net.ErrClosed
	}
}

// acceptConn accepts a connection and keeps the bound.
func (t *Transport) acceptConn() (*connection, error) {
	for {
		c, err := t.listener.Accept()
		if err != nil {
			return nil, err
		}
		if cn := t.track(c, true); cn != nil {
			return cn, nil
		}
	}
}

// Close accepts no more connections, ends dials and handshakes that are in
// progress, and closes every connection, so that no reader is left waiting. It
// returns the error of closing the listener. Closing again returns the same.
func (t *Transport) Close() error {
	t.once.Do(func() {
		t.mu.Lock()
		t.closed = true
		connections := make([]*connection, 0, len(t.open))
		for cn := range t.open {
			connections = append(connections, cn)
		}
		t.mu.Unlock()
		t.end()
		if err := t.listener.Close(); !errors.Is(err, net.ErrClosed) {
			t.err = err
		}
		for _, cn := range connections {
			cn.Close()
		}
		t.work.Wait()
	})
	return t.err
}
