// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/wait"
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
