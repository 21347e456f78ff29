// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

var quiet = slog.New(slog.DiscardHandler)

// startZK starts an ensemble on disk, for workers on its members and on clients.
func startZK(tb testing.TB) []system {
	tb.Helper()
	var peers []zk.Peer
	for i := range servers {
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: testproc.FreeAddr(tb)})
	}
	var members []*zk.Member
	for _, p := range peers {
		m, err := zk.Open(tb.Context(), zk.Config{ID: p.ID, Peers: peers, Dir: tb.TempDir(), Logger: quiet})
		check(tb, err)
		tb.Cleanup(func() { m.Close() })
		members = append(members, m)
	}
	var inside, clients []zk.SessionSource
	for _, m := range members {
		check(tb, m.Ready(tb.Context()))
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(tb, err)
		port := &wire.Server{Member: m, Logger: quiet}
		go port.Serve(l)
		tb.Cleanup(func() { port.Close() })
		client, err := wire.Open(tb.Context(), wire.ClientConfig{Servers: []string{l.Addr().String()}, Logger: quiet})
		check(tb, err)
		tb.Cleanup(func() { client.Close() })
		inside, clients = append(inside, m), append(clients, client)
	}
	return []system{zkSystem("zk", inside), zkSystem("zk's clients", clients)}
}

func zkSystem(name string, sources []zk.SessionSource) system {
	return system{name, func(_ testing.TB, name string) queue {
		var q zkQueue
		for _, s := range sources {
			q = append(q, recipes.NewQueue[string](s, "/"+name))
		}
		return q
	}}
}

type zkQueue []*recipes.Queue[string]

func (q zkQueue) put(ctx context.Context, at int, job string) error { return q[at].Put(ctx, job) }

func (q zkQueue) work(ctx context.Context, at, n int, do func(string)) error {
	return q[at].Work(ctx, n, recipes.Retry[string]{}, func(_ context.Context, m *recipes.Message[string]) error {
		do(m.Value)
		return nil
	})
}
