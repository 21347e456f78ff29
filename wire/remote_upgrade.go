// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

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
	case r.Password[0] == overLimit:
		return &refusal{zk.ErrThrottled, string(r.Password[1:])}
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
