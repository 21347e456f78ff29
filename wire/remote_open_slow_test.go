// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/zktest"
)

func TestClientOutlastsSlowDiscoveryAndCredentials(t *testing.T) {
	const slow = 4500 * time.Millisecond
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		var shown atomic.Int64
		ctx, cancel := context.WithTimeout(e.ctx, time.Minute)
		defer cancel()
		r, err := Open(ctx, ClientConfig{
			Dial: e.dialClient, ServersOnly: true, Timeout: 6 * time.Second,
			Discover: discover.Func(func(ctx context.Context) ([]string, error) {
				wait.Sleep(ctx, slow)
				return []string{portName(int(shown.Load()))}, ctx.Err()
			}),
			GetAuth: func(ctx context.Context) ([]zk.Auth, error) {
				wait.Sleep(ctx, slow)
				return nil, ctx.Err()
			},
		})
		must(t, err)
		defer r.Close()
		shown.Store(1)
		must(t, e.servers[0].Shutdown(e.ctx))
		time.Sleep(30 * time.Second)
		_, err = r.Session(ctx)
		if got := r.Status().Server; err != nil || got != portName(1) {
			t.Errorf("connected to %q, %v; want %s", got, err, portName(1))
		}
	})
}

func TestOpenSaysWhatItHasWaitedFor(t *testing.T) {
	slowDiscovery := discover.Func(func(ctx context.Context) ([]string, error) {
		wait.Sleep(ctx, 6*time.Second)
		return nil, ctx.Err()
	})
	silent := func(context.Context, string) (net.Conn, error) {
		nc, _ := net.Pipe()
		return nc, nil
	}
	for want, cfg := range map[string]ClientConfig{
		"the limit is 5s":     {Discover: slowDiscovery, Dial: silent},
		"silent:1: no answer": {Servers: []string{"silent:1"}, Dial: silent},
	} {
		for patience := 6 * time.Second; patience < 20*time.Second; patience += 1700 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				var log warnings
				cfg.Logger = log.logger()
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				_, err := Open(ctx, cfg)
				if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), want) {
					t.Errorf("after %v: got %v, want a timeout with %q", patience, err, want)
				}
				if patience > 10*time.Second && !log.has(want) {
					t.Errorf("after %v: got the log %q, want %q in it", patience, log.text.String(), want)
				}
			})
		}
	}
}
