// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/zkproto"
)

// A zk.Remote speaks its own protocol, but connects to the same port as
// ZooKeeper clients, so that the port's TLS, SASL and limits apply to it too.
// To upgrade a connection to its protocol, a Remote sends a ZooKeeper connect
// request with the session ID and the password below, which no real session can
// have.
//
// A server that does not support the Remote's protocol treats the upgrade
// request as an ordinary connect request, and answers that the session has
// expired. This package's Server confirms the upgrade instead, and passes the
// connection to the member (RS-1).
const (
	upgradeSession  = 0x7f7a6b2d75700001
	upgradePassword = "zk remote session"
)

// The server's response to an upgrade request uses the password field to carry
// a status, whose first byte is one of these constants. After saslOptional and
// saslRequired, the rest of the field is a SASL challenge, and the client's
// next frame is its response to that challenge.
const (
	saslNone = iota
	saslOptional
	saslRequired
	overLimit // too many connections: the reason follows, and the server closes the connection
)

// writeFrame writes body to nc as one frame, with a length prefix.
func writeFrame(nc net.Conn, body []byte) error {
	_, err := nc.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

// isUpgrade reports whether a connect request comes from a zk.Remote.
func isUpgrade(q *zkproto.ConnectRequest) bool {
	return q.Session == upgradeSession && string(q.Password) == upgradePassword
}

// serveUpgrade serves a connection from a zk.Remote. It confirms the client's
// request to switch protocols, and then passes the connection to the member. It
// returns when the connection has ended.
func (c *conn) serveUpgrade() {
	s := c.srv
	c.mu.Lock()
	c.upgraded = true // Set this before checking the mode, so that a later mode change closes the connection.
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

// answerUpgrade sends the connect response to a zk.Remote. The response's
// password field carries a status byte, followed by the SASL challenge or the
// reason for a rejection.
func (c *conn) answerUpgrade(password []byte) error {
	res := zkproto.ConnectResponse{Timeout: 1, Session: upgradeSession, Password: password, HasReadOnly: true}
	return writeFrame(c.nc, res.Append(nil))
}

// These constants limit the resources that the server spends on rejecting
// connections that exceed its limits: how many it handles at the same time, how
// long it waits for each, and how large a connect request it reads.
const (
	maxRefusals  = 16
	refusalTime  = time.Second
	refusalFrame = 128
)

// refuse closes a connection that exceeds the server's connection limits. If
// the client is a zk.Remote, refuse first sends it the reason. A ZooKeeper
// client gets no reason, because ZooKeeper's protocol has no way to send one
// (WP-70).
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

// confirmUpgrade sends a zk.Remote the confirmation of its upgrade request, and
// then performs the SASL exchange if the server has SASL users. It returns the
// identities that the client has authenticated as, and whether the connection
// may proceed.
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

// upgradedConn wraps the connection of a zk.Remote when the server passes it to
// the member. The member serves the requests from then on, and upgradedConn
// adds that traffic to the server's counters.
type upgradedConn struct {
	prefixed
	of *conn
}

var _ socket.Meter = (*upgradedConn)(nil)

// NetConn returns the underlying socket, so that the member can close the
// connection without blocking on the TLS shutdown.
func (c *upgradedConn) NetConn() net.Conn { return c.of.raw }

// NeedsNoGuard tells socket.Guard not to wrap this connection, because the
// underlying connection has already been passed through socket.Guard.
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
