// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func servePort(t testing.TB, secret transport.Secret) (_ *zkgrpc.Port, _ *grpc.Server, addr string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := grpc.NewServer()
	port := zkgrpc.NewPort(server, secret, plaintext)
	go server.Serve(ln)
	t.Cleanup(server.Stop)
	return port, server, ln.Addr().String()
}

func listenOnPort(t *testing.T, secret transport.Secret) (*transport.Transport, *grpc.Server) {
	port, server, addr := servePort(t, secret)
	tr, err := port.Listen("a", addr)
	must(t, err)
	t.Cleanup(func() { tr.Close() })
	return tr, server
}

func TestPortMeetsTheDemandsOnATransport(t *testing.T) {
	secret := transport.NewSecret()
	a, _ := listenOnPort(t, secret)
	b, _ := listenOnPort(t, transport.NewSecret()+" "+secret)
	must(t, zktest.TestTransport(a, b))
}

func TestDialOfAPortSaysWhyItFails(t *testing.T) {
	t.Parallel()
	secret := transport.NewSecret()
	a, _ := listenOnPort(t, secret)
	other, _ := listenOnPort(t, transport.NewSecret())
	if _, err := a.Dial(t.Context(), other.Addr()); status.Code(err) != codes.PermissionDenied {
		t.Errorf("with a wrong secret: %v, want PermissionDenied", err)
	}
	stopped, server := listenOnPort(t, secret)
	_, err := a.Dial(t.Context(), stopped.Addr())
	must(t, err)
	server.GracefulStop() // it ends that connection
	_, _, noMember := servePort(t, secret)
	for _, addr := range []string{stopped.Addr(), noMember} {
		if _, err := a.Dial(t.Context(), addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want ECONNREFUSED", err)
		}
	}
}

func TestConnectionOutlastsTheStartOfAGracefulStop(t *testing.T) {
	t.Parallel()
	secret := transport.NewSecret()
	a, _ := listenOnPort(t, secret)
	b, server := listenOnPort(t, secret)
	conn, err := a.Dial(t.Context(), b.Addr())
	must(t, err)
	began := time.Now()
	go server.GracefulStop()
	if _, err := conn.Read(make([]byte, 1)); err == nil || time.Since(began) < 2*time.Second {
		t.Errorf("got %v after %v, want an end after 2s", err, time.Since(began))
	}
}

func TestPortRefusesMistakes(t *testing.T) {
	secret := transport.NewSecret()
	used, _, addr := servePort(t, secret)
	for range 2 { // one member after the other is fine
		tr, err := used.Listen("a", addr)
		must(t, err)
		for name, cfg := range map[string]zk.Config{
			"no secret":       {Addr: addr, Secret: zkgrpc.NewPort(grpc.NewServer(), "", plaintext)},
			"no credentials":  {Addr: addr, Secret: zkgrpc.NewPort(grpc.NewServer(), secret)},
			"any port":        {Addr: ":0", Secret: zkgrpc.NewPort(grpc.NewServer(), secret, plaintext)},
			"a second member": {Addr: addr, Secret: used},
		} {
			if _, err := zk.Open(t.Context(), cfg); !errors.Is(err, transport.ErrConfig) {
				t.Errorf("%s: got %v, want ErrConfig", name, err)
			}
		}
		must(t, tr.Close())
	}
}

// BenchmarkWrites sets 100 bytes on the leader of three members, with a secret and with fsync.
func BenchmarkWrites(b *testing.B) {
	for _, over := range []string{"TCP", "gRPC"} {
		b.Run(over, func(b *testing.B) {
			s, data := leaderSession(b, over), make([]byte, 100)
			_, err := s.Create(b.Context(), "/a", nil, zk.Persistent)
			must(b, err)
			for _, writers := range []int{1, 64} {
				b.Run(fmt.Sprint("writers=", writers), func(b *testing.B) {
					var begun atomic.Int64
					var all sync.WaitGroup
					for range writers {
						all.Go(func() {
							for begun.Add(1) <= int64(b.N) {
								if _, err := s.Set(b.Context(), "/a", data, zk.AnyVersion); err != nil {
									b.Error(err)
									return
								}
							}
						})
					}
					all.Wait()
					b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "writes/s")
				})
			}
		})
	}
}

func leaderSession(b *testing.B, over string) (s *zk.Session) {
	secret := transport.NewSecret()
	var seeds []string
	for range 3 {
		cfg := zk.Config{Dir: b.TempDir(), Addr: ":0", Secret: secret, Join: seeds, Logger: slog.New(slog.DiscardHandler)}
		if over == "gRPC" {
			cfg.Secret, _, cfg.Addr = servePort(b, secret)
		}
		m, err := zk.Open(b.Context(), cfg)
		must(b, err)
		b.Cleanup(func() { m.Close() })
		must(b, m.Ready(b.Context()))
		if s == nil {
			seeds = []string{m.Addr()}
			s, err = m.Session(b.Context())
			must(b, err)
		}
	}
	return s
}
