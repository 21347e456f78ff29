// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/binary"
	"net"
	"slices"

	"github.com/zk/zk"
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

// The confirmation has this as the first byte of its password. Unless it is
// saslNone, a challenge follows, and the client's next frame is its response.
const (
	saslNone = iota
	saslOptional
	saslRequired
)

func writeFrame(nc net.Conn, body []byte) error {
	_, err := nc.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

func isUpgrade(q *zkproto.ConnectRequest) bool {
	return q.Session == upgradeSession && string(q.Password) == upgradePassword
}

// serveUpgrade is the server's side. It returns when the connection has ended.
func (c *conn) serveUpgrade() {
	s := c.srv
	c.mu.Lock()
	c.upgraded = true // before the check, so that a later loss of the leader ends the connection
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
	nc := &upgradedConn{prefixed{c.nc, slices.Clone(c.in.buffered())}, c.raw}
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

// confirmUpgrade returns the identities that the client has proved with SASL.
func (c *conn) confirmUpgrade() (auth []zk.Auth, ok bool) {
	sasl, step, offer := &c.srv.SASL, &saslStep{}, []byte{saslNone}
	if c.sasl.advance(sasl.Users, step) == nil {
		if offer = append([]byte{saslOptional}, step.response...); sasl.Required {
			offer[0] = saslRequired
		}
	}
	res := zkproto.ConnectResponse{Timeout: 1, Session: upgradeSession, Password: offer, HasReadOnly: true}
	if err := writeFrame(c.nc, res.Append(nil)); err != nil || offer[0] == saslNone {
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

// upgradedConn is the rest of a connection, for the member.
type upgradedConn struct {
	prefixed
	raw net.Conn
}

// NetConn lets the member close the connection without waiting for TLS.
func (c *upgradedConn) NetConn() net.Conn { return c.raw }
