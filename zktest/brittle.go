// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"math/bits"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// busyGap is the longest pause between two requests for which a client still
// counts as busy. Only a busy client's round trips count towards breaking its
// connection.
const busyGap = 50 * time.Millisecond

// brittleConn implements Cluster.MoveClients. It wraps a client's connection,
// and breaks it after a number of round trips. It counts round trips instead of
// measuring time, because many round trips take no simulated time at all.
type brittleConn struct {
	net.Conn
	enabled  *atomic.Bool
	delivers bool // the request that breaks the connection is delivered, and only its reply is lost

	mu       sync.Mutex // guards the fields below
	left     int        // round trips until the connection breaks
	answered bool       // a Read has returned since the last Write
	wrote    time.Time
}

// newBrittleConn wraps nc, which is a client's nth connection. The connection
// normally breaks after a few round trips. That number is doubled if n is
// divisible by 2, doubled again if n is divisible by 4, and so on. Any call
// therefore succeeds eventually, however many round trips it needs.
func newBrittleConn(nc net.Conn, n uint32, enabled *atomic.Bool) *brittleConn {
	return &brittleConn{Conn: nc, enabled: enabled, left: int(3+n%5) << bits.TrailingZeros32(n), delivers: n%3 != 0}
}

func (c *brittleConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answered = true
	return n, err
}

func (c *brittleConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	if c.answered && time.Since(c.wrote) <= busyGap {
		c.left--
	}
	breaks := c.left < 0 && c.enabled.Load()
	c.answered, c.wrote = false, time.Now()
	c.mu.Unlock()
	if breaks {
		if c.delivers {
			c.Conn.Write(b)
		}
		c.Close()
	}
	return c.Conn.Write(b)
}

// NeedsNoGuard tells socket.Guard not to wrap this connection, because it
// already behaves like a socket.
func (c *brittleConn) NeedsNoGuard() {}
