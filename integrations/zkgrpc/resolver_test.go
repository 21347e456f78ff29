// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/recipes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func unavailable(t *testing.T, err error, says string) {
	t.Helper()
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), says) {
		t.Errorf("the error is %v, want Unavailable with %q", err, says)
	}
}

func TestCallsAreBalanced(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		_, err := call(f.Ctx, f.conn)
		unavailable(t, err, "service search: recipes: no instance")
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprint("s", i))
			f.start(names[i])
		}
		f.Spread(names...)
	})
}

// A service config that only has a retry policy brings back gRPC's default balancer.
func TestCallersWithoutRoundRobinSpreadAndKeepTheirServer(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a")
		f.start("b")
		servers, used := map[*grpc.ClientConn]string{}, map[string]int{}
		for range 30 {
			conn, err := zkgrpc.NewClient(f.Callers, "search", plaintext, grpc.WithContextDialer(f.dial), grpc.WithDefaultServiceConfig("{}"))
			must(t, err)
			defer conn.Close()
			servers[conn], err = call(f.Ctx, conn)
			must(t, err)
			used[servers[conn]]++
		}
		if len(used) != 2 {
			t.Errorf("the connections went to %v, want both servers", used)
		}
		f.start("c")
		for conn, want := range servers {
			if got, err := call(f.Ctx, conn); got != want {
				t.Errorf("after a change the call went to %q, %v; want %s", got, err, want)
			}
		}
	})
}

func TestRollingRestartFailsNoCall(t *testing.T) {
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		f.ClientNetwork().Latency(10*time.Millisecond, 20*time.Millisecond)
		stops := []func() error{f.start("a"), f.start("b"), f.start("c")}
		stopLoad := f.load()
		for _, names := range [][]string{{"a", "b", "c"}, {"d", "e", "f"}} { // at the same addresses, and at new ones
			for i, name := range names {
				must(t, stops[i]())
				stops[i] = f.start(name)
			}
		}
		stopLoad()
		f.Spread("d", "e", "f")
	})
}

func TestLastAddressesStayWithoutAQuorum(t *testing.T) {
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		f.start("a")
		stopB := f.start("b")
		f.Spread("a", "b")
		must(t, f.Crash(1))
		must(t, f.Crash(2))
		time.Sleep(31 * time.Minute) // gRPC's idle timeout
		f.Spread("a", "b")

		if err := stopB(); !zk.MaybeApplied(err) {
			t.Errorf("a stop without a quorum returned %v, want an error that is maybe applied", err)
		}
		f.Spread("a")
		f.start("b") // it serves before it is registered
		time.Sleep(10 * time.Second)
		f.Spread("a", "b")

		must(t, f.Restart(f.Ctx, 1))
		f.start("c")
		time.Sleep(30 * time.Second)
		f.Spread("a", "b", "c")
	})
}

func TestSessionsExpire(t *testing.T) { adaptertest.CheckExpiry(t, adapt) }

func TestClosedServiceDoesNotLookEmpty(t *testing.T) { adaptertest.CheckRefusal(t, adapt) }

func TestFleetWithAServerThatFlaps(t *testing.T) { adaptertest.CheckFleet(t, adapt) }

// The registration of a crashed server stays until its session expires.
func TestRestartedServerIsDialedAtOnce(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a")
		_, err := f.Servers.Offer(f.Ctx, "search", "b:80", struct{}{})
		must(t, err)
		f.Spread("a")
		time.Sleep(time.Minute) // gRPC's backoff grows
		f.start("b")
		f.Spread("a", "b")
	})
}

func TestOnlyEnabledInstancesAreCalled(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		s, err := f.Servers.Session.Session(f.Ctx)
		must(t, err)
		_, err = s.Create(f.Ctx, "/services/search/stray", []byte("no instance"), zk.Parents)
		must(t, err)
		server, ln := f.listen("a")
		go server.Serve(ln)
		here, err := f.Servers.Offer(f.Ctx, "search", "a:80", struct{}{})
		must(t, err)
		f.Spread("a")
		must(t, here.Update(f.Ctx, recipes.Instance[struct{}]{Address: "a", Port: 80}))
		time.Sleep(time.Second)
		_, err = call(f.Ctx, f.conn)
		unavailable(t, err, "")
		f.start("b")
		f.Spread("b")
	})
}

