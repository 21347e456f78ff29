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
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/zkproto"
)

// SASL configures password authentication for a [Server], with the SASL
// mechanism DIGEST-MD5. A client that has authenticated gets the identity
// sasl:USER, which ACLs can refer to. With the zero value, every attempt to
// authenticate fails.
//
// DIGEST-MD5 does not encrypt the connection, and an eavesdropper who has
// recorded a login can guess passwords offline. Use TLS on a network that you
// do not trust.
//
// GODEBUG=fips140=only forbids MD5. With that setting, every attempt to
// authenticate fails, and the server logs the reason.
type SASL struct {
	// Users maps user names to passwords. [ParseJAAS] can read this map from
	// ZooKeeper's JAAS file. A user with an empty password cannot authenticate.
	Users map[string]string

	// SuperUsers lists the users who bypass all access control lists, like
	// ZooKeeper's zookeeper.superUser setting. A user named "super" always has
	// this privilege, even if it is not listed.
	SuperUsers []string

	// Required makes authentication mandatory, like ZooKeeper's
	// sessionRequireClientSASLAuth setting. If a client sends a request before
	// it has authenticated, the server rejects the request with
	// zk.ErrAuthRequired and closes the connection. If Required is set, Users
	// must not be empty.
	Required bool
}

// LogValue implements [slog.LogValuer], so that a SASL can be logged safely. It
// returns the fields that are set, and redacts Users.
func (s SASL) LogValue() slog.Value { return logging.Config(s, "Users") }

// Format implements [fmt.Formatter], so that a SASL can be printed safely.
// Whatever the verb, it prints what [SASL.LogValue] returns.
func (s SASL) Format(f fmt.State, _ rune) { fmt.Fprint(f, s.LogValue()) }

var (
	errNoUsers = errors.New("wire: Server.SASL.Required is set, but there are no Users")
	errNoMD5   = errors.New("the scheme sasl needs MD5, which GODEBUG=fips140=only forbids")
)

// ZooKeeper clients always use this DIGEST-MD5 realm and URI, regardless of the
// server's host name.
const (
	saslRealm = "zk-sasl-md5"
	saslURI   = "zookeeper/" + saslRealm
)

// maxDigestResponse is the size limit, in bytes, that RFC 2831 sets for a
// DIGEST-MD5 response.
const maxDigestResponse = 4096

// saslExchange holds the server's side of the DIGEST-MD5 exchange (RFC 2831) on
// one connection.
//
// The client logs in by sending SASL tokens, and may send a write without
// waiting for the reply to its last token. When the connection's reader
// goroutine gets that write, it must already know whether the client has
// authenticated. The reader therefore verifies each token as it arrives,
// instead of leaving that to the writer goroutine.
type saslExchange struct {
	nonce         string // empty until the server has issued its challenge
	authenticated bool
}

// saslStep is one round of a SASL exchange. It holds the token from the
// client's request, and the result of verifying that token.
type saslStep struct {
	token    string // the client's token
	response []byte // the server's token
	user     string // the user name that the client claims; empty until it has sent one
	err      error
}

func decodeSASL(d *zkproto.Decoder, r *request) { r.body = &saslStep{token: d.NullableText()} }

// checkSASL is called by the reader for every request. If r is a sasl request,
// checkSASL verifies its token. Otherwise, it marks r as rejected if SASL is
// required and the client has not authenticated yet. Auth requests are exempt
// from that check (WP-45, WP-48).
func (c *conn) checkSASL(r *request) {
	if step, ok := r.body.(*saslStep); ok {
		step.err = c.sasl.advance(c.srv.SASL.Users, step)
		r.last = step.err != nil
	} else if c.srv.SASL.Required && !c.sasl.authenticated && r.op != zkproto.OpAuth && r.op != zkproto.OpSASL {
		r.kind, r.code, r.last = kindPlain, zk.ErrAuthRequired, true
	}
}

// handleSASL replies to a sasl request, whose token checkSASL has already
// verified. If the client has proved its password, handleSASL adds the user's
// identities to the session. The reply to a failed request still contains a
// null token, because the Java client reads a token even after an error.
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

// identities returns the identities that an authenticated user gets: sasl:USER,
// and also the super identity if the user is a superuser.
func (s *SASL) identities(user string) []zk.Auth {
	auth := []zk.Auth{{Scheme: "sasl", Cred: []byte(user)}}
	if user == "super" || slices.Contains(s.SuperUsers, user) {
		auth = append(auth, zk.Auth{Scheme: "super"})
	}
	return auth
}

// advance processes the client's next token, step.token, and sets step.response
// and step.user. It returns an error if authentication has failed.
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
	case fips140.Enforced():
		// FIPS mode forbids MD5, so the login must fail. It must not fail in
		// the first step, which issues the challenge: confirmUpgrade takes an
		// error in that step to mean that SASL is off, and would admit every
		// client.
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
	// Try two encodings of the user name and the password. RFC 2831 and Java
	// hash them as ISO 8859-1 where possible, whereas kazoo always hashes them
	// as UTF-8.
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

// digestProof computes the response-value that section 2.1.2.1 of RFC 2831
// defines, with which each side proves that it knows the password. secret has
// the form "user:realm:password". method is "AUTHENTICATE" for the client's
// proof, and empty for the server's proof.
func digestProof(secret, method string, fields map[string]string) string {
	a1 := fmt.Appendf(nil, "%s:%s:%s", md5.Sum([]byte(secret)), fields["nonce"], fields["cnonce"])
	if id, ok := fields["authzid"]; ok { // As in ZooKeeper, authzid is hashed but does not change the identity.
		a1 = append(a1, ":"+id...)
	}
	a2 := []byte(method + ":" + fields["digest-uri"])
	return fmt.Sprintf("%x", md5.Sum(fmt.Appendf(nil, "%x:%s:%s:%s:auth:%x",
		md5.Sum(a1), fields["nonce"], fields["nc"], fields["cnonce"], md5.Sum(a2))))
}

var errDigestSyntax = errors.New("the response is malformed")

// parseDigestResponse parses a DIGEST-MD5 message, which is a comma-separated
// list of name=value pairs whose values may be quoted.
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
