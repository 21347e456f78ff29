// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"net"
	"sync"
	"time"

	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/internal/watch"
)

const (
	// idleBuffer is what an idle connection keeps to read into. It is small, because
	// a member has thousands of them.
	idleBuffer = 1 << 10

	// maxAhead is how many bytes may wait to overtake. Only a client that reads
	// nothing at all gets there.
	maxAhead = 64 << 10
)

// Conn sends and receives messages in frames. One goroutine may read, and any
// may send. It has a goroutine of its own only while it writes.
type Conn struct {
	nc    net.Conn
	meter socket.Meter
	reader

	mu      sync.Mutex    // guards the fields below
	timeout time.Duration // only the reader changes it
	paced   bool          // the other end knows all kinds of frame; only the reader changes it
	longest int           // the limit on a request's bytes; only the reader changes it
	pacer   pacer
	written sync.Cond // a write has returned
	ahead   []byte    // frames that go before queued
	queued  buffer
	total   uint64 // bytes that were ever queued
	writing bool
	failed  bool
	gatherer
}

// NewConn returns a Conn without a timeout, which sends messages whole and in order.
func NewConn(nc net.Conn) *Conn {
	meter, nc := socket.MeterOf(nc), socket.Guard(nc)
	c := &Conn{nc: nc, meter: meter, reader: reader{began: time.Now()}}
	c.written.L, c.longest = &c.mu, MaxRequest
	return c
}

// SetTimeout limits each later read and write. Only the reader may call it.
func (c *Conn) SetTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout = d
}

// setRequestLimit lets requests have n bytes. Only the reader may call it.
func (c *Conn) setRequestLimit(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.longest = n
}

// fullLocked reports whether so many bytes are unsent that requests wait and
// SendEvent overflows. One large value is not enough for that.
func (c *Conn) fullLocked() bool { return len(c.queued.b) > 2*c.longest }

// Pace lets SendAhead overtake, and holds other messages back so that they delay
// it by little of the session's timeout. Only the reader may call it, and it
// must read on, because acknowledgements drive the sending.
func (c *Conn) Pace(sessionTimeout time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paced, c.pacer.delay = true, sessionTimeout/32
}

// Send queues a message and has it written in the background. It never blocks.
func (c *Conn) Send(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueLocked(m)
	c.gatherLocked()
}

// SendAhead is Send for a renewal or its reply. It waits for no other message, and
// after Pace it goes before all that is queued.
func (c *Conn) SendAhead(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.paced {
		c.queueLocked(m)
	} else if !c.failed {
		c.ahead = appendFrame(c.ahead, frameAhead, m)
		c.meter.MessageSent()
	}
	c.startLocked()
}

// Drained reports whether nothing is queued that SendAhead could overtake.
func (c *Conn) Drained() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queued.b) == 0
}

// SendEvent is Send for an event of a persistent watch. If the client does not
// keep up, it sends the overflow marker instead, and drops the watch's further
// events while that marker is queued. A read that the client makes after the
// marker shows them all. *marked belongs to the watch, and starts at 0.
func (c *Conn) SendEvent(ev *Event, marked *uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.total-uint64(len(c.queued.b)) < *marked {
		return
	}
	full := c.fullLocked()
	if full {
		ev.Type = watch.EventOverflow
	}
	c.queueLocked(ev)
	if full {
		*marked = c.total
	}
	c.startLocked()
}

// Reply is Send for the reader. If it has no other request to read, it writes a
// short message by itself, which saves a goroutine but may block.
func (c *Conn) Reply(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueLocked(m)
	if c.writing || len(c.in.b) > 0 || c.paced && len(c.queued.b) > minFlight {
		c.startLocked()
		return
	}
	c.writing = true
	c.writeLocked()
}

// acknowledge answers the frames that have asked for it.
func (c *Conn) acknowledge() {
	if c.owed == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.failed {
		c.ahead = appendHead(c.ahead, frameAck, c.owed)
	}
	c.owed = 0
	c.gatherLocked()
}

// resume sends more, now that the other end has taken n bytes.
func (c *Conn) resume(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pacer.acknowledged(n)
	c.startLocked()
}

// backlogged reports whether the other end does not take what is queued. It
// blocks while that does not even take what goes ahead.
func (c *Conn) backlogged() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.ahead) > maxAhead {
		c.written.Wait()
	}
	return c.fullLocked()
}

// AwaitRoom blocks while the other end does not take what is queued. After Pace
// the reader must not call it.
func (c *Conn) AwaitRoom() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.fullLocked() {
		c.written.Wait()
	}
}

// Flush ends the pacing, and returns once all that was queued is written, or the
// connection has failed.
func (c *Conn) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pacer.delay = 0
	for c.startLocked(); c.writing; {
		c.written.Wait()
	}
}

func (c *Conn) queueLocked(m Message) {
	if !c.failed {
		before := len(c.queued.b)
		c.queued.reserve(sizeOf(m))
		c.queued.b = appendFrame(c.queued.b, frameMessage, m)
		c.total += uint64(len(c.queued.b) - before)
		c.meter.MessageSent()
	}
}

// startLocked has what is queued written in the background.
func (c *Conn) startLocked() {
	c.gatherer.stop()
	if !c.writing && len(c.ahead)+len(c.queued.b) > 0 {
		c.writing = true
		go func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.writeLocked()
		}()
	}
}

// writeLocked writes until nothing more may be sent. It releases the lock meanwhile.
func (c *Conn) writeLocked() {
	for out := c.takeLocked(); len(out.b) > 0; out = c.takeLocked() {
		timeout := c.timeout
		c.mu.Unlock()
		if timeout > 0 {
			c.nc.SetWriteDeadline(time.Now().Add(timeout))
		}
		_, err := c.nc.Write(out.b)
		out.release()
		if err != nil {
			c.Abort()
		}
		c.mu.Lock()
		if err != nil {
			c.failLocked()
		}
		c.written.Broadcast()
	}
	c.writing = false
	c.written.Broadcast()
}

// takeLocked removes the frames that may be sent now from the queues.
func (c *Conn) takeLocked() (out buffer) {
	out.reserve(len(c.ahead) + c.pacer.room(len(c.queued.b)))
	out.b, c.queued.b = c.pacer.take(append(out.b, c.ahead...), c.queued.b)
	if len(c.queued.b) == 0 {
		c.queued.release()
	}
	if c.ahead = c.ahead[:0]; cap(c.ahead) > idleBuffer {
		c.ahead = nil
	}
	return out
}

func (c *Conn) failLocked() {
	c.failed, c.ahead, c.queued = true, nil, buffer{}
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
	c.failLocked()
	c.mu.Unlock()
	c.Flush()
}
