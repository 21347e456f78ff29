// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgrpc"
	"google.golang.org/grpc"
)

func TestServerIsRegisteredUntilItStops(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		for _, how := range []string{"context", "Stop", "GracefulStop", "listener"} {
			ctx, cancel := context.WithCancel(f.Ctx)
			defer cancel()
			server, ln := f.listen("a")
			stop := map[string]func(){
				"context": cancel, "Stop": server.Stop, "GracefulStop": server.GracefulStop, "listener": func() { ln.Close() },
			}[how]
			time.AfterFunc(time.Second, func() {
				if f.listed() != 1 {
					t.Errorf("%s: the server is not registered", how)
				}
				stop()
			})
			err := zkgrpc.Serve(ctx, server, ln, f.Servers, "search", "a:80", struct{}{})
			if (err != nil) != (how == "listener") || f.listed() != 0 {
				t.Errorf("%s: %v, and %d instances are left; want none, and an error only if the listener failed", how, err, f.listed())
			}
		}
	})
}

func TestServeThatCannotStartLeavesNothing(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		done, cancel := context.WithCancel(f.Ctx)
		cancel()
		check := func(ctx context.Context, server *grpc.Server, ln net.Listener, service, addr string, want error) {
			t.Helper()
			err := zkgrpc.Serve(ctx, server, ln, f.Servers, service, addr, struct{}{})
			time.Sleep(time.Second)
			if _, closed := ln.Accept(); !errors.Is(err, want) || closed == nil || f.listed() != 0 {
				t.Errorf("%s at %s: %v, and %d instances are left; want %v, a closed listener and no instance", service, addr, err, f.listed(), want)
			}
		}
		for _, bad := range [][2]string{{"search", "[::]:80"}, {"search", "0.0.0.0:80"}, {"search", ":80"}, {"a/b", "a:80"}} {
			server, ln := f.listen("a")
			check(f.Ctx, server, ln, bad[0], bad[1], zk.ErrBadArguments)
		}
		server, ln := f.listen("a")
		check(done, server, ln, "search", "a:80", nil)
		_, ln = f.listen("a")
		check(f.Ctx, server, ln, "search", "a:80", grpc.ErrServerStopped)
	})
}
