// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// everywhere makes a listener on loopback claim to listen on all interfaces.
func everywhere(l net.Listener) net.Listener {
	return addrListener{l, &net.TCPAddr{IP: net.IPv6unspecified, Port: l.Addr().(*net.TCPAddr).Port}}
}

func TestPortBeyondLoopbackNeedsALogin(t *testing.T) {
	users := map[string]string{"ops": "password"}
	mutual := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	systemRoots := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, RootCAs: x509.NewCertPool()}
	pinned := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, VerifyPeerCertificate: func([][]byte, [][]*x509.Certificate) error { return nil }}
	byCallback := &tls.Config{ClientAuth: tls.RequireAnyClientCert, VerifyConnection: func(tls.ConnectionState) error { return nil }}
	for name, row := range map[string]struct {
		server       *Server
		tls, refused bool
	}{
		"nothing":                {&Server{}, false, true},
		"optional SASL":          {&Server{SASL: SASL{Users: users}}, false, true},
		"TLS alone":              {&Server{TLS: &tls.Config{}}, true, true},
		"optional certificate":   {&Server{TLS: &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven}}, true, true},
		"unverified certificate": {&Server{TLS: &tls.Config{ClientAuth: tls.RequireAnyClientCert}}, true, true},
		"the system's roots":     {&Server{TLS: systemRoots}, true, true},
		"roots and a callback":   {&Server{TLS: pinned}, true, false},
		"plain too":              {&Server{TLS: mutual, OnePort: true}, false, true},
		"TLS on another port":    {&Server{TLS: mutual}, false, true},
		"required SASL":          {&Server{SASL: SASL{Users: users, Required: true}}, false, false},
		"required certificate":   {&Server{TLS: mutual}, true, false},
		"verified by a callback": {&Server{TLS: byCallback}, true, false},
		"anonymous":              {&Server{Anonymous: true}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			m, s := member(t, zk.Config{}), row.server
			must(t, m.Ready(t.Context()))
			s.Member, s.Logger = m, slog.New(slog.DiscardHandler)
			defer s.Close()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(t, err)
			l.Close() // so that a server that starts fails to accept
			if row.tls {
				err = s.ServeTLS(everywhere(l))
			} else {
				err = s.Serve(everywhere(l))
			}
			if errors.Is(err, zk.ErrBadArguments) != row.refused {
				t.Errorf("got %v, want a refusal: %v", err, row.refused)
			}
			h := m.Health(t.Context())
			for _, err := range []error{h.Ready, m.Joined()} {
				if (err != nil) != row.refused || err != nil && !strings.Contains(err.Error(), "set Server.Anonymous") {
					t.Errorf("a health check got %v, want the refusal: %v", err, row.refused)
				}
			}
			must(t, h.Live)
			open(t, serve(t, &Server{Member: m})) // the member's other ports keep working
		})
	}
}

func TestCallbackCannotDropTheOnlyLogin(t *testing.T) {
	a := newTestCA(t)
	for auth, want := range map[tls.ClientAuthType]bool{tls.NoClientCert: false, tls.RequireAndVerifyClientCert: true} {
		picked := a.serverConfig()
		picked.ClientAuth, picked.ClientCAs = auth, a.pool
		s := &Server{Member: member(t, zk.Config{}), TLS: &tls.Config{
			ClientAuth:         tls.RequireAndVerifyClientCert,
			GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return picked, nil },
		}}
		addr := serveOn(t, s, func(l net.Listener) error { return s.ServeTLS(everywhere(l)) })
		c, err := a.dial(t, addr, a.issue(pkix.Name{CommonName: "alice"}))
		if got := err == nil && c.connect(zkproto.ConnectRequest{Timeout: 10_000}); got != want {
			t.Errorf("%v: connected: %v (%v), want %v", auth, got, err, want)
		}
	}
}

func TestCallbackCannotChooseTheSystemsRoots(t *testing.T) {
	own := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	systemRoots := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}
	for name, row := range map[string]struct {
		outer, picked *tls.Config
		want          error
	}{
		"picks its own CAs":        {systemRoots, own, nil},
		"keeps its own CAs":        {own, nil, nil},
		"picks the system's roots": {own, systemRoots, errNoCertificate},
		"keeps the system's roots": {systemRoots, nil, errNoCertificate},
	} {
		s := &Server{TLS: row.outer.Clone()}
		s.TLS.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return row.picked, nil }
		cfg, err := s.checkExposure(addrListener{nil, &net.TCPAddr{IP: net.IPv6unspecified, Port: 2181}}, portTLS)
		must(t, err)
		if _, err := cfg.GetConfigForClient(nil); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v, want %v", name, err, row.want)
		}
	}
}
