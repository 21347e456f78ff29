// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// openRemote opens a Remote for the rest of the test, and returns its shared session.
func openRemote(t *testing.T, ctx context.Context, cfg ClientConfig) (*zk.Session, error) {
	t.Helper()
	r, err := Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { r.Close() })
	return r.Session(ctx)
}

// identitiesOf returns what the scheme auth stands for in a session.
func identitiesOf(t *testing.T, s *zk.Session) (ids []string) {
	t.Helper()
	r, err := s.Do(t.Context(), zk.OpCreate("/mine-", nil, zk.Sequential).WithACL(zk.CreatorACL()...))
	must(t, err)
	acl, _, err := s.GetACL(t.Context(), r.Path)
	must(t, err)
	for _, a := range acl {
		ids = append(ids, a.Scheme+":"+a.ID)
	}
	slices.Sort(ids)
	return ids
}

// A remote session has the identities of its certificate, its address, its SASL
// user and its digests (RS-2).
func TestOpenPassesAllIdentities(t *testing.T) {
	m, ca := member(t, zk.Config{}), newTestCA(t)
	const user = `bob "the\builder"`
	server := &Server{
		Member: m, SASL: SASL{Users: map[string]string{user: "pass:wörd", "super": "secret"}, Required: true},
		TLS: &tls.Config{
			Certificates: []tls.Certificate{ca.issue(pkix.Name{CommonName: "server"})},
			ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: ca.pool,
		},
	}
	cfg := ClientConfig{
		Servers: []string{serveOn(t, server, server.ServeTLS)},
		TLS: &tls.Config{
			RootCAs: ca.pool, Certificates: []tls.Certificate{ca.issue(pkix.Name{CommonName: "alice"})},
		},
	}
	open := func(auth ...zk.Auth) (*zk.Session, error) {
		cfg.Auth = auth
		return openRemote(t, t.Context(), cfg)
	}
	sasl := func(cred string) zk.Auth { return zk.Auth{Scheme: "sasl", Cred: []byte(cred)} }

	s, err := open(sasl(user+":pass:wörd"), zk.Auth{Scheme: "digest", Cred: []byte("carol:pw")})
	must(t, err)
	if got, want := identitiesOf(t, s),
		[]string{"digest:" + zk.DigestID("carol:pw"), "sasl:" + user, "x509:CN=alice"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	for path, id := range map[string]string{"/near": "127.0.0.1", "/far": "192.0.2.1"} {
		_, err := s.Do(t.Context(), zk.OpCreate(path, nil, 0).WithACL(zk.ACL{Perm: zk.PermRead, Scheme: "ip", ID: id}))
		must(t, err)
		if _, _, err = s.Get(t.Context(), path); errors.Is(err, zk.ErrNoAuth) != (path == "/far") {
			t.Errorf("%s: got %v, want ErrNoAuth only for /far", path, err)
		}
	}
	s, err = open(sasl("super:secret"))
	must(t, err)
	_, _, err = s.Get(t.Context(), "/far")
	must(t, err)

	for code, auth := range map[zk.Code][]zk.Auth{
		zk.ErrAuthRequired: nil, zk.ErrAuthFailed: {sasl(user + ":wrong")}, zk.ErrBadArguments: {sasl("no password")},
	} {
		if _, err := open(auth...); zk.CodeOf(err) != code {
			t.Errorf("%v, want %v", err, code)
		}
	}
}

// The server enforces SASL even if the client ignores its offer.
func TestServerEnforcesSASLForRemotes(t *testing.T) {
	m := member(t, zk.Config{})
	for _, required := range []bool{false, true} {
		addr := serve(t, &Server{Member: m, SASL: SASL{Users: map[string]string{"u": "pw"}, Required: required}})
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		dials := 0
		r, err := zk.OpenRemote(ctx, zk.RemoteConfig{
			Servers: func(context.Context) ([]string, error) { return []string{addr}, nil },
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				dials++
				if required && dials > 1 {
					return nil, zk.ErrAuthRequired
				}
				nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
				must(t, err)
				_, err = clientHandshake(nc,
					&zkproto.ConnectRequest{Session: upgradeSession, Password: []byte(upgradePassword)})
				must(t, err)
				return nc, writeFrame(nc, nil)
			},
		})
		if (err != nil) != required {
			t.Fatalf("required is %v: %v, want an error exactly if it is", required, err)
		}
		if err == nil {
			must(t, r.Close())
		}
	}
}

