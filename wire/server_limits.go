// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"math"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Limits bounds the resources that clients can use on a [Server]. In each
// field, 0 selects the default, and a negative value disables the limit.
//
// Frame, Requests, InFlight, Queued and SessionTimeout apply to ZooKeeper
// clients, including those from [Dial], but not to clients from [Open].
type Limits struct {
	// Frame is the maximum size of a request, in bytes. The default is
	// 1,048,575, as in ZooKeeper. If the member's zk.Config.MaxValueSize is
	// above 1 MiB, the default is that size plus 64 KiB.
	//
	// Each request begins with its length, and the server closes the connection
	// if that length exceeds Frame. The server does not allocate memory for the
	// whole length in advance, but only as the request's bytes arrive.
	Frame int

	// PerAddress is the maximum number of connections from one IP address. The
	// default is 60. The server closes any further connection within a second.
	// If the client was created with [Open], the server first tells it the
	// reason.
	PerAddress int

	// Connections is the maximum number of connections from all clients
	// together. The default is 10,000.
	Connections int

	// Requests is the maximum number of unanswered requests on one connection.
	// The default is 1,000. When a connection reaches this limit, the server
	// stops reading from it until some of its requests have been answered.
	Requests int

	// InFlight limits the number of unanswered requests on all connections
	// together. The default is 16,384. At this limit, the server stops reading
	// from every connection that has an unanswered request. It still reads from
	// the other connections.
	InFlight int

	// Queued limits the bytes that may be queued for one connection. The
	// default is 4 MiB. The limit applies separately to requests and to watch
	// events:
	//
	//   - If a connection's unanswered requests add up to more than Queued
	//     bytes, the server stops reading from the connection. A transaction (a
	//     multi) counts as its size plus 256 bytes for each step after the
	//     first.
	//   - If the watch events that a client has not yet read add up to more
	//     than Queued bytes, the server closes the client's connection.
	Queued int

	// Handshake is the time that a client has to send its first request after
	// it has connected, including the time for the TLS handshake. The default
	// is 10 s. Once the client has a session, it may be silent for as long as
	// its session timeout.
	Handshake time.Duration

	// Handshakes is the maximum number of TLS handshakes in progress at the
	// same time. The default is 250. While the limit is reached, the server
	// closes new TLS connections without a handshake.
	Handshakes int

	// Watches is the maximum number of watches on one connection. The default
	// is 250,000. Each watch counts once, plus once more for every 512 bytes of
	// its path. A request that would exceed the limit is rejected with
	// zk.ErrLimitReached.
	Watches int

	// SessionTimeout is the longest session timeout that a client is granted. It
	// can only narrow the range from the member's zk.Config.MinTimeout to its
	// MaxTimeout. The default is MaxTimeout.
	SessionTimeout time.Duration
}

// withDefaults returns a copy of l in which each zero field has its default,
// and each negative field has a value so large that it is never reached.
func (l Limits) withDefaults(m *zk.Member) Limits {
	set := func(v *int, d int) {
		switch {
		case *v == 0:
			*v = d
		case *v < 0:
			*v = math.MaxInt
		}
	}
	set(&l.Frame, defaultFrame(m))
	l.Frame = min(l.Frame, math.MaxInt32) // The protocol encodes a frame's length as an int32.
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
	if l.SessionTimeout <= 0 {
		l.SessionTimeout = math.MaxInt64
	}
	return l
}

// defaultFrame returns the default of Limits.Frame. It is ZooKeeper's limit
// unless the member's MaxValueSize is above 1 MiB, because many ZooKeeper
// clients cannot read a value that exceeds ZooKeeper's limit.
func defaultFrame(m *zk.Member) int {
	if m == nil || m.MaxValueSize() <= 1<<20 {
		return zkproto.MaxFrame
	}
	return m.MaxValueSize() + 64<<10 // room for the path and the ACL
}

// clients returns PerAddress in the form of ZooKeeper's maxClientCnxns setting,
// where 0 means no limit.
func (l *Limits) clients() int {
	if l.PerAddress == math.MaxInt {
		return 0
	}
	return l.PerAddress
}
