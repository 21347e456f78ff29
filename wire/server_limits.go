// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"math"
	"time"

	"github.com/zk/zk/internal/zkproto"
)

// Limits limit what clients can cost a server. For each, 0 means its default,
// and a negative value means no limit.
type Limits struct {
	// Frame is the length of the longest request, in bytes; default 1,048,575, as
	// in ZooKeeper. If a client announces a longer one, its connection is closed.
	// The server takes memory as the bytes arrive, not as they are announced.
	Frame int

	// PerAddress is how many connections one address may have; default 60. Further
	// ones are closed within a second. A client from Open is told why.
	PerAddress int

	// Connections is how many there may be in all; default 10,000.
	Connections int

	// Requests is how many requests of one connection may wait for their answer;
	// default 1,000. If there are more, the server reads nothing from that
	// connection until some are answered.
	Requests int

	// InFlight is how many requests of all connections may wait; default 16,384.
	// If there are more, the server only reads from connections that have none.
	InFlight int

	// Queued is how many bytes may wait on one connection; default 4 MiB. If its
	// requests have more, the server stops reading from it. If the events that the
	// client does not read have more, it closes the connection. Each further step
	// of a multi counts as 256 bytes more.
	Queued int

	// Handshake is how long a client may take from connecting to its first
	// request, TLS included; default 10 s. After that it may be silent for its
	// session's timeout.
	Handshake time.Duration

	// Handshakes is how many TLS handshakes may be under way; default 250. Further
	// connections are closed before theirs.
	Handshakes int

	// Watches is how many watches one connection may have; default 250,000. Each
	// counts once more for every 512 bytes of its path. A request that would set
	// more is refused with zk.ErrLimitReached.
	Watches int
}

// withDefaults replaces zero by the default, and a negative limit by one that
// is never reached.
func (l Limits) withDefaults() Limits {
	set := func(v *int, d int) {
		switch {
		case *v == 0:
			*v = d
		case *v < 0:
			*v = math.MaxInt
		}
	}
	set(&l.Frame, zkproto.MaxFrame)
	l.Frame = min(l.Frame, math.MaxInt32) // a frame's length is an int32
	set(&l.PerAddress, 60)
	set(&l.Connections, 10_000)
	set(&l.Requests, 1000)
	set(&l.InFlight, 16_384)
	set(&l.Queued, 4<<20)
	set(&l.Handshakes, 250)
	set(&l.Watches, 250_000)
	switch {
	case l.Handshake == 0:
		l.Handshake = 10 * time.Second
	case l.Handshake < 0:
		l.Handshake = 100 * 365 * 24 * time.Hour
	}
	return l
}

// clients returns PerAddress as ZooKeeper shows it, with 0 for no limit.
func (l *Limits) clients() int {
	if l.PerAddress == math.MaxInt {
		return 0
	}
	return l.PerAddress
}
