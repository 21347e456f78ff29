// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/fips140"
	"crypto/md5"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// SASL lets clients authenticate with the mechanism DIGEST-MD5, which gives
// them the identity sasl:USER. The zero value rejects every attempt.
//
// DIGEST-MD5 does not encrypt, and an eavesdropper can try passwords against
// what it has recorded. Use TLS on a network that you do not trust.
// With GODEBUG=fips140=only every attempt fails, and the log says why.
type SASL struct {
	// Users has the passwords by user name, as [ParseJAAS] returns them. A
	// user with an empty password cannot authenticate.
	Users map[string]string

	// SuperUsers may do everything, whatever access control lists say, like
	// ZooKeeper's zookeeper.superUser. The user "super" always may.
	SuperUsers []string

	// Required rejects the requests of a client that has not authenticated
	// with zk.ErrAuthRequired, and closes its connection. It is ZooKeeper's
	// sessionRequireClientSASLAuth, and needs Users.
	Required bool
}

var (
	errNoUsers = errors.New("wire: Server.SASL.Required is set, but there are no Users")
	errNoMD5   = errors.New("the scheme sasl needs MD5, which GODEBUG=fips140=only forbids")
)

// ZooKeeper's clients use these names, whatever the host is called.
const (
	saslRealm = "zk-sasl-md5"
	saslURI   = "zookeeper/" + saslRealm
)

// maxDigestResponse is the limit of RFC 2831.
const maxDigestResponse = 4096

// saslExchange is the server's side of RFC 2831 on one connection. The
// connection's reader owns it. So the reader knows whether it may submit a
// write, even if the client has not waited for the reply to its last token.
type saslExchange struct {
	nonce         string // empty until the challenge was made
	authenticated bool
}

// saslStep is the token of a sasl request, and the result of checking it.
type saslStep struct {
	token    string // of the client
	response []byte // the server's token
	user     string // who the client claims to be; empty before it has said so
	err      error
}

func decodeSASL(d *zkproto.Decoder, r *request) { r.body = &saslStep{token: d.NullableText()} }

// checkSASL advances the exchange if r is part of it. Otherwise it rejects r if
// the client has to authenticate first (WP-45, WP-48).
func (c *conn) checkSASL(r *request) {
	if step, ok := r.body.(*saslStep); ok {
		step.err = c.sasl.advance(c.srv.SASL.Users, step)
		r.last = step.err != nil
	} else if c.srv.SASL.Required && !c.sasl.authenticated && r.op != zkproto.OpAuth && r.op != zkproto.OpSASL {
		r.kind, r.code, r.last = kindPlain, zk.ErrAuthRequired, true
	}
}

// handleSASL gives the session its identity once the client has proved it. A
// rejection has a null token, because Java's client reads one anyway.
func handleSASL(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error) {
	step := r.body.(*saslStep)
	if step.err != nil {
		code := zk.ErrAuthFailed
		if c.srv.SASL.Required {
			code = zk.ErrAuthRequired
		}
		c.srv.stats.authFailed.Add(1)
		c.srv.clientLog.warn("SASL: "+step.err.Error(), c.addr)
		c.listener.Audit("add auth", code, slog.String("auth", "sasl:"+step.user))
		return zkproto.AppendBuffer(b, nil), 0, code
	}
	if step.user != "" {
		if err := c.listener.AddAuth(c.ctx, c.srv.SASL.identities(step.user)...); err != nil {
			return zkproto.AppendBuffer(b, nil), 0, err
		}
	}
	return zkproto.AppendBuffer(b, step.response), 0, nil
}

// identities returns those of a user who has authenticated.
func (s *SASL) identities(user string) []zk.Auth {
	auth := []zk.Auth{{Scheme: "sasl", Cred: []byte(user)}}
	if user == "super" || slices.Contains(s.SuperUsers, user) {
		auth = append(auth, zk.Auth{Scheme: "super"})
	}
	return auth
}