func TestTLSUsesTheTLSPort(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		_, err := f.Servers.Register(f.Ctx, recipes.Instance[struct{}]{Name: "search", Address: "::1", Port: 80, TLS: 443, Enabled: true})
		must(t, err)
		refuse := grpc.WithContextDialer(func(_ context.Context, addr string) (net.Conn, error) {
			return nil, fmt.Errorf("%s: %w", addr, syscall.ECONNREFUSED)
		})
		secure := credentials.NewTLS(&tls.Config{})
		for creds, want := range map[grpc.DialOption]string{
			plaintext: "[::1]:80",
			grpc.WithCredentialsBundle(insecure.NewBundle()):                 "[::1]:80",
			grpc.WithTransportCredentials(secure):                            "[::1]:443",
			grpc.WithCredentialsBundle(bundle{insecure.NewBundle(), secure}): "[::1]:443",
		} {
			conn, err := zkgrpc.NewClient(f.Callers, "search", creds, refuse)
			must(t, err)
			_, err = call(f.Ctx, conn)
			unavailable(t, err, want)
			conn.Close()
		}
	})
}

// bundle replaces the transport credentials of another.
type bundle struct {
	credentials.Bundle
	transport credentials.TransportCredentials
}

func (b bundle) TransportCredentials() credentials.TransportCredentials { return b.transport }

func TestBadTargetsAreRefused(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		for _, service := range []string{"", "a/b", "..", "a\x00"} {
			if _, err := zkgrpc.NewClient(f.Callers, service, plaintext); !errors.Is(err, zk.ErrBadArguments) {
				t.Errorf("%q: got %v, want ErrBadArguments", service, err)
			}
		}
		for _, row := range []struct{ base, target, says string }{
			{"/services", "zk://search", "write zk:///SERVICE"},
			{"/services", "zk:///a/b", "not the name of a service"},
			{"services", "zk:///search", "bad arguments"},
		} {
			r := recipes.NewRegistry[struct{}](f.Callers.Session, row.base)
			conn, err := grpc.NewClient(row.target, plaintext, grpc.WithResolvers(zkgrpc.Resolver(r)))
			must(t, err)
			_, err = call(f.Ctx, conn)
			unavailable(t, err, row.says)
			conn.Close()
		}
	})
}

func TestErrorAfterTheLastServerNamesTheService(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		ofLibrary, err := grpc.NewClient("zk:///search", zkgrpc.DialOptions(f.Callers, plaintext, grpc.WithContextDialer(f.dial))...)
		must(t, err)
		defer ofLibrary.Close()
		conns := []*grpc.ClientConn{f.conn, ofLibrary}
		dial := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			if _, _, err := net.SplitHostPort(addr); err != nil { // as net.Dial begins
				return nil, err
			}
			return f.dial(ctx, addr)
		})
		for _, balancer := range []string{"pick_first", "round_robin"} {
			bare, err := grpc.NewClient("zk:///search", plaintext, dial, grpc.WithResolvers(zkgrpc.Resolver(f.Callers)),
				grpc.WithDefaultServiceConfig(fmt.Sprintf(`{"loadBalancingConfig": [{%q: {}}]}`, balancer)))
			must(t, err)
			defer bare.Close()
			conns = append(conns, bare)
		}
		for _, conn := range append(conns, conns...) { // each also finds the next server
			stop := f.start("a")
			time.Sleep(time.Second)
			_, err := call(f.Ctx, conn)
			must(t, err)
			must(t, stop())
			_, err = call(f.Ctx, conn)
			unavailable(t, err, "service search: recipes: no instance")
			_, err = grpc_health_v1.NewHealthClient(conn).Watch(f.Ctx, nil)
			unavailable(t, err, "service search: recipes: no instance")
		}
	})
}

