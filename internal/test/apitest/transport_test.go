// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// bareTransport has the connections of testkit.BareConn, and closes as slowly.
type bareTransport struct {
	zk.Transport
	until context.Context
}

func (b bareTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return b.wrap(b.Transport.Dial(ctx, addr))
}

func (b bareTransport) Accept() (net.Conn, error) { return b.wrap(b.Transport.Accept()) }

func (b bareTransport) wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return testkit.BareConn{Conn: c, Until: b.until}, nil
}

func (b bareTransport) Close() error {
	<-b.until.Done()
	return b.Transport.Close()
}

// bareListener has no address.
type bareListener struct{ bareTransport }

func (bareListener) Addr() net.Addr { return nil }
func (l bareListener) Close() error { return l.Transport.Close() }

func TestSilentLeaderOverBareConnections(t *testing.T) {
	secret := transport.NewSecret()
	for _, way := range []string{"own", "Wrap", "Secret"} {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				c, err := zktest.Open(ctx, 3, zktest.Config{Configure: func(_ int, cfg *zk.Config) {
					bare := bareTransport{cfg.Transport, ctx}
					cfg.Transport = bare
					switch way {
					case "Wrap":
						cfg.Transport = transport.Wrap(bareListener{bare}, bare.Dial)
					case "Secret":
						cfg.Secret = secret
					}
				}})
				defer cancel()
				must(t, err)
				t.Cleanup(func() { c.Close() })
				l := rig.Leader(t, ctx, c)
				a, b := rig.Session(t, ctx, c.Member((l+1)%3)), rig.Session(t, ctx, c.Member((l+2)%3))
				heldA, heldB := a.Context(), b.Context()
				c.Isolate(l)
				must(t, a.Sync(ctx))
				time.Sleep(15 * time.Second)
				must(t, errors.Join(heldA.Err(), heldB.Err()))
				must(t, c.Member(l).Close())
			})
		})
	}
}

func TestSecretSecuresATransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, secret := memnet.New(1), transport.NewSecret()
		join := func(host string, cfg zk.Config) error {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			cfg.Transport = bareTransport{network.Host(host), t.Context()}
			return rig.Open(t, cfg).Ready(ctx)
		}
		must(t, join("a", zk.Config{Secret: secret}))
		must(t, join("b", zk.Config{Secret: secret, Join: []string{"a"}}))
		must(t, join("alone", zk.Config{Secret: secret, Standalone: true}))
		for host, cfg := range map[string]zk.Config{
			"wrong":      {Secret: transport.NewSecret(), Join: []string{"a"}},
			"none":       {Join: []string{"a"}},
			"standalone": {Join: []string{"alone"}},
		} {
			if join(host, cfg) == nil {
				t.Errorf("%s has joined, want it refused", host)
			}
		}
		_, err := secret.Wrap("", nil, nil)
		rig.Wants(t, err, transport.ErrConfig)
	})
}

func TestRetryWithAClosedTransportShows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, dir := memnet.New(1), t.TempDir()
		ours, own := transport.Wrap(bareListener{bareTransport{network.Host("a"), t.Context()}}, nil), network.Host("b")
		holder := rig.Open(t, zk.Config{Dir: dir})
		for _, tr := range []zk.Transport{ours, own} {
			_, err := zk.Open(t.Context(), zk.Config{Dir: dir, Transport: tr})
			rig.Wants(t, err, zk.ErrLocked)
		}
		must(t, holder.Close())
		for _, secret := range []zk.Secret{nil, transport.NewSecret()} {
			_, err := zk.Open(t.Context(), zk.Config{Dir: dir, Transport: ours, Secret: secret})
			rig.Wants(t, err, zk.ErrBadArguments)
			m := rig.Open(t, zk.Config{Dir: dir, Transport: own, Secret: secret})
			synctest.Wait()
			rig.Wants(t, m.Live(), zk.ErrUnavailable)
			must(t, m.Close())
			must(t, m.Live())
		}
	})
}

// oddTransport has connections that close slowly, a certificate, and its own error once it is closed.
type oddTransport struct {
	zk.Transport
	open, asked atomic.Int32
}