func TestOpenRefusesWhatItCannotHonour(t *testing.T) {
	servers := []string{"127.0.0.1:1"}
	dial := func(context.Context, string) (net.Conn, error) {
		t.Error("Open dialed, want it to refuse the configuration first")
		return nil, io.EOF
	}
	for _, cfg := range []ClientConfig{
		{}, {Servers: servers, Discover: discover.Names("app:2181")}, {Discover: discover.Names("no port")},
		{Servers: servers, ReadOnly: true}, {Servers: servers, Session: 7}, {Servers: servers, WatchBuffer: 7},
		{Servers: servers, Chroot: "app"}, {Servers: servers, Timeout: -1},
		{Servers: servers, Auth: []zk.Auth{{Scheme: "digest"}}, GetAuth: func(context.Context) ([]zk.Auth, error) { return nil, nil }},
		{Servers: servers, GetAuth: func(context.Context) ([]zk.Auth, error) { return []zk.Auth{{Scheme: "sasl"}}, nil }},
	} {
		cfg.Dial = dial
		if _, err := Open(t.Context(), cfg); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("%+v: got %v, want ErrBadArguments", cfg, err)
		}
	}
	if _, err := Dial(t.Context(), ClientConfig{Servers: servers, Discover: discover.Names("app:2181"),
		Dial: dial}); !errors.Is(err, zk.ErrBadArguments) {
		t.Errorf("Dial with Discover: %v, want ErrBadArguments", err)
	}
}

// A client finds a server that was not there when it opened, and leaves one
// that shuts down or has no leader (RS-4).
func TestOpenFollowsDiscovery(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(s *Server) { s.Limits.Watches = 1 }, func(t *testing.T, e *ensemble) {
		var shown atomic.Int64
		r, err := Open(e.ctx, ClientConfig{
			Chroot: "/app/", Timeout: 30 * time.Second, Dial: e.net.Host("client").Dial,
			Discover: discover.Func(func(context.Context) ([]string, error) {
				return []string{portName(int(shown.Load()))}, nil
			}),
		})
		must(t, err)
		defer r.Close()
		s, err := r.Session(e.ctx)
		must(t, err)
		lease := s.Context()
		_, err = s.Create(e.ctx, "/e", nil, zk.Ephemeral|zk.Parents)
		must(t, err)
		for i, leave := range []func(){func() { must(t, e.servers[0].Shutdown(e.ctx)) }, func() { e.Isolate(1) }} {
			shown.Add(1)
			began := time.Now()
			leave()
			eventually(t, "the session has not moved", func() bool {
				list, err := e.Member(i + 1).Sessions(e.ctx)
				return err == nil && len(list) > 0 && list[0].Member == zktest.Name(i+1) && strings.HasPrefix(list[0].Name, "client")
			})
			if took := time.Since(began); took > s.Timeout()/3 || lease.Err() != nil {
				t.Errorf("move %d took %v, and the lease: %v; want at most %v and a live lease", i, took, lease.Err(), s.Timeout()/3)
			}
		}
		must(t, e.Member(2).View(e.ctx, func(v *zk.View) error { _, err := v.Get("/app/e"); return err }))
		_, _, _, err = s.GetW(e.ctx, "/e")
		must(t, err)
		if _, _, _, err = s.GetW(e.ctx, "/e"); !errors.Is(err, zk.ErrThrottled) {
			t.Errorf("beyond Limits.Watches: %v, want ErrThrottled", err)
		}
	})
}
