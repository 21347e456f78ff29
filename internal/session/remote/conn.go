// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"net"
	"sync"
	"time"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/session/watch"
)

const (
	// idleBuffer is the size of an idle connection's read buffer. It is small
	// because a member may have thousands of connections.
	idleBuffer = 1 << 10

	// maxAhead limits the bytes of priority frames (see SendAhead) that may be
	// waiting to be sent. The limit is reached only if the client reads nothing
	// at all.
	maxAhead = 64 << 10
)

// Conn sends and receives framed messages over a network connection. Any
// goroutine may send, but only one goroutine, called the reader, may read. A
// Conn runs a goroutine of its own only while it has data to write.
type Conn struct {
	nc    net.Conn
	meter socket.Meter
	reader

	mu      sync.Mutex    // guards the fields below
	timeout time.Duration // only the reader changes it
	paced   bool          // Pace was called, so the peer knows all frame kinds; only the reader changes it
	longest int           // maximum size of a request; only the reader changes it
	pacer   pacer
	written sync.Cond // signaled when a write to nc returns
	ahead   []byte    // priority frames, which are sent before queued
	queued  buffer
	total   uint64 // total bytes ever added to queued
	writing bool
	failed  bool
	gatherer
}

// NewConn returns a Conn that has no timeout. Until Pace is called, it sends
// each message in one piece, and in order.
func NewConn(nc net.Conn) *Conn {
	meter, nc := socket.MeterOf(nc), socket.Guard(nc)
	c := &Conn{nc: nc, meter: meter, reader: reader{began: time.Now()}}
	c.written.L, c.longest = &c.mu, MaxRequest
	return c
}

// SetTimeout sets the timeout for each subsequent read and write. Only the
// goroutine that reads from c may call it.
func (c *Conn) SetTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout = d
}

// setRequestLimit sets the maximum size of a request to n bytes. Only the
// goroutine that reads from c may call it.
func (c *Conn) setRequestLimit(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.longest = n
}

// fullLocked reports whether the send queue is full. While it is, a member
// stops serving the client's requests, and SendEvent reports an overflow. The
// threshold is high enough that a single large value does not reach it.
func (c *Conn) fullLocked() bool { return len(c.queued.b) > 2*c.longest }

// Pace turns on flow control, so that large messages cannot hold up lease
// renewals for long. From then on, messages sent with SendAhead overtake all
// queued messages. The Conn also limits how much data is in the network at a
// time, so that this data delays a renewal by only a small fraction of
// sessionTimeout.
//
// Only the goroutine that reads from c may call Pace. It must keep reading
// afterwards, because sending depends on the peer's acknowledgements.
func (c *Conn) Pace(sessionTimeout time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paced, c.pacer.delay = true, sessionTimeout/32
}

// Send queues a message to be written in the background. It never blocks.
func (c *Conn) Send(m Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueLocked(m)
	c.gatherLocked()
}

// SendAhead is like Send, but for a lease renewal or its reply. The message is
// never delayed in order to batch it with others, and once Pace has been called
// it overtakes all queued messages.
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

// Drained reports whether the send queue is empty, in which case a message sent
// with SendAhead overtakes nothing.
func (c *Conn) Drained() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queued.b) == 0
}

// SendEvent is like Send, but for an event of a persistent watch. If the client
// is not keeping up and the send queue is full, SendEvent sends EventOverflow
// instead, and drops the watch's further events for as long as that marker is
// queued. The client loses no change, because any read that it makes after
// receiving the marker reflects all dropped events.
//
// marked points to a variable in which SendEvent keeps the marker's position.
// Each watch needs its own variable, initially 0.
func (c *Conn) SendEvent(ev *Event, marked *uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendEventLocked(ev, marked, c.fullLocked())
}

// SendValue is like SendEvent, but for a watch whose client needs only the
// newest value. It sends the overflow marker much earlier, as soon as the event
// might have to wait for an acknowledgement. Values therefore never pile up
// behind a slow client, and neither do the events that would have carried them.
func (c *Conn) SendValue(ev *Event, marked *uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendEventLocked(ev, marked, c.pacer.flight+len(c.queued.b)+ev.size() > minFlight)
}

func (c *Conn) sendEventLocked(ev *Event, marked *uint64, overflow bool) {
	if c.total-uint64(len(c.queued.b)) < *marked {
		return
	}
	if overflow {
		ev.Type, ev.Value = watch.EventOverflow, nil
	}
	c.queueLocked(ev)
	if overflow {
		*marked = c.total
	}
	c.startLocked()
}

// Reply is like Send, but may only be called by the goroutine that reads from
// c. If no further request is waiting to be read, Reply writes a short message
// directly. That saves starting a goroutine, but means that Reply may block.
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

// acknowledge sends a frameAck for the bytes that the peer has asked us to
// acknowledge, if there are any.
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

// resume continues sending after the peer has acknowledged n bytes.
func (c *Conn) resume(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pacer.acknowledged(n)
	c.startLocked()
}

// backlogged reports whether the send queue is full because the peer is not
// reading fast enough. It can block: while more than maxAhead bytes of priority
// frames (see SendAhead) are unsent, it waits for the peer to read them.
func (c *Conn) backlogged() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.ahead) > maxAhead {
		c.written.Wait()
	}
	return c.fullLocked()
}

// AwaitRoom blocks while the send queue is full. Once Pace has been called, the
// goroutine that reads from c must not call AwaitRoom, because the queue drains
// only while that goroutine reads acknowledgements.
func (c *Conn) AwaitRoom() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.fullLocked() {
		c.written.Wait()
	}
}

// Flush turns pacing off, and blocks until everything that was queued has been
// written or the connection has failed.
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

// startLocked starts a goroutine to write the queued frames, unless a write is
// already in progress.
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

// writeLocked writes frames until the queues are empty or the pacer allows no
// more. It releases c.mu during each write.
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

// takeLocked removes from the queues the frames that may be sent now, and
// returns them.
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

// Abort closes the connection without blocking. For TLS, it does so by closing
// the underlying connection directly.
func (c *Conn) Abort() {
	nc := c.nc
	if t, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = t.NetConn()
	}
	nc.Close()
}

// Close closes the connection, and waits for the writing goroutine to exit.
func (c *Conn) Close() {
	c.Abort()
	c.mu.Lock()
	c.failLocked()
	c.mu.Unlock()
	c.Flush()
}
