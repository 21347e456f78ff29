// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/watch"
)

const (
	// idleBuffer is what a connection keeps for each direction. It is small,
	// because a member has thousands of idle ones.
	idleBuffer = 1 << 10

	// backlog is how many unsent bytes make AwaitRoom wait and SendEvent overflow.
	backlog = 4 << 20
)

// Conn sends and receives messages, each with its length in front. One
// goroutine may read, and any may send. It has a goroutine of its own only
// while it writes.
type Conn struct {
	nc          net.Conn
	in          *bufio.Reader
	interrupted atomic.Bool

	mu      sync.Mutex // guards the fields below
	timeout time.Duration
	written sync.Cond // a write has returned
	queued  []byte
	spare   []byte
	batch   uint64 // counts the times that queued was taken
	writing bool
	failed  bool
}

// NewConn returns a Conn without a timeout.
func NewConn(nc net.Conn) *Conn {
	c := &Conn{nc: nc, in: bufio.NewReaderSize(nc, idleBuffer), batch: 1}
	c.written.L = &c.mu
	return c
}

// SetTimeout limits each later Read and write. Only the reader may call it.
func (c *Conn) SetTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout = d
}

// Read returns the next message, which is valid until the next call.
func (c *Conn) Read(limit int) ([]byte, error) {
	if c.timeout > 0 && c.in.Buffered() == 0 {
		c.nc.SetReadDeadline(time.Now().Add(c.timeout))
	}
	if c.interrupted.Load() { // after the deadline is set, because Interrupt does it the other way round
		return nil, net.ErrClosed
	}
	head, err := c.take(4)
	if err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head)
	if n > uint32(limit) {
		return nil, fmt.Errorf("%w: it has %d bytes, at most %d are allowed", ErrMalformed, n, limit)
	}
	return c.take(int(n))
}

func (c *Conn) take(n int) ([]byte, error) {
	if c.timeout > 0 && c.in.Buffered() > 0 && c.in.Buffered() < n {
		c.nc.SetReadDeadline(time.Now().Add(c.timeout))
	}
	if n <= idleBuffer {
		b, err := c.in.Peek(n)
		c.in.Discard(len(b))
		return b, err
	}
	// The buffer grows as bytes arrive, so a false length costs little memory.
	long := bytes.NewBuffer(make([]byte, 0, min(n, 64<<10)+bytes.MinRead))
	_, err := io.CopyN(long, c.in, int64(n))
	return long.Bytes(), err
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
		b, err := c.Read(MaxRequest)
		if err != nil {
			return false
		}
		if q, err := ReadRequest(b); err == nil && q.Kind == KindClose {
			return true
		}
	}
}

// Send queues a message and has it written in the background. It never blocks.
func (c *Conn) Send(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendLocked(m)
}

func (c *Conn) sendLocked(m Message) {
	c.queueLocked(m)
	if !c.writing && !c.failed {
		c.writing = true
		go func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.writeLocked()
		}()
	}
}

// SendEvent is Send for an event of a persistent watch. If the client does not
// keep up, it sends the overflow marker instead, and drops the watch's further
// events while that marker is queued. A read that the client makes after the
// marker shows them all. *marked belongs to the watch, and starts at 0.
func (c *Conn) SendEvent(ev *Event, marked *uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if *marked == c.batch {
		return
	}
	if len(c.queued) > backlog {
		ev.Type, *marked = watch.EventOverflow, c.batch
	}
	c.sendLocked(ev)
}

// Reply is Send for the reader. If it has no other request to read, it writes by
// itself, which saves a goroutine but may block.
func (c *Conn) Reply(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writing || c.in.Buffered() > 0 {
		c.sendLocked(m)
		return
	}
	c.queueLocked(m)
	c.writing = true
	c.writeLocked()
}

// AwaitRoom blocks while the other end does not take what is queued. So a client
// cannot make replies pile up.
func (c *Conn) AwaitRoom() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.writing && len(c.queued) > backlog {
		c.written.Wait()
	}
}

// Flush returns once all that was queued is written, or the connection has failed.
func (c *Conn) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.writing {
		c.written.Wait()
	}
}

func (c *Conn) queueLocked(m Message) {
	if c.failed {
		return
	}
	start := len(c.queued)
	c.queued = m.Append(append(c.queued, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(c.queued[start:], uint32(len(c.queued)-start-4))
}

// writeLocked writes until nothing is queued. It releases the lock meanwhile.
func (c *Conn) writeLocked() {
	for len(c.queued) > 0 {
		b, timeout := c.queued, c.timeout
		c.queued, c.spare = c.spare[:0], nil
		c.batch++
		c.mu.Unlock()
		if timeout > 0 {
			c.nc.SetWriteDeadline(time.Now().Add(timeout))
		}
		_, err := c.nc.Write(b)
		if err != nil {
			c.Abort()
		}
		c.mu.Lock()
		if cap(b) <= idleBuffer {
			c.spare = b
		}
		if err != nil {
			c.failed, c.queued = true, nil
		}
		c.written.Broadcast()
	}
	c.writing = false
	c.written.Broadcast()
}

// Abort closes the connection without waiting, also over TLS.
func (c *Conn) Abort() {
	nc := c.nc
	if t, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = t.NetConn()
	}
	nc.Close()
}

// Close closes the connection, and waits for its goroutine.
func (c *Conn) Close() {
	c.Abort()
	c.mu.Lock()
	c.failed = true
	c.mu.Unlock()
	c.Flush()
}
