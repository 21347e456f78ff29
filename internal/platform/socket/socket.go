// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"crypto/tls"
	"net"
	"syscall"
	"time"
)

// userTimeout is the TCP_USER_TIMEOUT of the connections between members. A
// connection fails if the peer's kernel leaves data or keepalive probes
// unacknowledged for this long. It also fails if the peer stops reading for
// this long while its receive window is full.
//
// The value lies between the second and the third keepalive probe, so an idle
// connection fails only if two probes in a row are lost.
const userTimeout = 3500 * time.Millisecond

// keepAlive configures the TCP keepalive probes that detect a dead connection
// while there is no data to send. Only the member that has dialed needs to
// detect this quickly, because it is the one that waits for a response, or
// keeps the connection for later use. The accepting end keeps package net's
// default of 15 s, which saves packets.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second}

// Dial opens a TCP connection from one member to another, at the [Target] of
// addr. The connection fails within seconds if its packets stop arriving.
func Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: control(0), KeepAliveConfig: keepAlive}
	c, err := d.DialContext(ctx, "tcp", Target(ctx, addr))
	if err == nil {
		setTimeout(c, userTimeout) // set only now, because it would also limit the time for the dial
	}
	return c, Normalize(err)
}

// DialClient opens a TCP connection from a client to the [Target] of addr.
// Unlike a connection from [Dial], it survives pauses and outages. A client
// detects failures with its own heartbeats, and its session timeout determines
// how long it waits for them. If the connection failed any sooner, the client
// would lose the outcome of its pending writes.
func DialClient(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: control(0)}
	c, err := d.DialContext(ctx, "tcp", Target(ctx, addr))
	return c, Normalize(err)
}

// Listen returns a listener for the connections of other members.
func Listen(ctx context.Context, network, addr string) (net.Listener, error) {
	lc := net.ListenConfig{Control: control(userTimeout)}
	lc.SetMultipathTCP(false) // a Multipath TCP socket rejects the socket options
	l, err := lc.Listen(ctx, network, addr)
	return l, Normalize(err)
}

// Adopt sets TCP_USER_TIMEOUT on a connection between members that another
// listener has accepted, as [Listen] does for its own connections. It does
// nothing unless c is a TCP connection.
func Adopt(c net.Conn) { setTimeout(c, userTimeout) }

// AllowPauses turns off TCP_USER_TIMEOUT on c, so that the peer may stop
// reading for as long as the deadlines of c allow. It does nothing unless c is
// a TCP connection.
func AllowPauses(c net.Conn) { setTimeout(c, 0) }

func control(timeout time.Duration) func(_, _ string, raw syscall.RawConn) error {
	return func(_, _ string, raw syscall.RawConn) error {
		setOptions(raw, timeout)
		return nil
	}
}

// setTimeout sets TCP_USER_TIMEOUT on the socket of c. It unwraps TLS and zk's
// own wrappers to find that socket.
func setTimeout(c net.Conn, timeout time.Duration) {
	switch c := c.(type) {
	case *tls.Conn:
		setTimeout(c.NetConn(), timeout)
	case interface{ Unwrap() net.Conn }:
		setTimeout(c.Unwrap(), timeout)
	case *net.TCPConn:
		if raw, err := c.SyscallConn(); err == nil {
			setOptions(raw, timeout)
		}
	}
}
