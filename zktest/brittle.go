// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"math/bits"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// busyGap is the longest pause between the requests of a client that is not idle.
const busyGap = 50 * time.Millisecond

// brittleConn is a client's connection that breaks after some round trips. It
// counts those and not time, because many of them take no virtual time at all.
type brittleConn struct {
	net.Conn
	enabled  *atomic.Bool
	delivers bool // the last request arrives, and only its reply is lost

	mu       sync.Mutex // guards the fields below
	left     int        // round trips
	answered bool       // since the last write
	wrote    time.Time
}

// newBrittleConn returns a client's nth connection. Every second one lasts twice
// as long, every fourth four times and so on, so any call gets through in the end.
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

// NeedsNoGuard tells socket.Guard that this connection behaves like a socket.
func (c *brittleConn) NeedsNoGuard() {}
