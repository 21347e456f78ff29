// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"

	"github.com/zk/zk/transport/memnet"
)

// host is a member's transport. It wraps a memnet.Host so that
// Cluster.DropForwards can discard the responses to the member's requests.
type host struct {
	*memnet.Host
	drop atomic.Int64 // how many more responses to discard
}

func (h *host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.Host.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &lossy{Conn: c, host: h}, nil
}

// lossy is an outgoing connection that can lose a response. The request has
// reached the peer, but the connection breaks instead of delivering the
// response.
type lossy struct {
	net.Conn
	host *host
}

func (l *lossy) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	if n > 0 && l.host.drop.Load() > 0 && l.host.drop.Add(-1) >= 0 {
		l.Conn.Close()
		return 0, &net.OpError{Op: "read", Net: "mem", Err: syscall.ECONNRESET}
	}
	return n, err
}

// NeedsNoGuard tells socket.Guard not to wrap this connection, because it
// already behaves like a socket.
func (l *lossy) NeedsNoGuard() {}
