// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// If TLS cannot work, Dial and Open fail at once and say what to do. If
// ZooKeeper is installed, it is one of the servers without TLS.
func TestDialFailsFastOnTLSErrors(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	t.Parallel()
	m := member(t, zk.Config{})
	ca, other := newTestCA(t), newTestCA(t)
	mine := []tls.Certificate{ca.issue(pkix.Name{CommonName: "server"})}
	port := func(cfg *tls.Config) string {
		s := &Server{Member: m, TLS: cfg}
		if cfg == nil {
			return serve(t, s)
		}
		return serveOn(t, s, s.ServeTLS)
	}
	plain, secure := port(nil), port(&tls.Config{Certificates: mine})
	old := port(&tls.Config{Certificates: mine, MaxVersion: tls.VersionTLS12})
	wanting := &tls.Config{Certificates: mine, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: ca.pool}
	picky := port(wanting)
	wanting = wanting.Clone()
	wanting.MaxVersion = tls.VersionTLS12 // TLS 1.2 rejects during the handshake
	pickyOld := port(wanting)
	trust := func(certs ...tls.Certificate) *tls.Config { return &tls.Config{RootCAs: ca.pool, Certificates: certs} }
	stranger := other.issue(pkix.Name{CommonName: "alice"})
	forced := trust()
	forced.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &stranger, nil }

	for _, c := range []struct {
		name, addr string
		cfg        *tls.Config
		says       string // "" if it works
	}{
		{"valid", secure, trust(), ""},
		{"another CA", secure, &tls.Config{RootCAs: other.pool}, "zkctl --ca"},
		{"another name", secure, &tls.Config{RootCAs: ca.pool, ServerName: "db.example"}, "for another host"},
		{"expired", secure, &tls.Config{RootCAs: ca.pool,
			Time: func() time.Time { return time.Now().Add(48 * time.Hour) }}, "has expired"},
		{"a server without TLS", plain, trust(), "does not speak TLS"},
		{"a server with TLS", secure, nil, "speaks TLS"},
		{"a server with mutual TLS", picky, nil, "speaks TLS"},
		{"no version in common", old, &tls.Config{RootCAs: ca.pool, MinVersion: tls.VersionTLS13}, "versions"},
		{"no certificate", picky, trust(), "wants a certificate"},
		{"no certificate, TLS 1.2", pickyOld, trust(), "wants a certificate"},
		{"a certificate that the client withholds", picky, trust(stranger), "refuses this client's certificate"},
		{"an untrusted certificate", picky, forced, "refuses this client's certificate"},
		{"an untrusted certificate, TLS 1.2", pickyOld, forced, "refuses this client's certificate"},
		{"a certificate", picky, trust(ca.issue(pkix.Name{CommonName: "alice"})), ""},
	} {
		t.Run(c.name, func(t *testing.T) { checkDial(t, c.says, ClientConfig{Servers: []string{c.addr}, TLS: c.cfg}) })
	}
	t.Run("two servers", func(t *testing.T) {
		checkDial(t, "for another host", ClientConfig{
			Servers: []string{secure, picky}, TLS: &tls.Config{RootCAs: ca.pool, ServerName: "db.example"},
		})
		checkDial(t, "", ClientConfig{Servers: []string{picky, secure, plain}, TLS: trust()}) // one of them is enough
	})
	t.Run("ZooKeeper without TLS", func(t *testing.T) {
		checkDial(t, "does not speak TLS", ClientConfig{Servers: []string{startZooKeeper(t).Addr}, TLS: trust()})
	})
}

// checkDial calls Dial and Open. Both must fail fast with says, or succeed if
// it is empty.
func checkDial(t *testing.T, says string, cfg ClientConfig) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	c, dialErr := Dial(ctx, cfg)
	if dialErr == nil {
		must(t, c.Close())
	}
	r, openErr := Open(ctx, cfg)
	if openErr == nil {
		must(t, r.Close())
	}
	for _, err := range []error{dialErr, openErr} {
		switch {
		case says == "":
			must(t, err)
		case !errors.Is(err, zk.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), cfg.Servers[0][:10]):
			t.Errorf("%v, want %q", err, says)
		}
	}
}

