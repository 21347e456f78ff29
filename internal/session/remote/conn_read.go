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

// maxHeld limits the bytes of requests that a member buffers while the client
// is not reading its replies. The full limit is maxHeld plus the maximum size
// of one request. A client that follows the protocol never reaches this limit,
// because flow control makes it wait for an acknowledgement before it has sent
// that much.
const maxHeld = 2 * maxFlight

// busyBuffer is the size of the read buffer that a busy connection borrows, so
// that it can read many frames in one system call.
const busyBuffer = 64 << 10

// reader holds the fields of a Conn that belong to the goroutine that reads.
type reader struct {
	in        buffer   // bytes that were received but not yet consumed
	burst     int      // bytes that have arrived since in was last empty, up to busyBuffer
	long      buffer   // the parts received so far of a message that was split
	owed      int      // bytes that we have yet to acknowledge
	held      [][]byte // requests that are deferred until the client reads its replies
	heldBytes int

	began       time.Time
	heard       atomic.Int64 // when the last frame arrived, as the time since began
	interrupted atomic.Bool
}

// Silence returns how long ago the last frame arrived from the peer.
func (c *Conn) Silence() time.Duration { return time.Since(c.began) - time.Duration(c.heard.Load()) }

// Receiving reports whether some but not all parts of a message have arrived.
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

// NextRequest is the variant of Read that a member uses. While the send queue
// is full because the client is not reading its replies, NextRequest returns
// only lease renewals and defers all other requests. This keeps a client from
// making replies pile up in the member's memory.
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

// readFrame reads one frame. If the frame completes a message, readFrame
// returns that message too.
func (c *Conn) readFrame(limit int) (kind frameKind, message []byte, err error) {
	if !c.Receiving() {
		c.long.release()
	}
	c.armFor(headBytes)
	// Check the flag after setting the deadline. Interrupt uses the opposite
	// order, so either we see its flag or its deadline replaces ours.
	if c.interrupted.Load() {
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

// readBody reads a frame body of n bytes. A message can be split across several
// frames, so readBody collects the bodies in the parts buffer. The last
// argument is true for the message's final frame. For that frame, readBody
// returns the complete message, and empties the buffer.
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

// armFor sets the read deadline, unless the next n bytes are already buffered.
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
			// Size the buffer for as much data as arrived in the previous
			// burst. On an idle connection, a lone lease renewal thus shrinks
			// the buffer again.
			in.release()
			in.reserve(min(c.burst+1, busyBuffer))
			c.burst = 0
		case cap(in.b)-len(in.b) < min(missing, busyBuffer):
			// Grow the buffer only as bytes actually arrive, so that a bogus
			// length in a frame header costs little memory.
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

// AwaitClose keeps reading, even after Interrupt, and discards requests until
// the client sends KindClose. It returns true in that case, and false if a read
// fails first.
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
