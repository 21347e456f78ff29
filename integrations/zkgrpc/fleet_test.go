// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
)

var must = testkit.Must

// fleet is the service "search" and its caller, in simulated time.
type fleet struct {
	t                *testing.T
	ctx              context.Context
	c                *zktest.Cluster
	servers, callers *recipes.Registry[struct{}]
	conn             *grpc.ClientConn
	listeners        sync.Map // *bufconn.Listener by address
}

// onMemberAndClient runs fn with registries of member 0, and of clients.
func onMemberAndClient(t *testing.T, members int, fn func(t *testing.T, f *fleet)) {
	for _, kind := range []string{"member", "client"} {
		t.Run(kind, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
			zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				registry := func(name string) *recipes.Registry[struct{}] {
					if kind == "member" {
						return recipes.NewRegistry[struct{}](c.Member(0), "/services")
					}
					client, err := c.Client(ctx, name)
					must(t, err)
					return recipes.NewRegistry[struct{}](client, "/services")
				}
				f := &fleet{t: t, ctx: ctx, c: c, servers: registry("servers"), callers: registry("callers")}
				var err error
				f.conn, err = zkgrpc.NewClient(f.callers, "search", plaintext, grpc.WithContextDialer(f.dial))
				must(t, err)
				defer f.conn.Close()
				fn(t, f)
			})
		})
	}
}

var plaintext = grpc.WithTransportCredentials(insecure.NewCredentials())

func (f *fleet) dial(ctx context.Context, addr string) (net.Conn, error) {
	if ln, ok := f.listeners.Load(addr); ok {
		return ln.(*bufconn.Listener).DialContext(ctx)
	}
	return nil, syscall.ECONNREFUSED
}

// named answers with its name, and takes a while so that calls are under way.
type named struct {
	grpc_health_v1.UnimplementedHealthServer
	name string
}

func (n named) Check(ctx context.Context, _ *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	time.Sleep(50 * time.Millisecond)
	return &grpc_health_v1.HealthCheckResponse{}, grpc.SetHeader(ctx, metadata.Pairs("name", n.name))
}

// listen returns a server for name:80 that does not run yet.
func (f *fleet) listen(name string) (*grpc.Server, net.Listener) {
	server, ln := grpc.NewServer(), bufconn.Listen(1<<12)
	grpc_health_v1.RegisterHealthServer(server, named{name: name})
	f.listeners.Store(name+":80", ln)
	f.t.Cleanup(server.Stop)
	return server, ln
}

// start serves name:80 until stop, which returns the error of Serve.
func (f *fleet) start(name string) (stop func() error) {
	ctx, cancel := context.WithCancel(f.ctx)
	server, ln := f.listen(name)
	r, done := f.servers, make(chan error, 1)
	go func() { done <- zkgrpc.Serve(ctx, server, ln, r, "search", name+":80", struct{}{}) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	f.t.Cleanup(func() { stop() })
	time.Sleep(500 * time.Millisecond) // the caller hears of it, and less than gRPC's backoff
	return stop
}

// call returns the name of the server that has answered.
func call(ctx context.Context, conn *grpc.ClientConn) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var header metadata.MD
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, nil, grpc.Header(&header)); err != nil {
		return "", err
	}
	return header.Get("name")[0], nil
}

// spread checks that calls go to the named servers, and equally often.
func (f *fleet) spread(names ...string) {
	f.t.Helper()
	_, err := call(f.ctx, f.conn) // the first call connects
	must(f.t, err)
	got := map[string]int{}
	for range 4 * len(names) {
		name, err := call(f.ctx, f.conn)
		must(f.t, err)
		got[name]++
	}
	for _, name := range names {
		if got[name] != 4 {
			f.t.Fatalf("the calls went to %v, want 4 each for %v", got, names)
		}
	}
}

// load makes calls until stop is called. None may fail.
func (f *fleet) load() (stop func()) {
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for !stopped.Load() {
				if _, err := call(f.ctx, f.conn); err != nil {
					f.t.Error(err)
					return
				}
			}
		})
	}
	return func() {
		stopped.Store(true)
		callers.Wait()
	}
}

// listed returns how many instances are registered.
func (f *fleet) listed() int {
	all, err := f.servers.Instances(f.ctx, "search")
	must(f.t, err)
	return len(all)
}
