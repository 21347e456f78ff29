// SPDX-License-Identifier: Apache-2.0

package member

import (
	"context"
	"iter"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// Reads returns how many reads the member has served.
func (m Member) Reads() int64 { return m.c.Member(0).Stats().Reads }

// WatchValues starts a WatchValue loop on a Go client, which connects to
// whichever port the function port returns at that time. Each call of the result
// changes the znode to a value of the given size, and checks what the loop yields.
func WatchValues(t *testing.T, host Host, port func() string) (change func(size int), stop func()) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, err := wire.Open(ctx, wire.ClientConfig{
		Servers: []string{port()}, ServersOnly: true,
		Dial: func(ctx context.Context, _ string) (net.Conn, error) { return host.Dial(ctx, port()) },
	})
	must(err)
	s, err := r.Session(ctx)
	must(err)
	z, err := s.Create(ctx, "/value-", nil, zk.Sequential)
	must(err)
	next, end := iter.Pull2(s.WatchValue(ctx, z.Path))
	next()
	change = func(size int) {
		t.Helper()
		want := strings.Repeat("v", size)
		st, err := s.Set(ctx, z.Path, []byte(want), zk.AnyVersion)
		must(err)
		if got, err, _ := next(); err != nil || got.Data != want || got.Stat != st {
			t.Fatalf("got %d bytes, %+v, %v; want %d bytes, %+v", len(got.Data), got.Stat, err, size, st)
		}
	}
	return change, func() {
		end()
		r.Close()
		cancel()
	}
}
