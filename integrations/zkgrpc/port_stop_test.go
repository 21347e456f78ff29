// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
)

func TestStreamsLastWhileTheMemberWindsDown(t *testing.T) {
	for name, c := range map[string]struct {
		stop           func(*grpc.Server)
		windDown, want time.Duration
	}{
		"quickly":         {(*grpc.Server).GracefulStop, 0, 2 * time.Second},
		"slowly":          {(*grpc.Server).GracefulStop, time.Minute, time.Minute},
		"but not in Stop": {(*grpc.Server).Stop, time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
				server, ln := f.listen("a")
				secret := transport.NewSecret()
				port := zkgrpc.NewPort(server, secret, plaintext)
				member, err := port.Listen("a", "a:80")
				must(t, err)
				defer member.Close()
				returned := make(chan struct{})
				port.OnStop(func(ctx context.Context) {
					defer close(returned)
					select {
					case <-time.After(c.windDown):
					case <-ctx.Done():
					}
				})
				go server.Serve(ln)
				peer, err := zkgrpc.NewPort(grpc.NewServer(), secret, plaintext, grpc.WithContextDialer(f.dial)).Listen("b", "b:80")
				must(t, err)
				defer peer.Close()
				conn, err := peer.Dial(f.Ctx, "a:80")
				must(t, err)
				defer conn.Close()
				time.Sleep(time.Second) // The Port has begun to watch its server.

				began := time.Now()
				go c.stop(server)
				io.Copy(io.Discard, conn)
				lasted := time.Since(began)
				<-returned
				if lasted < c.want || time.Since(began) > c.want+time.Second {
					t.Errorf("the stream has lasted %v, and the function %v; want %v", lasted, time.Since(began), c.want)
				}
			})
		})
	}
}
