// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"syscall"
	"time"
)

const (
	// maxSegment keeps a packet within the 1,280 bytes that every IPv6 path and
	// every usual tunnel carries. A path that drops larger ones without a word
	// would pass heartbeats, but neither entries nor TLS handshakes. It is agreed
	// on when the connection opens, so one end limits both directions.
	maxSegment = 1220

	// tcpUserTimeout is TCP_USER_TIMEOUT, which package syscall lacks on x86.
	tcpUserTimeout = 18
)

// setOptions limits the segments of a socket that is not connected yet, and sets
// the user timeout, where 0 is none. A listener hands both on to its connections.
// It ignores errors, because a connection works without an option that the kernel
// lacks.
func setOptions(raw syscall.RawConn, timeout time.Duration) {
	_ = raw.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, maxSegment)
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(timeout.Milliseconds()))
	})
}
