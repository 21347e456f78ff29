// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/zk/zk/internal/platform/socket"
)

// listener is a net.Listener without a socket. The HTTP handler passes it
// upgraded connections, which Accept then returns.
type listener struct {
	addr        address
	connections chan net.Conn
	closed      chan struct{}
	once        sync.Once
}

func newListener(addr string) *listener {
	return &listener{addr: address(addr), connections: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *listener) isOpen() bool {
	if l == nil {
		return false
	}
	select {
	case <-l.closed:
		return false
	default:
		return true
	}
}

// offer passes c to Accept, and reports whether Accept took it. It gives up
// after upgradeTimeout, or when the listener is closed.
func (l *listener) offer(c net.Conn) bool {
	t := time.NewTimer(upgradeTimeout)
	defer t.Stop()
	select {
	case l.connections <- c:
		return true
	case <-l.closed:
	case <-t.C:
	}
	return false
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.connections:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return l.addr }

// address is the net.Addr of a listener. It is deliberately not a *net.TCPAddr,
// because wire.Server would then announce the address to clients that do not
// speak HTTP.
type address string

func (a address) Network() string { return "http" }
func (a address) String() string  { return string(a) }

// connection is an upgraded HTTP connection. With HTTPS, it hides the TLS
// methods of the underlying connection, because the peer's certificate may
// belong to a proxy and must not be taken as a client's identity.
type connection struct {
	net.Conn
	remote net.Addr
}

// newConn wraps c. If remote is an IP address, with or without a port,
// RemoteAddr returns it instead of c's remote address.
func newConn(c net.Conn, remote string) *connection {
	c = socket.Guard(c)
	cn := &connection{c, c.RemoteAddr()}
	if addr, err := netip.ParseAddrPort(remote); err == nil {
		cn.remote = net.TCPAddrFromAddrPort(addr)
	} else if ip, err := netip.ParseAddr(remote); err == nil {
		cn.remote = net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0))
	}
	return cn
}

func (cn *connection) RemoteAddr() net.Addr { return cn.remote }

// Unwrap lets package socket reach the underlying socket.
func (cn *connection) Unwrap() net.Conn { return cn.Conn }

// Close closes the connection without sending TLS's closing alert. Sending the
// alert could block, and the callers of Close may hold locks.
func (cn *connection) Close() error { return socket.Abort(cn.Conn) }

// CloseWrite half-closes the connection, so that a server's last response
// reaches the client before the server closes the connection.
func (cn *connection) CloseWrite() error {
	if c, ok := cn.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}

// NeedsNoGuard tells socket.Guard not to wrap this connection, because the
// underlying connection has already been passed through Guard.
func (cn *connection) NeedsNoGuard() {}
