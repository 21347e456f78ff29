// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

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

// refusal is a server's definite answer that it gives this client no session.
type refusal struct {
	code zk.Code
	why  string
}

func (r *refusal) Error() string { return r.why }
func (r *refusal) Unwrap() error { return r.code }

// requestUpgrade is the client's side. login may be nil.
func requestUpgrade(nc net.Conn, login *saslLogin) error {
	r, err := clientHandshake(nc, &zkproto.ConnectRequest{
		Timeout: 1, Session: upgradeSession, Password: []byte(upgradePassword), HasReadOnly: true,
	})
	switch {
	case err != nil:
		return err
	case r.Session != upgradeSession || len(r.Password) == 0:
		return &refusal{zk.ErrUnimplemented, "the server is Apache ZooKeeper or an earlier release: use wire.Dial"}
	case login != nil && r.Password[0] == saslNone:
		return &refusal{zk.ErrAuthFailed, "the server has no SASL users"}
	case login != nil:
		return login.answer(nc, string(r.Password[1:]))
	case r.Password[0] == saslRequired:
		return &refusal{zk.ErrAuthRequired, "the server requires an identity of the scheme sasl"}
	case r.Password[0] == saslOptional:
		return writeFrame(nc, nil)
	}
	return nil
}

// saslLogin is the client's side of DIGEST-MD5.
type saslLogin struct{ user, password string }

func newSASLLogin(cred string) (*saslLogin, error) {
	user, password, _ := strings.Cut(cred, ":")
	if user == "" || password == "" {
		return nil, errors.New(`an identity of the scheme sasl is "user:password"`)
	}
	return &saslLogin{user, password}, nil
}

// answer proves the password, and checks that the server knows it too.
func (l *saslLogin) answer(nc net.Conn, challenge string) error {
	fields, err := parseDigestResponse(challenge)
	if err != nil {
		return err
	}
	fields = map[string]string{"nonce": fields["nonce"], "cnonce": rand.Text(), "nc": "00000001", "digest-uri": saslURI}
	secret := l.user + ":" + saslRealm + ":" + l.password
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	if err := writeFrame(nc, fmt.Appendf(nil,
		`username="%s",realm=%q,nonce="%s",cnonce=%q,nc=00000001,digest-uri=%q,response=%s`,
		quote(l.user), saslRealm, quote(fields["nonce"]), fields["cnonce"], saslURI,
		digestProof(secret, "AUTHENTICATE", fields))); err != nil {
		return err
	}
	proof, _, err := readReplyFrame(nc, nil, maxDigestResponse)
	if err == nil && subtle.ConstantTimeCompare(proof, []byte("rspauth="+digestProof(secret, "", fields))) != 1 {
		err = &refusal{zk.ErrAuthFailed, "SASL: unknown user or wrong password"}
	}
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
		s.logViolation(c, err.Error())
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
