// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

var saslUsers = map[string]string{"alice": "a", "bob": "b", "root": "r", "super": "s", "locked": ""}

// saslResponse asks for a challenge, and returns the response to it.
func (r *rawClient) saslResponse(user, password string) string {
	r.t.Helper()
	challenge, err := parseDigestResponse(r.want(0, zkproto.OpSASL, zkproto.AppendBuffer(nil, nil)).Text())
	must(r.t, err)
	text := fmt.Sprintf(`username=%q,realm=%q,nonce=%q,nc=00000001,cnonce="c",digest-uri=%q,qop=auth,authzid="root"`,
		user, challenge["realm"], challenge["nonce"], saslURI)
	fields, err := parseDigestResponse(text)
	must(r.t, err)
	return text + ",response=" + digestProof(user+":"+saslRealm+":"+password, "AUTHENTICATE", fields)
}

func (r *rawClient) login(user string) *rawClient {
	r.t.Helper()
	r.want(0, zkproto.OpSASL, zkproto.AppendString(nil, r.saslResponse(user, saslUsers[user])))
	return r
}

// saslFails sends a token with a create right behind it, and expects that the
// connection ends after the code.
func (r *rawClient) saslFails(code zk.Code, token string) {
	r.t.Helper()
	r.write(append(zkproto.AppendBuffer(nil,
		zkproto.AppendString(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpSASL}.Append(nil), token)),
		zkproto.AppendBuffer(nil, append(zkproto.RequestHeader{Xid: 2, Op: zkproto.OpCreate}.Append(nil),
			createBody("/intruder", "", 0)...))...))
	if p := r.reply(); p.Code != code || p.Buffer() != nil || p.Err() != nil {
		r.t.Errorf("%q: code %d in %x, want %d and a null token", token, p.Code, p.raw, code)
	}
	r.wantClosed()
}

// The example is that of RFC 2831, section 4.
func TestDigestProofMatchesRFC2831(t *testing.T) {
	fields, err := parseDigestResponse(
		`charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",
		nc=00000001,cnonce="OA6MHXh6VqTrRk", digest-uri = "imap/elwood\.innosoft.com",qop=auth`)
	must(t, err)
	for method, want := range map[string]string{
		"AUTHENTICATE": "d388dad90d4bbd760a152321f2143af7", "": "ea40f60335c427b5527b84dbabcdfffd",
	} {
		if got := digestProof("chris:elwood.innosoft.com:secret", method, fields); got != want {
			t.Errorf("%q: got %s, want %v", method, got, want)
		}
	}
}

// WP-45, WP-46, WP-49
func TestSASLAuthenticatesOnlyKnownUsers(t *testing.T) {
	var log auditBuffer
	cfg := zktest.Config{Base: zk.Config{Audit: slog.New(slog.NewTextHandler(&log, nil))}}
	change := func(s *Server) { s.SASL = SASL{Users: saslUsers, SuperUsers: []string{"root"}} }
	bubble(t, 3, cfg, change, func(t *testing.T, e *ensemble) {
		alice := e.open(0).login("alice")
		create := zkproto.CreateRequest{Path: "/a", ACL: zk.CreatorACL()}
		alice.want(0, zkproto.OpCreate, create.Append(nil, zkproto.OpCreate))
		if acl := alice.want(0, zkproto.OpGetACL, path("/a")).ACL(); len(acl) != 1 ||
			acl[0].Scheme+":"+acl[0].ID != "sasl:alice" {
			t.Errorf("got %v, want only sasl:alice", acl)
		}
		read := pathWatch("/a", false)
		e.open(0).want(zk.ErrNoAuth, zkproto.OpGetData, read)
		for user, code := range map[string]zk.Code{"alice": 0, "bob": zk.ErrNoAuth, "root": 0, "super": 0} {
			e.open(0).login(user).want(code, zkproto.OpGetData, read)
		}
		moved := e.attach(1, alice, alice.zxid)
		moved.want(zk.ErrNoAuth, zkproto.OpGetData, read)
		moved.login("alice").want(0, zkproto.OpGetData, read)
		moved.saslFails(zk.ErrAuthFailed, "")

		for _, wrong := range [][2]string{{"alice", "b"}, {"unknown", ""}, {"locked", ""}, {"", ""}} {
			c := e.open(0)
			log.take()
			c.saslFails(zk.ErrAuthFailed, c.saslResponse(wrong[0], wrong[1]))
			if got := log.take(); !strings.Contains(got, "auth=sasl:"+wrong[0]+" result=failure") {
				t.Errorf("the audit log has %q, want a failure of sasl:%s", got, wrong[0])
			}
		}
		recorded := e.open(0).saslResponse("alice", "a")
		e.open(0).saslFails(zk.ErrAuthFailed, recorded)
		replay := e.open(0)
		replay.saslResponse("alice", "a")
		replay.saslFails(zk.ErrAuthFailed, recorded)
		for _, tail := range []string{`,username="alice"`, `,x="`, ",x=" + strings.Repeat("x", maxDigestResponse)} {
			c := e.open(0)
			c.saslFails(zk.ErrAuthFailed, c.saslResponse("alice", "a")+tail)
		}
		e.open(0).want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/intruder", false))
	})
}

