// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
)

var must = testkit.Must

// fleet is the service "search" and its caller, in simulated time.
type fleet struct {
	adaptertest.Service
	conn      *grpc.ClientConn
	listeners sync.Map // *bufconn.Listener by address
}

func newFleet(s adaptertest.Service) *fleet {
	f := &fleet{Service: s}
	var err error
	f.conn, err = zkgrpc.NewClient(f.Callers, "search", plaintext, grpc.WithContextDialer(f.dial))
	must(f.T, err)
	f.T.Cleanup(func() { f.conn.Close() })
	f.Start, f.Load = func(name string) { f.start(name) }, f.load
	f.Call = func() (string, error) { return call(f.Ctx, f.conn) }
	return f
}

func adapt(s adaptertest.Service) *adaptertest.Service { return &newFleet(s).Service }

// onMemberAndClient runs fn with registries of member 0, and of clients.
func onMemberAndClient(t *testing.T, members int, fn func(t *testing.T, f *fleet)) {
	adaptertest.Run(t, members, func(e *adaptertest.Ensemble) { fn(e.T, newFleet(adaptertest.NewService(e))) })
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
	f.T.Cleanup(server.Stop)
	return server, ln
}

// start serves name:80 until stop, which returns the error of Serve.
func (f *fleet) start(name string) (stop func() error) {
	ctx, cancel := context.WithCancel(f.Ctx)
	server, ln := f.listen(name)
	r, done := f.Servers, make(chan error, 1)
	go func() { done <- zkgrpc.Serve(ctx, server, ln, r, "search", name+":80", struct{}{}) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	f.T.Cleanup(func() { stop() })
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

// load makes calls until stop is called. None may fail.
func (f *fleet) load() (stop func()) {
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for !stopped.Load() {
				if _, err := call(f.Ctx, f.conn); err != nil {
					f.T.Error(err)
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
	all, err := f.Servers.Instances(f.Ctx, "search")
	must(f.T, err)
	return len(all)
}
