// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"syscall"
	"time"
)

const (
	// maxSegment is the TCP maximum segment size. It keeps packets within 1,280
	// bytes, which every IPv6 path and every common tunnel can carry. Without
	// the limit, a path that silently drops larger packets would deliver
	// heartbeats, but neither log entries nor TLS handshakes. The segment size
	// is negotiated when the connection opens, so setting it at one end limits
	// both directions.
	maxSegment = 1220

	// tcpUserTimeout is TCP_USER_TIMEOUT, which package syscall lacks on x86.
	tcpUserTimeout = 18
)

// setOptions sets the maximum segment size and TCP_USER_TIMEOUT on a socket.
// The segment size takes effect only if the socket is not connected yet, and a
// timeout of 0 means none. Accepted connections inherit both options from their
// listener.
//
// Errors are ignored, because a connection still works if the kernel lacks an
// option.
func setOptions(raw syscall.RawConn, timeout time.Duration) {
	_ = raw.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, maxSegment)
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(timeout.Milliseconds()))
	})
}