// Dial and Open retry a server that refuses or hangs up, even if another server
// has a permanent error.
func TestDialRetriesTemporaryFailures(t *testing.T) {
	for name, c := range map[string]struct{ tls, other bool }{
		"alone":                         {},
		"alone, TLS":                    {tls: true},
		"with a server without TLS":     {tls: true, other: true},
		"with a server that speaks TLS": {other: true},
	} {
		for what, fail := range map[string]func() (net.Conn, error){
			"refuses": func() (net.Conn, error) { return nil, errors.New("refused") },
			"hangs up": func() (net.Conn, error) {
				a, b := net.Pipe()
				b.Close()
				return a, nil
			},
		} {
			t.Run(name+" "+what, func(t *testing.T) {
				bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
					ca := newTestCA(t)
					s := &Server{Member: e.Member(0), TLS: ca.serverConfig(), Logger: slog.New(slog.DiscardHandler)}
					defer s.Close()
					cfg := ClientConfig{Servers: []string{e.listen(1, s.Serve), e.listen(2, s.ServeTLS)}}
					must(t, s.Ready(e.ctx))
					if c.tls {
						cfg.TLS = &tls.Config{RootCAs: ca.pool}
						slices.Reverse(cfg.Servers)
					}
					if !c.other {
						cfg.Servers = cfg.Servers[:1]
					}
					var tries atomic.Int32
					cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
						if addr == cfg.Servers[0] && tries.Add(1) <= guesses+1 {
							return fail()
						}
						return e.dialClient(ctx, addr)
					}
					checkDial(t, "", cfg)
				})
			})
		}
	}
}

// When Dial is canceled, its error includes one server's permanent error and
// the other's last failure.
func TestDialErrorIncludesPermanentFailure(t *testing.T) {
	ca := newTestCA(t)
	s := &Server{Member: member(t, zk.Config{}), TLS: ca.serverConfig()}
	addr := serveOn(t, s, s.ServeTLS)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	refused := errors.New("refused")
	tries := 0
	_, err := Dial(ctx, ClientConfig{Servers: []string{addr, "b:1"}, TLS: &tls.Config{},
		Dial: func(ctx context.Context, to string) (net.Conn, error) {
			if to != addr {
				tries++
				return nil, refused
			}
			if tries < 2 {
				return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
			}
			cancel() // both have failed, and are remembered
			<-ctx.Done()
			return nil, ctx.Err()
		}})
	want(t, err, zk.ErrUnavailable)
	want(t, err, refused)
	if err == nil || !strings.Contains(err.Error(), "a CA that is not trusted") {
		t.Error(err)
	}
}

// A member without a leader hangs up, and Dial retries. A port that also
// accepts plain connections is no TLS mismatch.
func TestDialRetriesServerWithoutLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		ca := newTestCA(t)
		s := &Server{Member: e.Member(0), OnePort: true, TLS: ca.serverConfig(), Logger: slog.New(slog.DiscardHandler)}
		defer s.Close()
		addr := e.listen(1, s.Serve)
		must(t, s.Ready(e.ctx))
		e.Isolate(0)
		eventually(t, "it serves nothing", func() bool { return s.state.now() == servingNothing })
		for name, cfg := range map[string]*tls.Config{"plain": nil, "TLS": {RootCAs: ca.pool}} {
			ctx, cancel := context.WithCancel(e.ctx)
			var tries atomic.Int32
			dial := func(ctx context.Context, addr string) (net.Conn, error) {
				if tries.Add(1) > 2*guesses {
					cancel()
				}
				return e.dialClient(ctx, addr)
			}
			_, err := Dial(ctx, ClientConfig{Servers: []string{addr}, TLS: cfg, Dial: dial})
			cancel()
			if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "hung up") {
				t.Errorf("%s: Dial gave up: %v, want context.Canceled with %q", name, err, "hung up")
			}
		}
	})
}
