// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

var quiet = slog.New(slog.DiscardHandler)

// startZK starts an ensemble on disk, for workers on its members and on clients.
func startZK(tb testing.TB) []system {
	tb.Helper()
	return systemsOn(tb, startMembers(tb))
}

func startMembers(tb testing.TB) []*zk.Member {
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
	return members
}

func systemsOn(tb testing.TB, members []*zk.Member) []system {
	tb.Helper()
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
	return []system{
		zkSystem("zk", inside, 0, times), zkSystem("zk's clients", clients, 0, times),
		zkSystem("zk, prefetching", inside, prefetch, times), zkSystem("zk's clients, prefetching", clients, prefetch, times),
		zkSystem(withoutTimes, inside, prefetch, 0),
	}
}

const (
	prefetch     = 500 // as many jobs as NATS fetches ahead by default
	times        = 5   // as in the guide
	withoutTimes = "zk, prefetching without Times"
)

func zkSystem(name string, sources []zk.SessionSource, prefetch, times int) system {
	return system{name, func(_ testing.TB, name string) queue {
		q := zkQueue{retry: recipes.Retry[string]{Prefetch: prefetch, Times: times}, options: always(recipes.EnqueueOptions{})}
		if times > 0 {
			q.retry.Failed = recipes.NewQueue[string](sources[0], "/dead")
		}
		for _, s := range sources {
			q.at = append(q.at, recipes.NewQueue[string](s, "/"+name))
		}
		return q
	}}
}

type zkQueue struct {
	at      []*recipes.Queue[string]
	retry   recipes.Retry[string]
	options func(job string) recipes.EnqueueOptions
}

// using returns the same queue, for producers that enqueue with other options.
func (q zkQueue) using(options func(job string) recipes.EnqueueOptions) zkQueue {
	q.options = options
	return q
}

// always gives every job the same options.
func always(o recipes.EnqueueOptions) func(string) recipes.EnqueueOptions {
	return func(string) recipes.EnqueueOptions { return o }
}

func (q zkQueue) with(_ testing.TB, o options) queue {
	for _, at := range q.at {
		at.MaxItems = o.maxItems
	}
	if o.orderKeys == 0 {
		return q
	}
	return q.using(func(job string) recipes.EnqueueOptions {
		return recipes.EnqueueOptions{OrderKey: strconv.Itoa(numberOf(job) % o.orderKeys)}
	})
}

func (q zkQueue) put(ctx context.Context, at int, job string) error {
	_, err := q.at[at].Enqueue(ctx, job, q.options(job))
	return err
}

func (q zkQueue) putAll(ctx context.Context, at int, jobs []string) error {
	var batch []zk.Op
	for _, job := range jobs {
		ops, err := q.at[at].EnqueueOps(ctx, job, q.options(job))
		if err != nil {
			return err
		}
		batch = append(batch, ops...)
	}
	s, err := q.at[at].Session.Session(ctx)
	if err == nil {
		_, err = s.Txn(ctx, batch...)
	}
	return err
}

func (q zkQueue) work(ctx context.Context, at, n int, do func(string)) error {
	return q.at[at].Work(ctx, n, q.retry, func(_ context.Context, m *recipes.Message[string]) error {
		do(m.Value)
		return nil
	})
}