// WP-48, DM-113
func TestRequiredSASLRejectsAnonymousClients(t *testing.T) {
	change := func(s *Server) { s.SASL = SASL{Users: saslUsers, Required: true} }
	bubble(t, 1, zktest.Config{}, change, func(t *testing.T, e *ensemble) {
		for op := range operations {
			if op != zkproto.OpAuth && op != zkproto.OpSASL {
				c := e.open(0)
				c.want(0, zkproto.OpAuth, authBodyOf("digest", "alice:a"))
				c.saslResponse("alice", "a") // half an exchange is not enough
				c.want(zk.ErrAuthRequired, op, createBody("/intruder", "", 0))
				c.wantClosed()
			}
		}
		c := e.open(0)
		c.saslFails(zk.ErrAuthRequired, c.saslResponse("alice", "wrong"))

		// A write behind the last token has the identity.
		c = e.open(0)
		create := zkproto.CreateRequest{Path: "/a", ACL: zk.CreatorACL()}
		c.write(append(zkproto.AppendBuffer(nil,
			zkproto.AppendString(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpSASL}.Append(nil),
				c.saslResponse("alice", "a"))),
			zkproto.AppendBuffer(nil,
				create.Append(zkproto.RequestHeader{Xid: 2, Op: zkproto.OpCreate}.Append(nil), zkproto.OpCreate))...))
		if first, second := c.reply(), c.reply(); first.Code != 0 || second.Code != 0 {
			t.Errorf("got %v, %v, want both to succeed", first.Code, second.Code)
		}
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/intruder", false))
		e.attach(0, c, 0).want(zk.ErrAuthRequired, zkproto.OpExists, pathWatch("/", false))
	})

	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	if err := (&Server{Member: member(t, zk.Config{}), SASL: SASL{Required: true}}).Serve(l); !errors.Is(err,
		errNoUsers) {
		t.Errorf("without users: %v, want errNoUsers", err)
	}
}

// No token passes without the password, even if it has the nonce.
func FuzzSASLResponse(f *testing.F) {
	f.Add(`username="alice",realm="zk-sasl-md5",nonce="n",nc=00000001,cnonce="\"",digest-uri="` + saslURI +
		`",response=0`)
	f.Add("username=\"\xe9\\")
	f.Fuzz(func(t *testing.T, token string) {
		x := saslExchange{nonce: "n"}
		if err := x.advance(saslUsers, &saslStep{token: token}); err == nil || x.authenticated {
			t.Errorf("%q has passed", token)
		}
	})
}

func TestOnlyJSONShowsSASLPasswords(t *testing.T) {
	const password = "hunter2"
	sasl := SASL{Users: map[string]string{"ops": password}, Required: true}
	var out strings.Builder
	for _, v := range []any{sasl, &sasl, &Server{SASL: sasl}} {
		fmt.Fprintf(&out, "%v %+[1]v %#[1]v\n", v)
		slog.New(slog.NewTextHandler(&out, nil)).Info("starting", "with", v)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("starting", "with", v)
	}
	if got := out.String(); strings.Contains(got, password) || !strings.Contains(got, "Required=true") {
		t.Errorf("got %s, want the settings without the password", got)
	}
	stored, err := json.Marshal([]any{sasl, transport.Secret(password)})
	if err != nil || strings.Count(string(stored), password) != 2 {
		t.Errorf("got %s (%v), want the password and the secret", stored, err)
	}
}