// advance takes the client's next token, and fills in the rest of step.
func (x *saslExchange) advance(users map[string]string, step *saslStep) error {
	switch {
	case len(users) == 0:
		return errors.New("the server has no users")
	case x.authenticated:
		return errors.New("the client has authenticated already")
	case x.nonce == "" && step.token != "":
		return errors.New("the mechanism is not DIGEST-MD5")
	case x.nonce == "":
		x.nonce = rand.Text()
		step.response = fmt.Appendf(nil, `realm=%q,nonce=%q,qop="auth",charset=utf-8,algorithm=md5-sess`, saslRealm,
			x.nonce)
		return nil
	case fips140.Enforced(): // not before the challenge: confirmUpgrade admits everyone if there is none
		return errNoMD5
	}
	fields, err := parseDigestResponse(step.token)
	if err != nil {
		return err
	}
	step.user = fields["username"]
	if !utf8.ValidString(step.user) {
		step.user = fromLatin1(step.user)
	}
	qop, hasQOP := fields["qop"]
	if fields["nonce"] != x.nonce || fields["nc"] != "00000001" || fields["cnonce"] == "" || hasQOP && qop != "auth" ||
		fields["realm"] != saslRealm || !strings.EqualFold(fields["digest-uri"], saslURI) {
		return errors.New("the response does not fit the challenge")
	}
	// The RFC hashes text as ISO 8859-1 where it can, and so does Java. Kazoo
	// always hashes UTF-8.
	password := users[step.user]
	for _, secret := range [...]string{
		toLatin1(step.user) + ":" + saslRealm + ":" + toLatin1(password),
		step.user + ":" + saslRealm + ":" + password,
	} {
		want := digestProof(secret, "AUTHENTICATE", fields)
		if subtle.ConstantTimeCompare([]byte(want), []byte(fields["response"])) == 1 && password != "" &&
			step.user != "" {
			x.authenticated = true
			step.response = []byte("rspauth=" + digestProof(secret, "", fields))
			return nil
		}
	}
	return errors.New("unknown user or wrong password")
}

// digestProof computes the response-value of RFC 2831, 2.1.2.1. The secret is
// "user:realm:password". The server's own proof has no method.
func digestProof(secret, method string, fields map[string]string) string {
	a1 := fmt.Appendf(nil, "%s:%s:%s", md5.Sum([]byte(secret)), fields["nonce"], fields["cnonce"])
	if id, ok := fields["authzid"]; ok { // authzid is hashed but, as in ZooKeeper, does not change the identity
		a1 = append(a1, ":"+id...)
	}
	a2 := []byte(method + ":" + fields["digest-uri"])
	return fmt.Sprintf("%x", md5.Sum(fmt.Appendf(nil, "%x:%s:%s:%s:auth:%x",
		md5.Sum(a1), fields["nonce"], fields["nc"], fields["cnonce"], md5.Sum(a2))))
}

var errDigestSyntax = errors.New("the response is malformed")

// parseDigestResponse reads a list of name=value, where a value may be quoted.
func parseDigestResponse(text string) (map[string]string, error) {
	if len(text) >= maxDigestResponse {
		return nil, errDigestSyntax
	}
	const space = " \t\r\n"
	fields := map[string]string{}
	for {
		text = strings.TrimLeft(text, space+",")
		if text == "" {
			return fields, nil
		}
		name, rest, ok := strings.Cut(text, "=")
		name = strings.ToLower(strings.TrimRight(name, space))
		if _, twice := fields[name]; !ok || twice {
			return nil, errDigestSyntax
		}
		rest, quoted := strings.CutPrefix(strings.TrimLeft(rest, space), `"`)
		if !quoted {
			rest, text, _ = strings.Cut(rest, ",")
			fields[name] = strings.TrimRight(rest, space)
			continue
		}
		var value []byte
		for ; rest != "" && rest[0] != '"'; rest = rest[1:] {
			if rest[0] == '\\' && len(rest) > 1 {
				rest = rest[1:]
			}
			value = append(value, rest[0])
		}
		if rest == "" {
			return nil, errDigestSyntax
		}
		fields[name], text = string(value), rest[1:]
	}
}

// toLatin1 encodes s as ISO 8859-1, or returns s if that is not possible.
func toLatin1(s string) string {
	var b []byte
	for _, r := range s {
		if r > 0xFF {
			return s
		}
		b = append(b, byte(r))
	}
	return string(b)
}

func fromLatin1(s string) string {
	runes := make([]rune, len(s))
	for i := range len(s) {
		runes[i] = rune(s[i])
	}
	return string(runes)
}
