// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/internal/zkproto"
)

// The sessions of a zk.Remote share the port with ZooKeeper's clients, and so its
// TLS, SASL and limits. A Remote asks to attach a session that cannot exist.
// Other servers answer that it has expired. Ours confirms, and hands the
// connection to the member (RS-1).
const (
	upgradeSession  = 0x7f7a6b2d75700001
	upgradePassword = "zk remote session"
)

// The password in the server's confirmation begins with one of these bytes.
// After saslOptional and saslRequired a challenge follows, and the client's
// next frame is its response.
const (
	saslNone = iota
	saslOptional
	saslRequired
	overLimit // the reason follows, and the server closes the connection
)

// writeFrame writes body with its length in front.
func writeFrame(nc net.Conn, body []byte) error {
	_, err := nc.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

// isUpgrade reports whether a connect request comes from a zk.Remote.
func isUpgrade(q *zkproto.ConnectRequest) bool {
	return q.Session == upgradeSession && string(q.Password) == upgradePassword
}

// serveUpgrade confirms the request of a zk.Remote, and hands the connection to
// the member. It returns when the connection has ended.
func (c *conn) serveUpgrade() {
	s := c.srv
	c.mu.Lock()
	c.upgraded = true // this comes before the check, so that a later loss of the leader ends the connection
	c.mu.Unlock()
	if s.state.now() != servingAll {
		s.stats.unserved.Add(1)
		return
	}
	auth, ok := c.confirmUpgrade()
	if !ok {
		return
	}
	name := ""
	if c.addr.IsValid() {
		name = c.addr.String()
	}
	nc := &upgradedConn{prefixed{c.nc, slices.Clone(c.in.buffered())}, c}
	c.in.release()
	s.stats.connects.Add(1)
	err := s.Member.ServeSession(c.ctx, nc, zk.SessionConfig{
		Name: name, Auth: append(c.identities(), auth...), MaxWatches: s.limits.Watches,
	})
	if zk.CodeOf(err) == zk.ErrMarshalling {
		c.logViolation(err.Error())
	}
	s.log.Debug("connection closed", "client", c.addr, "why", err)
}

// answerUpgrade sends the connect response for a zk.Remote. Its password
// carries the offer of SASL, or the refusal.
func (c *conn) answerUpgrade(password []byte) error {
	res := zkproto.ConnectResponse{Timeout: 1, Session: upgradeSession, Password: password, HasReadOnly: true}
	return writeFrame(c.nc, res.Append(nil))
}

// These bound the cost of refusing connections that are beyond the limits.
const (
	maxRefusals  = 16
	refusalTime  = time.Second
	refusalFrame = 128
)

// refuse ends a connection that is beyond the limits. It tells a Remote why.
// ZooKeeper's protocol has no way to say it (WP-70).
func (c *conn) refuse(why error) {
	defer c.end(why)
	defer c.recoverPanic()
	defer context.AfterFunc(c.ctx, func() { c.raw.Close() })()
	c.until, c.in.limit = time.Now().Add(refusalTime), refusalFrame
	if c.raw.SetDeadline(c.until) != nil || c.startTLS() != nil {
		return
	}
	defer c.in.release()
	var q zkproto.ConnectRequest
	if frame, err := c.in.next(); err == nil && q.Decode(zkproto.NewFrameDecoder(frame)) == nil && isUpgrade(&q) {
		c.answerUpgrade(append([]byte{overLimit}, why.Error()...))
	}
}

// confirmUpgrade answers a zk.Remote, and runs SASL if the server has users. It
// returns the identities that the client has proved, and whether it may go on.
func (c *conn) confirmUpgrade() (auth []zk.Auth, ok bool) {
	sasl, step, offer := &c.srv.SASL, &saslStep{}, []byte{saslNone}
	if c.sasl.advance(sasl.Users, step) == nil {
		offer = append([]byte{saslOptional}, step.response...)
		if sasl.Required {
			offer[0] = saslRequired
		}
	}
	if err := c.answerUpgrade(offer); err != nil || offer[0] == saslNone {
		return nil, err == nil
	}
	token, err := c.in.next()
	if err != nil || len(token) == 0 {
		return nil, err == nil && !sasl.Required
	}
	step = &saslStep{token: string(token)}
	if err := c.sasl.advance(sasl.Users, step); err != nil {
		c.srv.stats.authFailed.Add(1)
		c.srv.clientLog.warn("SASL: "+err.Error(), c.addr)
		writeFrame(c.nc, nil)
		return nil, false
	}
	return sasl.identities(step.user), writeFrame(c.nc, step.response) == nil
}

// upgradedConn is a connection as the member gets it, after the upgrade. It adds
// the client's requests to the server's counters.
type upgradedConn struct {
	prefixed
	of *conn
}

var _ socket.Meter = (*upgradedConn)(nil)

// NetConn lets the member close the connection without waiting for TLS.
func (c *upgradedConn) NetConn() net.Conn { return c.of.raw }

// NeedsNoGuard tells socket.Guard that it has seen the connection below.
func (c *upgradedConn) NeedsNoGuard() {}

func (c *upgradedConn) Read(p []byte) (int, error) {
	n, err := c.prefixed.Read(p)
	c.of.srv.stats.bytesIn.Add(int64(n))
	return n, err
}

func (c *upgradedConn) Write(p []byte) (int, error) {
	n, err := c.prefixed.Write(p)
	c.of.srv.stats.bytesOut.Add(int64(n))
	return n, err
}

func (c *upgradedConn) MessageReceived() {
	c.of.srv.stats.received.Add(1)
	c.of.usage.received()
}

func (c *upgradedConn) MessageSent() {
	c.of.srv.stats.sent.Add(1)
	c.of.usage.sent()
}

func (c *upgradedConn) RequestBegan() { c.of.srv.stats.remoteOutstanding.Add(1) }

func (c *upgradedConn) RequestEnded(write bool, took time.Duration) {
	k := &c.of.srv.stats
	k.remoteOutstanding.Add(-1)
	if write {
		k.updates.Add(took)
	} else {
		k.reads.Add(took)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.latency.add(took)
}
