// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/transport"
)

// openZK opens n members in this process, each with its own files and a TCP
// port on loopback. It returns once all are ready, and the test closes them.
func openZK(tb testing.TB, n int, change ...func(*zk.Config)) []*zk.Member {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	dir := tb.TempDir()
	var peers []zk.Peer
	var trs []*transport.Transport
	for i := range n {
		tr, err := transport.TCP("127.0.0.1:0")
		if err != nil {
			tb.Fatal(err)
		}
		trs = append(trs, tr)
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: tr.Addr(), Voter: true})
	}
	members := make([]*zk.Member, n)
	errs := make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			cfg := zk.Config{ID: peers[i].ID, Dir: filepath.Join(dir, peers[i].ID), Transport: trs[i], Peers: peers, Logger: slog.New(slog.DiscardHandler)}
			for _, c := range change {
				c(&cfg)
			}
			members[i], errs[i] = zk.Open(ctx, cfg)
			if errs[i] == nil {
				errs[i] = members[i].Ready(ctx)
			}
		})
	}
	all.Wait()
	tb.Cleanup(func() { closeAll(members) })
	if err := errors.Join(errs...); err != nil {
		tb.Fatal(err)
	}
	return members
}

func closeAll(members []*zk.Member) {
	var all sync.WaitGroup
	for _, m := range members {
		if m != nil {
			all.Go(func() { m.Close() })
		}
	}
	all.Wait()
}

func openSession(tb testing.TB, m *zk.Member) *zk.Session {
	tb.Helper()
	s, err := m.Session(context.Background())
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func awaitLeader(tb testing.TB, members []*zk.Member) (l int) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for {
		for i, m := range members {
			if m.Role() == zk.RoleLeader {
				return i
			}
		}
		if err := members[0].Ready(ctx); err != nil {
			tb.Fatal(err)
		}
	}
}
