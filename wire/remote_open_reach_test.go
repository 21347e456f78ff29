// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/zktest"
)

// warnings collects a client's log.
type warnings struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warnings) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *warnings) has(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.text.String(), text)
}

func (w *warnings) logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func (e *ensemble) openRemote(cfg ClientConfig) (*zk.Remote, *zk.Session) {
	e.t.Helper()
	cfg.Dial = e.dialClient
	r, err := Open(e.ctx, cfg)
	must(e.t, err)
	s, err := r.Session(e.ctx)
	must(e.t, err)
	return r, s
}

// A client that was given one address outlives that member, also if the others
// have announced theirs only later (RS-15).
func TestClientLearnsTheMembers(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		must(t, e.Member(0).SetClientAddr(e.ctx, e.listen(2180, e.servers[0].Serve)))
		r, s := e.openRemote(ClientConfig{Servers: []string{"127.0.0.1:2180"}})
		defer r.Close()
		only, _ := e.openRemote(ClientConfig{Servers: []string{"127.0.0.1:2180"}, ServersOnly: true})
		defer only.Close()
		for i := 1; i < 3; i++ {
			must(t, e.Member(i).SetClientAddr(e.ctx, e.listen(2180+i, e.servers[i].Serve)))
		}
		time.Sleep(s.Timeout() / 2)
		all := []string{"127.0.0.1:2180", "127.0.0.1:2181", "127.0.0.1:2182"}
		if st := r.Status(); st.Server != all[0] || !slices.Equal(st.Known, all) || st.LastError != nil {
			t.Errorf("got %+v, want the server %v, all of %v known, and no error", st, all[0], all)
		}
		lease := s.Context()
		for _, gone := range []string{all[0], ""} {
			if gone == "" {
				gone = r.Status().Server
			}
			must(t, e.servers[slices.Index(all, gone)].Close())
			time.Sleep(s.Timeout())
			if st := r.Status(); lease.Err() != nil || st.Server == "" || st.Server == gone || st.LastError == nil {
				t.Fatalf("%+v, and the lease: %v; want another server than %s, a LastError, and a live lease", st, lease.Err(), gone)
			}
		}
		_, err := r.NewSession(e.ctx, zk.SessionConfig{})
		must(t, err)
		if st := only.Status(); st.Server != "" || !slices.Equal(st.Known, all[:1]) {
			t.Errorf("with ServersOnly: %+v; want no server, and only %v known", st, all[:1])
		}
	})
}

// A refusal shows in the log, in Status and in the calls that wait. The client
// gets in again with new credentials, and keeps them if their source fails (RS-16).
func TestClientSaysRefusalAndTakesNewCredentials(t *testing.T) {
	users := func(password string) SASL { return SASL{Users: map[string]string{"app": password}, Required: true} }
	bubble(t, 1, zktest.Config{}, func(s *Server) { s.SASL = users("first") }, func(t *testing.T, e *ensemble) {
		next := &Server{Member: e.Member(0), SASL: users("second"), Logger: slog.New(slog.DiscardHandler)}
		defer next.Close()
		var password, addr atomic.Value
		password.Store("first")
		addr.Store(portName(0))
		var log warnings
		r, s := e.openRemote(ClientConfig{
			Logger:   log.logger(),
			Discover: discover.Func(func(context.Context) ([]string, error) { return []string{addr.Load().(string)}, nil }),
			GetAuth: func(ctx context.Context) ([]zk.Auth, error) {
				if password.Load() == "" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				cred := []byte("app:" + password.Load().(string))
				return []zk.Auth{{Scheme: "sasl", Cred: cred}, {Scheme: "digest", Cred: cred}}, nil
			},
		})
		defer r.Close()
		lease := s.Context()
		addr.Store(e.listen(2181, next.Serve))
		e.net.Crash("client")
		brief, cancel := context.WithTimeout(e.ctx, time.Second)
		defer cancel()
		_, _, err := s.Get(brief, "/")
		st := r.Status()
		if !errors.Is(err, zk.ErrAuthFailed) || !errors.Is(err, context.DeadlineExceeded) || !log.has("wrong password") ||
			st.Server != "" || !errors.Is(st.LastError, zk.ErrAuthFailed) {
			t.Errorf("got %v; %+v, want ErrAuthFailed at the deadline, also in the status and the log", err, st)
		}
		for _, now := range []string{"second", ""} {
			password.Store(now)
			e.net.Crash("client")
			if got, want := identitiesOf(t, s), []string{"digest:" + zk.DigestID("app:second"), "sasl:app"}; !slices.Equal(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
		}
		if ids := s.Listener().Identities(); !slices.Contains(ids, zk.Identity{Scheme: "digest", ID: zk.DigestID("app:second")}) {
			t.Errorf("the client believes that it is %v, want the digest of app:second among them", ids)
		}
		if lease.Err() != nil || !log.has("cannot get new credentials") {
			t.Errorf("the lease: %v; want it live, and \"cannot get new credentials\" in the log", lease.Err())
		}
	})
}

// A client beyond a limit is told which, also over TLS, and gets in when there is
// room (WP-70).
func TestClientOverALimitIsTold(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(s *Server) {
		s.Limits.Connections, s.OnePort = 1, true
		s.TLS = newTestCA(t).serverConfig()
	}, func(t *testing.T, e *ensemble) {
		first, _ := e.openRemote(ClientConfig{Servers: []string{portName(0)}})
		var log warnings
		cfg := ClientConfig{Servers: []string{portName(0)}, Dial: e.dialClient, Logger: log.logger()}
		for _, cfg.TLS = range []*tls.Config{nil, {InsecureSkipVerify: true}} {
			brief, cancel := context.WithTimeout(e.ctx, 100*time.Millisecond)
			_, err := Open(brief, cfg)
			cancel()
			if !errors.Is(err, zk.ErrThrottled) || !strings.Contains(err.Error(), "Limits.Connections is 1") {
				t.Errorf("got %v, want ErrThrottled that names Limits.Connections", err)
			}
		}
		if !log.has("Limits.Connections is 1") {
			t.Error("the log has no warning, want \"Limits.Connections is 1\"")
		}

		// Connections that say nothing take no more than the room for refusals.
		silent := make([]*rawClient, maxRefusals+1)
		for i := range silent {
			silent[i] = e.dial(0)
		}
		began := time.Now()
		silent[maxRefusals].wantClosed()
		if time.Since(began) > 0 {
			t.Error("the last one had to wait")
		}
		silent[0].wantClosed()
		if time.Since(began) != refusalTime {
			t.Errorf("the first one was closed after %v, want %v", time.Since(began), refusalTime)
		}

		time.AfterFunc(time.Minute, func() { first.Close() })
		second, _ := e.openRemote(cfg)
		must(t, second.Close())
	})
}