// A process reads its proxy settings only once, so the test runs in a new one.
func TestErrorAfterTheLastServerPassesNoProxy(t *testing.T) {
	const child = "ZKGRPC_TEST_PROXY"
	if os.Getenv(child) == "" {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			t.Errorf("the proxy got %s %q, want nothing", r.Method, r.Host)
			w.WriteHeader(http.StatusBadRequest)
		}))
		defer proxy.Close()
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=2m")
		cmd.Env = []string{child + "=1", "HTTPS_PROXY=" + proxy.URL}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{})
	must(t, err)
	defer m.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0") // No proxy is used for this address.
	must(t, err)
	server := grpc.NewServer()
	go server.Serve(ln)
	defer server.Stop()
	r := recipes.NewRegistry[struct{}](m, "/services")
	here, err := r.Offer(ctx, "search", ln.Addr().String(), struct{}{})
	must(t, err)
	conn, err := grpc.NewClient("zk:///search", plaintext, grpc.WithResolvers(zkgrpc.Resolver(r)))
	must(t, err)
	defer conn.Close()
	await := func(want connectivity.State) {
		for state := conn.GetState(); state != want; state = conn.GetState() {
			conn.Connect()
			conn.WaitForStateChange(ctx, state)
		}
	}
	await(connectivity.Ready)
	must(t, here.Close())
	await(connectivity.TransientFailure)
	_, err = call(ctx, conn)
	unavailable(t, err, "service search: recipes: no instance")
}

func TestCallThatWaitsForReadyReachesTheNextServer(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		stop := f.start("a")
		f.Spread("a")
		must(t, stop())
		done := make(chan error)
		go func() {
			_, err := grpc_health_v1.NewHealthClient(f.conn).Check(f.Ctx, nil, grpc.WaitForReady(true))
			done <- err
		}()
		time.Sleep(time.Minute)
		f.start("b")
		must(t, <-done)
	})
}

func TestTLSExpectsTheNameOfTheService(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		_, err := f.Servers.Offer(f.Ctx, "search", "a:443", struct{}{})
		must(t, err)
		creds := nameSpy{credentials.NewTLS(&tls.Config{})}
		conn, err := zkgrpc.NewClient(f.Callers, "search", grpc.WithTransportCredentials(creds),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
				conn, _ := net.Pipe()
				return conn, nil
			}))
		must(t, err)
		defer conn.Close()
		_, err = call(f.Ctx, conn)
		unavailable(t, err, "expecting [search]")
	})
}

// nameSpy fails each handshake with the name that the certificate must have.
type nameSpy struct {
	credentials.TransportCredentials
}

func (nameSpy) ClientHandshake(_ context.Context, name string, _ net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, fmt.Errorf("expecting [%s]", name)
}

func TestIdleConnectionKeepsItsAddresses(t *testing.T) {
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		steady, err := f.Member(0).NewSession(f.Ctx, zk.SessionConfig{}) // only the caller's session expires
		must(t, err)
		f.Servers = adaptertest.Registry(steady)
		conn, err := grpc.NewClient("zk:///search", plaintext, grpc.WithContextDialer(f.dial),
			grpc.WithResolvers(zkgrpc.Resolver(f.Callers)), grpc.WithIdleTimeout(5*time.Second))
		must(t, err)
		defer conn.Close()
		reaches := func(want string) {
			t.Helper()
			if got, err := call(f.Ctx, conn); got != want {
				t.Errorf("got %q, %v; want %s", got, err, want)
			}
			time.Sleep(15 * time.Second)
		}
		stop := f.start("a")
		reaches("a")
		must(t, stop())
		f.start("b")
		reaches("b") // with a quorum, the old address is not tried
		f.ExpireSessions(f.Callers.Session)
		must(t, f.Crash(1))
		must(t, f.Crash(2))
		time.Sleep(15 * time.Second)
		reaches("b")
		reaches("b")
	})
}

func TestRolloutWaitsForACallerThatHearsOfItLate(t *testing.T) {
	adaptertest.Run(t, 1, func(e *adaptertest.Ensemble) {
		f := newFleet(adaptertest.NewService(e))
		f.Servers = adaptertest.Registry(e.Member(0))
		stop := f.start("old")
		f.Spread("old")
		e.ClientNetwork().Latency(300*time.Millisecond, 300*time.Millisecond)
		stopLoad := f.load()
		f.start("new")
		must(e.T, stop())
		time.Sleep(time.Second)
		stopLoad()
		f.Spread("new")
	})
}
