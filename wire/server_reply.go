// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// maxZxid is the highest possible zxid. Passing it to eventQueue.take returns
// all events.
const maxZxid = zk.Zxid(math.MaxInt64)

// closesSilently reports whether a request that fails with code makes the
// server close the connection instead of sending a reply. The client then
// reconnects, to this server or to another, and treats the outcome of its
// request as unknown (WP-28, WP-34, WP-16).
func closesSilently(code zk.Code) bool {
	switch code {
	case zk.ErrSessionMoved, zk.ErrClosed, zk.ErrUnavailable, zk.ErrSuspended, zk.ErrNotMember, zk.ErrWiped,
		zk.ErrStalled, zk.ErrUnknownSession, zk.ErrTimeout:
		return true
	}
	return false
}

// appendBody appends the body of the reply to r, and returns the zxid and the
// error code for the reply's header. If r is a read, appendBody executes it. If
// r is a write, it must already have completed.
func (c *conn) appendBody(b []byte, r *request) (_ []byte, zxid zk.Zxid, code zk.Code) {
	o, start := operations[r.op], len(b)
	var err error
	switch {
	case r.code != 0:
		err = r.code
	case r.kind != kindWrite:
		b, zxid, err = o.read(c, r, b)
	case r.op == zkproto.OpMulti && len(r.call.Codes) > 0 && r.call.Error != nil:
		return c.appendRefusal(appendFailedMulti(b, r, r.call.Codes), r, r.call.Error), r.call.Zxid, 0
	default:
		if zxid, err = r.call.Zxid, r.call.Error; err == nil && o.wrote != nil {
			b = o.wrote(b, r, r.call.Results)
		}
	}
	if err == nil {
		return b, zxid, 0
	}
	code = zk.CodeOf(err)
	switch {
	case r.op == zkproto.OpMulti && len(r.ops) > 0:
		// The whole transaction has failed. Besides putting the error code in
		// the reply's header, repeat it as the result of every step.
		// ZooKeeper's C client aborts on a reply to a multi that has no
		// results, even if the header has an error code.
		b = appendFailedMulti(b, r, slices.Repeat([]zk.Code{code}, len(r.ops)))
	case r.op != zkproto.OpSASL:
		b = b[:start] // An error reply has no body (WP-20).
	}
	return c.appendRefusal(b, r, err), zxid, code
}

// reply appends the reply to r, the oldest request in the queue, to the output
// buffer. It returns false if the connection is ending.
//
// Before the reply, the client is sent the pending watch events up to and
// including the reply's zxid. A client thus receives the event for a change
// before any reply that reflects the change. Events with a higher zxid stay
// pending, so that they never overtake the reply (WT-20, CG-9).
func (c *conn) reply(r *request) bool {
	if o := operations[r.op]; o != nil && o.slow && !c.flush() {
		return false
	}
	c.buffer()
	start := len(c.out)
	c.out = append(c.out, make([]byte, 4+zkproto.ReplyHeaderSize)...)
	var zxid zk.Zxid
	var code zk.Code
	c.out, zxid, code = c.appendBody(c.out, r)
	if closesSilently(code) {
		c.out = c.out[:start]
		c.flush()
		c.end(errOver)
		return false
	}
	if zxid == 0 {
		zxid = c.applied()
	}
	zxid = max(zxid, c.last)
	if events := c.events.take(zxid); len(events) > 0 {
		var b []byte
		for i := range events {
			b = c.appendEvent(b, &events[i])
		}
		c.out = slices.Insert(c.out, start, b...)
		start += len(b)
	}
	c.last = zxid
	shown := zxid
	if r.op == zkproto.OpAuth || r.op == zkproto.OpSASL { // ZooKeeper answers these with zxid 0 (WP-40).
		shown = 0
	}
	binary.BigEndian.PutUint32(c.out[start:], uint32(len(c.out)-start-4))
	header := zkproto.ReplyHeader{Xid: r.xid, Zxid: int64(shown), Code: r.visible(code)}
	header.Append(c.out[start+4 : start+4 : start+4+zkproto.ReplyHeaderSize])
	c.countReply(r, code, zxid, len(c.out)-start)

	if r.last || code == zk.ErrAuthFailed || code == zk.ErrAuthRequired {
		if r.code != 0 || r.op == zkproto.OpAuth || r.op == zkproto.OpSASL {
			c.logViolation(describeViolation(r, code))
		}
		c.finish()
		return false
	}
	return true
}

// applied returns the zxid to put in a reply that has no zxid of its own, such
// as the reply to a ping. This is usually the last zxid that the member has
// applied.
//
// If this connection has writes in flight, the result is the last zxid that was
// sent to the client. The member's newer zxid would be wrong then, because the
// server precedes each reply with all watch events up to its zxid. Some of
// those events may have to wait for the replies to the writes in flight.
//
// The method holds c.mu throughout, so that no write can be submitted between
// the check for writes in flight and the call to Member.Applied.
func (c *conn) applied() zk.Zxid {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inflight > 0 {
		return c.last
	}
	return c.srv.Member.Applied()
}

// appendEvents appends watch events to the output buffer. The writer calls it
// when no request is waiting for a reply.
func (c *conn) appendEvents(events []zk.Event) {
	if len(events) == 0 {
		return
	}
	c.buffer()
	for i := range events {
		c.out = c.appendEvent(c.out, &events[i])
		c.last = max(c.last, events[i].Zxid)
	}
}

// appendEvent encodes the watch event ev as a frame, and appends the frame to b
// (WP-22, WT-17, WT-18).
func (c *conn) appendEvent(b []byte, ev *zk.Event) []byte {
	e := zkproto.WatcherEvent{Kind: zkproto.EventKind(ev.Type), State: zkproto.StateConnected, Path: ev.Path}
	size := zkproto.ReplyHeaderSize + 12 + len(ev.Path)
	b = zkproto.AppendInt(b, int32(size))
	b = zkproto.ReplyHeader{Xid: zkproto.XidEvent, Zxid: int64(ev.Zxid)}.Append(b)
	c.usage.sent()
	c.srv.stats.sent.Add(1)
	c.srv.stats.eventBytes.Add(int64(4 + size))
	return e.Append(b)
}

// receiveEvent is the callback through which the member delivers the session's
// events. It queues a watch event for the writer, and closes the connection if
// the session has ended or the client has too many unread events. The member
// calls it while holding its own locks, so it must not block.
func (c *conn) receiveEvent(ev zk.Event) {
	if ev.Type == zk.EventSession {
		if !c.leaving.Load() {
			c.end(errOver)
		}
		return
	}
	if !c.events.add(ev) {
		c.end(errSlow)
		return
	}
	signal(c.wake)
}

// countReply counts a reply of size bytes, for the connection and for the
// server.
func (c *conn) countReply(r *request, code zk.Code, zxid zk.Zxid, size int) {
	took := time.Since(r.at)
	c.usage.countReply(r, zxid, took)
	if c.srv.stats.countReply(r, code, took, size) {
		c.srv.clientLog.warn("response of more than 1 MiB: many clients reject it", c.addr)
	}
}