type slowlyClosed struct {
	net.Conn
	of *oddTransport
}

func (c slowlyClosed) Close() error {
	time.Sleep(20 * time.Millisecond)
	c.of.open.Add(-1)
	return c.Conn.Close()
}

func (o *oddTransport) Accept() (net.Conn, error) {
	c, err := o.Transport.Accept()
	if err != nil {
		return nil, errors.New("mux: server closed")
	}
	o.open.Add(1)
	return slowlyClosed{c, o}, nil
}

func (o *oddTransport) Certificates(context.Context) []*x509.Certificate {
	o.asked.Add(1)
	return nil
}

func TestMemberLooksAfterAUsersTransport(t *testing.T) {
	for _, secret := range []zk.Secret{nil, transport.NewSecret()} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			odd := &oddTransport{Transport: network.Host("b")}
			rig.Open(t, zk.Config{Transport: network.Host("a"), Secret: secret})
			m := rig.Open(t, zk.Config{Transport: odd, Secret: secret, Join: []string{"a"}})
			must(t, m.Ready(t.Context()))
			must(t, m.Close())
			if odd.open.Load() != 0 || odd.asked.Load() == 0 {
				t.Errorf("got %d open connections and %d calls of Certificates, want none and some", odd.open.Load(), odd.asked.Load())
			}

			odd = &oddTransport{Transport: network.Host("c")}
			must(t, rig.Open(t, zk.Config{Transport: odd, Secret: secret, Standalone: true}).Close())
			m = rig.Open(t, zk.Config{Transport: odd, Secret: secret})
			time.Sleep(time.Second)
			rig.Wants(t, m.Live(), zk.ErrUnavailable)
		})
	}
}

func TestDialThatIgnoresItsContextHoldsUpNoClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		stubborn := func(context.Context, string) (net.Conn, error) {
			time.Sleep(time.Minute)
			return near, nil
		}
		l := bareListener{bareTransport{memnet.New(1).Host("a"), t.Context()}}
		m := rig.Open(t, zk.Config{Transport: transport.Wrap(l, stubborn), Advertise: "a", Join: []string{"b"}})
		time.Sleep(time.Second)
		must(t, m.Close())
		time.Sleep(time.Minute)
		if far.SetDeadline(time.Time{}) == nil {
			t.Error("the late connection is open, want it closed")
		}
	})
}

func TestClientsLeaveASilentMemberOverBareConnections(t *testing.T) {
	for _, way := range []string{"OpenRemote", "wire", "TLS"} {
		t.Run(way, func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				network, servers := memnet.New(1), []string{"a", "b"}
				server, dial := &wire.Server{Member: c.Member(0)}, bareTransport{network.Host("client"), ctx}.Dial
				defer server.Close()
				var secure *tls.Config
				var err error
				if way == "TLS" {
					secure, err = transport.NewSecret().Config("a")
					must(t, err)
					secure.InsecureSkipVerify = true
				}
				for _, name := range servers {
					l := bareListener{bareTransport{network.Host(name), ctx}}
					defer l.Close()
					switch way {
					case "wire":
						go server.Serve(l)
					case "TLS":
						go server.Serve(tls.NewListener(l, secure))
					default:
						go func() {
							for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
								go c.Member(0).ServeSession(ctx, nc, zk.SessionConfig{})
							}
						}()
					}
				}
				var r *zk.Remote
				if way == "OpenRemote" {
					r, err = zk.OpenRemote(ctx, zk.RemoteConfig{Dial: dial, Servers: func(context.Context) ([]string, error) { return servers, nil }})
				} else {
					r, err = wire.Open(ctx, wire.ClientConfig{Dial: dial, Servers: servers, TLS: secure})
				}
				must(t, err)
				defer r.Close()
				s, err := r.Session(ctx)
				must(t, err)
				held := s.Context()
				network.Isolate(r.Status().Server)
				time.Sleep(15 * time.Second)
				must(t, errors.Join(held.Err(), s.Sync(ctx), r.Close()))
				server.Close()
				must(t, ctx.Err())
			})
		})
	}
}
