// SPDX-License-Identifier: Apache-2.0

package libtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/zktest"
)

var must = testkit.Must

// ensemble has three members, and for each an instance: the member itself, or a
// client that knows no other.
type ensemble struct {
	*zktest.Cluster
	instances [3]zk.SessionSource
}

func onMembersAndClients(t *testing.T, fn func(t *testing.T, ctx context.Context, e ensemble)) {
	cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	for _, kind := range []string{"members", "clients"} {
		t.Run(kind, func(t *testing.T) {
			zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				e := ensemble{Cluster: c}
				for i := range e.instances {
					if e.instances[i] = c.Member(i); kind == "clients" {
						client, err := c.Client(ctx, fmt.Sprint("client", i), i)
						must(t, err)
						e.instances[i] = client
					}
				}
				fn(t, ctx, e)
			})
		})
	}
}

func (e ensemble) session(t *testing.T, ctx context.Context, i int) *zk.Session {
	s, err := e.instances[i].Session(ctx)
	must(t, err)
	return s
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}
