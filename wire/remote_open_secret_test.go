// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

func TestWrongSecretFailsAtOnce(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		for failure, want := range map[error]time.Duration{
			fmt.Errorf("403: %w", fs.ErrPermission):          0,
			fmt.Errorf("no secret: %w", transport.ErrConfig): 0,
			&net.OpError{Op: "dial", Err: syscall.EPERM}:     10 * time.Second, // a firewall may open
		} {
			ctx, cancel := context.WithTimeout(e.ctx, 10*time.Second)
			began := time.Now()
			_, err := Open(ctx, ClientConfig{
				Servers: []string{portName(0)},
				Dial:    func(context.Context, string) (net.Conn, error) { return nil, failure },
			})
			cancel()
			if took := time.Since(began); !errors.Is(err, failure) || took != want {
				t.Errorf("got %v after %v, want %v after %v", err, took, failure, want)
			}
		}
	})
}

func TestSecretThatIsRefusedLaterIsLogged(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		var log warnings
		var refused atomic.Bool
		r, err := Open(e.ctx, ClientConfig{
			Servers: []string{portName(0)}, Logger: log.logger(),
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				if refused.Load() {
					return nil, fs.ErrPermission
				}
				return e.dialClient(ctx, addr)
			},
		})
		must(t, err)
		defer r.Close()
		refused.Store(true)
		must(t, e.servers[0].Shutdown(e.ctx))
		time.Sleep(time.Second)
		if !log.has("the secret") {
			t.Error("the log does not name the secret, want a warning")
		}
	})
}

func TestWrongSecretIsLoggedWhileAnotherServerIsDown(t *testing.T) {
	for other, want := range map[error]bool{syscall.ECONNREFUSED: true, fs.ErrPermission: false} {
		synctest.Test(t, func(t *testing.T) {
			var log warnings
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			failures := map[string]error{"a:1": fs.ErrPermission, "b:1": other}
			_, err := Open(ctx, ClientConfig{
				Servers: []string{"a:1", "b:1"}, Logger: log.logger(),
				Dial: func(_ context.Context, addr string) (net.Conn, error) { return nil, failures[addr] },
			})
			if got := log.has("the secret"); err == nil || got != want {
				t.Errorf("beside %q: got %v, and a warning: %v; want an error, and %v", other, err, got, want)
			}
		})
	}
}