func certificateFor(host string) *x509.Certificate {
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	if ip := net.ParseIP(host); ip != nil {
		cert.IPAddresses = []net.IP{ip}
	} else {
		cert.DNSNames = []string{host}
	}
	return cert
}

// Each name keeps its addresses while its lookup fails, and a certificate may be
// for that name (RS-15).
func TestAddressBookKeepsAddressesAndNames(t *testing.T) {
	b, err := newAddressBook(&ClientConfig{Discover: discover.Names("a.test:1 b.test:1")})
	must(t, err)
	for _, round := range []struct{ a, b, want string }{
		{"127.0.0.2:1", "b.test:1", "127.0.0.2:1 b.test:1"},
		{"a.test:1", "127.0.0.3:1", "127.0.0.2:1 127.0.0.3:1"},
		{"127.0.0.4:1", "b.test:1", "127.0.0.4:1 127.0.0.3:1"},
	} {
		for i, addr := range []string{round.a, round.b} {
			b.sources[i].lookUp = func(context.Context) ([]string, error) { return []string{addr}, nil }
		}
		if got, err := b.servers(t.Context()); strings.Join(got, " ") != round.want {
			t.Errorf("%q, %v; want %s", got, err, round.want)
		}
	}
	for _, c := range []struct {
		addr, certificate string
		good              bool
	}{
		{"127.0.0.4:1", "a.test", true}, {"127.0.0.4:1", "b.test", false}, {"127.0.0.4:1", "127.0.0.4", true},
		{"127.0.0.3:1", "b.test", true}, {"127.0.0.9:1", "b.test", true}, {"127.0.0.9:1", "c.test", false},
	} {
		cert := certificateFor(c.certificate)
		_, err := b.connectTLS(c.addr, func(name string) (net.Conn, error) { return nil, cert.VerifyHostname(name) })
		if (err == nil) != c.good {
			t.Errorf("%+v: got %v, want success: %v", c, err, c.good)
		}
	}
}

// Discover and TLS work together with a certificate for the name, and with one
// for the address.
func TestDiscoverWithTLS(t *testing.T) {
	m := member(t, zk.Config{})
	for _, host := range []string{"localhost", "127.0.0.1"} {
		server, roots := &Server{Member: m}, x509.NewCertPool()
		public, key, err := ed25519.GenerateKey(nil)
		must(t, err)
		der, err := x509.CreateCertificate(nil, certificateFor(host), certificateFor(host), public, key)
		must(t, err)
		cert, err := x509.ParseCertificate(der)
		must(t, err)
		roots.AddCert(cert)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
		_, port, _ := net.SplitHostPort(serveOn(t, server, server.ServeTLS))
		_, err = openRemote(t, t.Context(), ClientConfig{
			Discover: discover.Names("localhost:" + port), TLS: &tls.Config{RootCAs: roots},
		})
		must(t, err)
	}
}
