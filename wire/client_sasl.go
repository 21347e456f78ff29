// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/fips140"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// saslLogin holds a client's SASL credentials, and implements the client's side
// of the DIGEST-MD5 mechanism.
type saslLogin struct{ user, password string }

var (
	errNoSASL        = &refusal{zk.ErrAuthFailed, "the server has no SASL users"}
	errWrongPassword = &refusal{zk.ErrAuthFailed, "SASL: unknown user or wrong password"}
	errTwoLogins     = errors.New("more than one identity of the scheme sasl")
)

// newSASLLogin parses "user:password".
func newSASLLogin(cred string) (*saslLogin, error) {
	user, password, _ := strings.Cut(cred, ":")
	if user == "" || password == "" {
		return nil, errors.New(`an identity of the scheme sasl is "user:password"`)
	}
	if fips140.Enforced() {
		return nil, errNoMD5
	}
	return &saslLogin{user, password}, nil
}

// splitLogin splits auth into the SASL login and the remaining credentials.
// login is nil if no credential has the scheme sasl.
func splitLogin(auth []zk.Auth) (login *saslLogin, rest []zk.Auth, err error) {
	for _, a := range auth {
		if a.Scheme != "sasl" {
			rest = append(rest, a)
		} else if login != nil {
			return nil, nil, errTwoLogins
		} else if login, err = newSASLLogin(string(a.Cred)); err != nil {
			return nil, nil, err
		}
	}
	return login, rest, nil
}

// saslRoundTrip sends one SASL token to the server, and returns the server's
// response token.
type saslRoundTrip func(token []byte) ([]byte, error)

// prove answers the server's DIGEST-MD5 challenge to prove that the client
// knows the password. It then verifies the server's reply, which proves that
// the server knows the password too.
func (l *saslLogin) prove(challenge []byte, send saslRoundTrip) error {
	fields, err := parseDigestResponse(string(challenge))
	if err != nil {
		return err
	}
	fields = map[string]string{"nonce": fields["nonce"], "cnonce": rand.Text(), "nc": "00000001", "digest-uri": saslURI}
	// Like Java, hash the user name and the password as ISO 8859-1 if they can
	// be encoded that way.
	secret := toLatin1(l.user) + ":" + saslRealm + ":" + toLatin1(l.password)
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	proof, err := send(fmt.Appendf(nil,
		`charset=utf-8,username="%s",realm=%q,nonce="%s",cnonce=%q,nc=00000001,qop=auth,digest-uri=%q,response=%s`,
		quote(l.user), saslRealm, quote(fields["nonce"]), fields["cnonce"], saslURI,
		digestProof(secret, "AUTHENTICATE", fields)))
	if err == nil && subtle.ConstantTimeCompare(proof, []byte("rspauth="+digestProof(secret, "", fields))) != 1 {
		err = errWrongPassword
	}
	return err
}

// exchange performs a complete login with the sasl requests of ZooKeeper's
// protocol. It sends an empty token to get the server's challenge, and then
// answers the challenge (WP-45 to WP-48).
func (l *saslLogin) exchange(send saslRoundTrip) error {
	refused := func(err error) bool { return errors.Is(err, zk.ErrAuthFailed) || errors.Is(err, zk.ErrAuthRequired) }
	challenge, err := send([]byte{}) // Never send null, or ZooKeeper 3.8.0 closes the connection.
	if refused(err) || err == nil && len(challenge) == 0 {
		return errNoSASL
	}
	if err == nil {
		err = l.prove(challenge, send)
	}
	if refused(err) {
		return errWrongPassword
	}
	return err
}

// begin logs in on a new connection, directly after the session handshake. The
// login must precede all other requests, because a server that requires SASL
// would otherwise close the connection.
func (l *saslLogin) begin(nc net.Conn) error {
	return l.exchange(func(token []byte) ([]byte, error) {
		request := zkproto.RequestHeader{Xid: 1, Op: zkproto.OpSASL}.Append(nil)
		if err := writeFrame(nc, zkproto.AppendBuffer(request, token)); err != nil {
			return nil, err
		}
		frame, _, err := readReplyFrame(nc, nil, 2*maxDigestResponse)
		if err != nil {
			return nil, err
		}
		var h zkproto.ReplyHeader
		d := zkproto.NewFrameDecoder(frame)
		h.Decode(d)
		if h.Code != 0 {
			return nil, h.Code
		}
		token = d.Buffer()
		return token, d.Err()
	})
}

// addLogin logs in with cred on the current connection. If the login succeeds,
// addLogin stores it so that the client also logs in on every later connection.
func (c *Client) addLogin(ctx context.Context, cred string) error {
	login, err := newSASLLogin(cred)
	if have := c.login.Load(); err == nil && have != nil {
		if *have == *login {
			return nil
		}
		err = errTwoLogins
	}
	if err != nil {
		return &zk.Error{Op: "auth", Code: zk.ErrBadArguments, Err: err}
	}
	if err := login.exchange(func(token []byte) ([]byte, error) { return c.SASL(ctx, token) }); err != nil {
		return &zk.Error{Op: "auth", Code: clientCode(err), Err: err}
	}
	c.login.Store(login)
	return nil
}
