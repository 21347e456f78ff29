// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/zk/zk/internal/socket"
)

// listener hands upgraded connections to the caller of Accept.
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

// offer reports whether Accept has taken c.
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

// address is no *net.TCPAddr, so that wire.Server does not announce it to
// clients that speak no HTTP.
type address string

func (a address) Network() string { return "http" }
func (a address) String() string  { return string(a) }

// connection is an upgraded HTTP connection. It hides the TLS of HTTPS, whose
// certificate may be a proxy's and must not become a client's identity.
type connection struct {
	net.Conn
	remote net.Addr
}

// newConn wraps c. remote is the other end's address, with or without a port.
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

// Unwrap lets package socket find the socket.
func (cn *connection) Unwrap() net.Conn { return cn.Conn }

// Close does not wait to send TLS's closing alert, because its callers may hold
// locks.
func (cn *connection) Close() error { return socket.Abort(cn.Conn) }

// CloseWrite lets a server's last answer arrive before it closes the connection.
func (cn *connection) CloseWrite() error {
	if c, ok := cn.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}

// NeedsNoGuard tells socket.Guard that it has seen the connection below.
func (cn *connection) NeedsNoGuard() {}
