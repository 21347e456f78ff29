// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// usage holds the statistics of one connection, which the four-letter command
// cons reports.
type usage struct {
	mu         sync.Mutex // guards the fields below
	recv, send int64      // frames received and sent
	latency    latency
	heard      time.Time // when the last request arrived
	// last is the opcode of the most recent reply, or 0 before the first reply.
	// The fields below describe the same reply.
	last zkproto.Opcode
	xid  int64   // -1 before the first reply
	zxid zk.Zxid // -1 before the first reply
	at   time.Time
	took time.Duration
}

// reset clears the counters, for the crst command (OP-22).
func (u *usage) reset() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.recv, u.send, u.latency, u.last, u.xid, u.zxid, u.at, u.took = 0, 0, latency{}, 0, -1, -1, time.Time{}, 0
}

// begin initializes the statistics of a new connection. at is the time when the
// connection was accepted.
func (u *usage) begin(at time.Time) {
	u.heard = at
	u.reset()
}

// received counts a request.
func (u *usage) received() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.recv++
	u.heard = time.Now()
}

func (u *usage) lastContact() time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.heard
}

// sent counts an outgoing watch event, or any outgoing message if the client is
// a zk.Remote.
func (u *usage) sent() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.send++
}

// connected counts the response to the connect request.
func (u *usage) connected(z zk.Zxid) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.send++
	u.last, u.xid, u.zxid, u.at = zkproto.OpCreateSession, 0, z, time.Now()
	u.took = u.at.Sub(u.heard)
	u.latency.add(u.took)
}

// countReply records that the request r was answered with the zxid z, after the
// latency took.
func (u *usage) countReply(r *request, z zk.Zxid, took time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.send++
	u.latency.add(took)
	if r.xid >= 0 { // Skip requests such as pings, which have fixed, negative xids.
		u.xid = int64(r.xid)
	}
	u.last, u.zxid, u.at, u.took = r.op, z, time.Now(), took
}

// describe copies the connection's statistics into t.
func (u *usage) describe(t *connInfo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	t.recv, t.send, t.heard, t.answered = u.recv, u.send, u.heard, u.at
	t.xid, t.zxid, t.took, t.latency = u.xid, u.zxid, u.took, u.latency
	t.op = "NA"
	if o := operations[u.last]; o != nil {
		t.op = o.name
	} else if u.last == zkproto.OpCreateSession {
		t.op = "SESS"
	}
}

// info returns the connection's state for the monitor.
func (c *conn) info() connInfo {
	t := connInfo{addr: c.raw.RemoteAddr().String(), began: c.began, secure: c.secure.Load(), interest: 1}
	c.mu.Lock()
	t.queued, t.timeout = c.queue.len(), c.timeout
	if c.session != nil {
		t.session = c.session.ID()
	}
	if c.waiting {
		t.interest = 0
	}
	c.mu.Unlock()
	c.usage.describe(&t)
	return t
}
