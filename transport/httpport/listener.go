// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"
)

// listener hands upgraded connections to the caller of Accept.
type listener struct {
	addr    address
	streams chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func newListener(addr string) *listener {
	return &listener{addr: address(addr), streams: make(chan net.Conn), closed: make(chan struct{})}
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
	case l.streams <- c:
		return true
	case <-l.closed:
	case <-t.C:
	}
	return false
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.streams:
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

// stream is an upgraded connection. It hides the TLS of HTTPS, whose
// certificate may be a proxy's and must not become a client's identity.
type stream struct {
	net.Conn
	remote net.Addr
}

// newStream wraps c. remote is the other end's address, with or without a port.
func newStream(c net.Conn, remote string) *stream {
	s := &stream{c, c.RemoteAddr()}
	if addr, err := netip.ParseAddrPort(remote); err == nil {
		s.remote = net.TCPAddrFromAddrPort(addr)
	} else if ip, err := netip.ParseAddr(remote); err == nil {
		s.remote = net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0))
	}
	return s
}

func (s *stream) RemoteAddr() net.Addr { return s.remote }

// Unwrap lets package socket find the socket.
func (s *stream) Unwrap() net.Conn { return s.Conn }

// Close does not wait to send TLS's closing alert, because its callers may hold
// locks.
func (s *stream) Close() error {
	if c, ok := s.Conn.(*tls.Conn); ok {
		return c.NetConn().Close()
	}
	return s.Conn.Close()
}

// CloseWrite lets a server's last answer arrive before it closes the stream.
func (s *stream) CloseWrite() error {
	if c, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}
