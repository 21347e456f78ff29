// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// maxHeld is more than a client can send without an acknowledgement, besides one
// request.
const maxHeld = 2 * maxFlight

// busyBuffer is the room that a busy connection borrows, to read many frames at once.
const busyBuffer = 64 << 10

// reader is the part of a Conn that belongs to the goroutine that reads.
type reader struct {
	in        buffer   // has arrived, and was not taken yet
	burst     int      // bytes that have arrived since in was last empty, up to busyBuffer
	long      buffer   // the parts of a message so far
	owed      int      // bytes to acknowledge
	held      [][]byte // requests that wait until the client takes its replies
	heldBytes int

	began       time.Time
	heard       atomic.Int64 // when the last frame arrived, as the time since began
	interrupted atomic.Bool
}

// Silence returns how long ago the other end was last heard.
func (c *Conn) Silence() time.Duration { return time.Since(c.began) - time.Duration(c.heard.Load()) }

// Receiving reports whether a message has arrived in part.
func (c *Conn) Receiving() bool { return len(c.long.b) > 0 }

// Read returns the next message, which is valid until the next call.
func (c *Conn) Read(limit int) ([]byte, error) {
	for {
		c.acknowledge()
		if kind, b, err := c.readFrame(limit); err != nil || kind == frameMessage || kind == frameAhead {
			return b, err
		}
	}
}

// NextRequest is Read for a member. While the client does not take its replies,
// it returns only renewals. So a client cannot make replies pile up.
func (c *Conn) NextRequest() ([]byte, error) {
	if !c.paced {
		c.AwaitRoom()
		return c.Read(c.longest)
	}
	for {
		full := c.backlogged()
		if len(c.held) == 0 {
			c.acknowledge() // without acknowledgements, the client's send window would fill up
		} else if !full {
			b := c.held[0]
			c.held[0], c.held, c.heldBytes = nil, c.held[1:], c.heldBytes-headBytes-len(b)
			return b, nil
		}
		switch kind, b, err := c.readFrame(c.longest); {
		case err != nil, kind == frameMessage && !full, kind == frameAhead && len(b) > 0 && Kind(b[0]) == KindRenew:
			return b, err
		case kind == frameAhead, c.heldBytes > maxHeld+c.longest:
			return nil, fmt.Errorf("%w: the client sends more than it may", ErrMalformed)
		case kind == frameMessage:
			c.held, c.heldBytes = append(c.held, bytes.Clone(b)), c.heldBytes+headBytes+len(b)
		}
	}
}

// readFrame reads one frame, and returns the message that it completes, if any.
func (c *Conn) readFrame(limit int) (kind frameKind, message []byte, err error) {
	if !c.Receiving() {
		c.long.release()
	}
	c.armFor(headBytes)
	if c.interrupted.Load() { // after the deadline is set, because Interrupt does it the other way round
		return 0, nil, net.ErrClosed
	}
	b, err := c.take(headBytes)
	if err != nil {
		return 0, nil, err
	}
	c.heard.Store(int64(time.Since(c.began)))
	head := binary.BigEndian.Uint32(b)
	switch kind, n := frameKind(head>>lengthBits), int(head&maxLength); kind {
	case frameAsk:
		c.owed = min(c.owed+n, maxLength)
		return kind, nil, nil
	case frameAck:
		c.resume(n)
		return kind, nil, nil
	case frameAhead:
		message, err = c.readBody(new(buffer), n, limit, true)
		return kind, message, err
	case frameMessage, framePart:
		message, err = c.readBody(&c.long, n, limit, kind == frameMessage)
		return kind, message, err
	}
	return 0, nil, ErrMalformed
}

// readBody adds n bytes to the parts of a message. After the last it returns
// the message, and empties parts.
func (c *Conn) readBody(parts *buffer, n, limit int, last bool) ([]byte, error) {
	if size := len(parts.b) + n; size > limit {
		return nil, fmt.Errorf("%w: it has %d bytes, at most %d are allowed", ErrMalformed, size, limit)
	}
	c.armFor(n)
	b, err := c.take(n)
	if err != nil || last && len(parts.b) == 0 {
		return b, err
	}
	parts.reserve(n)
	if parts.b = append(parts.b, b...); !last {
		return nil, nil
	}
	b, parts.b = parts.b, nil
	return b, nil
}

// armFor sets the deadline if reading n bytes may block.
func (c *Conn) armFor(n int) {
	if c.timeout > 0 && len(c.in.b) < n {
		c.nc.SetReadDeadline(time.Now().Add(c.timeout))
	}
}

// take returns the next n bytes, which are valid until the next call.
func (c *Conn) take(n int) ([]byte, error) {
	for in := &c.in; len(in.b) < n; {
		switch missing := n - len(in.b); {
		case len(in.b) == 0 && n <= headBytes:
			// It expects as much as came the last time. So a renewal makes the buffer small again.
			in.release()
			in.reserve(min(c.burst+1, busyBuffer))
			c.burst = 0
		case cap(in.b)-len(in.b) < min(missing, busyBuffer):
			// The buffer grows as bytes arrive, so a false length costs little memory.
			step := min(missing, max(3*len(in.b), busyBuffer))
			in.reserve(max(step, busyBuffer-len(in.b)))
		}
		got, err := c.nc.Read(in.b[len(in.b):cap(in.b)])
		in.b, c.burst = in.b[:len(in.b)+got], min(c.burst+got, busyBuffer)
		if err != nil && len(in.b) < n {
			return nil, err
		}
	}
	b := c.in.b[:n:n]
	c.in.b = c.in.b[n:]
	return b, nil
}

// Interrupt makes Read fail from now on. Sending still works.
func (c *Conn) Interrupt() {
	c.interrupted.Store(true)
	c.nc.SetReadDeadline(time.Unix(1, 0))
}

// AwaitClose reads on, even after Interrupt, and reports whether the client sends
// a KindClose. It drops the requests before that.
func (c *Conn) AwaitClose() bool {
	c.interrupted.Store(false)
	c.nc.SetReadDeadline(time.Now().Add(c.timeout))
	for {
		b, err := c.Read(c.longest)
		if err != nil {
			return false
		}
		if q, err := ReadRequest(b); err == nil && q.Kind == KindClose {
			return true
		}
	}
}
