// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/emptypb"
)

// shared is a server that Serve runs, with a member's connection on its Port.
type shared struct {
	server    *grpc.Server
	member    *transport.Transport
	near, far net.Conn
	cancel    context.CancelFunc
	served    chan error
}

// onSharedServer gives the server the method /slow/Call, which takes a minute.
func onSharedServer(t *testing.T, fn func(t *testing.T, f *fleet, s shared)) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		server, ln := f.listen("a")
		server.RegisterService(&grpc.ServiceDesc{ServiceName: "slow", Methods: []grpc.MethodDesc{{
			MethodName: "Call",
			Handler: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
				time.Sleep(time.Minute)
				return new(grpc_health_v1.HealthCheckResponse), nil
			},
		}}}, nil)
		secret, s := transport.NewSecret(), shared{server: server, served: make(chan error, 1)}
		var err error
		s.member, err = zkgrpc.NewPort(server, secret, plaintext).Listen("a", "a:80")
		must(t, err)
		defer s.member.Close()
		peer, err := zkgrpc.NewPort(grpc.NewServer(), secret, plaintext, grpc.WithContextDialer(f.dial)).Listen("b", "b:80")
		must(t, err)
		defer peer.Close()

		ctx, cancel := context.WithCancel(f.Ctx)
		defer cancel()
		s.cancel = cancel
		go func() { s.served <- zkgrpc.Serve(ctx, server, ln, f.Servers, "search", "a:80", struct{}{}) }()
		s.far, err = peer.Dial(f.Ctx, "a:80")
		must(t, err)
		s.near, err = s.member.Accept()
		must(t, err)
		time.Sleep(time.Second) // it registers
		fn(t, f, s)
	})
}

// takes returns how long fn has taken.
func takes(fn func()) time.Duration {
	began := time.Now()
	fn()
	return time.Since(began)
}

func TestConnectionLastsFromServesStopUntilTheMemberCloses(t *testing.T) {
	onSharedServer(t, func(t *testing.T, _ *fleet, s shared) {
		s.cancel()
		if took := takes(func() { must(t, <-s.served) }); took > 3*time.Second {
			t.Errorf("Serve has returned after %v, want about 2s", took)
		}
		time.Sleep(9 * time.Minute) // a long job
		go s.far.Write([]byte{1})
		_, err := io.ReadFull(s.near, make([]byte, 1))
		must(t, err)
		s.member.Close()
		if took := takes(s.server.GracefulStop); took > 5*time.Second {
			t.Errorf("the server has stopped %v after its member, want at once", took)
		}
	})
}

func TestServeWithAPortWaitsForCallsButNotForIdleCallers(t *testing.T) {
	onSharedServer(t, func(t *testing.T, f *fleet, s shared) {
		idle, err := grpc.NewClient("passthrough:///a:80", plaintext, grpc.WithContextDialer(f.dial))
		must(t, err)
		defer idle.Close()
		_, err = call(f.Ctx, idle)
		must(t, err)
		called := make(chan error, 1)
		go func() {
			called <- f.conn.Invoke(f.Ctx, "/slow/Call", new(emptypb.Empty), new(emptypb.Empty), grpc.WaitForReady(true))
		}()
		time.Sleep(time.Second)
		s.cancel()
		if took := takes(func() { must(t, <-s.served) }); took < 55*time.Second || took > 70*time.Second {
			t.Errorf("Serve has returned after %v, want about a minute", took)
		}
		must(t, <-called)
	})
}

func TestGracefulStopReturnsBeforeShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		before func(shared)
		want   time.Duration
	}{
		"while Serve runs":     {func(shared) {}, 2 * time.Second},
		"while Serve drains":   {func(s shared) { s.cancel(); synctest.Wait() }, 2 * time.Second},
		"after Serve's return": {func(s shared) { s.cancel(); <-s.served }, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			onSharedServer(t, func(t *testing.T, _ *fleet, s shared) {
				c.before(s)
				if took := takes(s.server.GracefulStop); took < c.want || took > c.want+2*time.Second {
					t.Errorf("it has returned after %v, want %v", took, c.want)
				}
			})
		})
	}
}
