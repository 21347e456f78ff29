// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"crypto/tls"
	"net"
	"syscall"
	"testing"
	"time"
)

// SocketOptions holds the options of a TCP socket that [WantSocket] checks.
type SocketOptions struct {
	SmallSegments, NoDelay bool
	KeepAlive, UserTimeout time.Duration
}

// These are the socket options that tests expect on each kind of connection.
// AcceptedSocket is for a connection that zk has accepted, MemberSocket for one
// that a member has dialed, and ClientSocket for one that a client has dialed.
// PlainSocket is for a connection that package net has made without zk.
var (
	AcceptedSocket = SocketOptions{true, true, 15 * time.Second, 3500 * time.Millisecond}
	MemberSocket   = SocketOptions{true, true, 2 * time.Second, 3500 * time.Millisecond}
	ClientSocket   = SocketOptions{true, true, 15 * time.Second, 0}
	PlainSocket    = SocketOptions{false, true, 15 * time.Second, 0}
)

// WantSocket reads the options of the TCP socket that underlies c from the
// kernel, and fails the test unless they equal want.
func WantSocket(tb testing.TB, name string, c net.Conn, want SocketOptions) {
	tb.Helper()
	switch c := c.(type) {
	case *tls.Conn:
		WantSocket(tb, name, c.NetConn(), want)
		return
	case interface{ Unwrap() net.Conn }:
		WantSocket(tb, name, c.Unwrap(), want)
		return
	}
	raw, err := c.(*net.TCPConn).SyscallConn()
	Must(tb, err)
	get := func(level, option int) (v int) {
		Must(tb, raw.Control(func(fd uintptr) { v, err = syscall.GetsockoptInt(int(fd), level, option) }))
		Must(tb, err)
		return v
	}
	const tcpUserTimeout = 18
	probed := get(syscall.SOL_SOCKET, syscall.SO_KEEPALIVE)
	got := SocketOptions{
		SmallSegments: get(syscall.IPPROTO_TCP, syscall.TCP_MAXSEG) <= 1220,
		NoDelay:       get(syscall.IPPROTO_TCP, syscall.TCP_NODELAY) != 0,
		KeepAlive:     time.Duration(probed*get(syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE)) * time.Second,
		UserTimeout:   time.Duration(get(syscall.IPPROTO_TCP, tcpUserTimeout)) * time.Millisecond,
	}
	if got != want {
		tb.Errorf("%s: got %+v, want %+v", name, got, want)
	}
}
