// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// Opening a local session takes no write, so it does not bring the server up to date.
func TestBackupOnALocalSessionHasTheNewestWrites(t *testing.T) {
	testsize.SkipByDefault(t, "it waits for a slow link in real time")
	t.Parallel()
	ctx := t.Context()
	c, err := zktest.Open(ctx, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}})
	must(t, err)
	defer c.Close()
	leader := rig.Leader(t, ctx, c)
	behind := (leader + 1) % 3
	port := &wire.Server{Member: c.Member(behind), LocalSessions: true}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- port.Serve(l) }()
	defer func() {
		port.Close()
		<-ended
	}()
	must(t, port.Ready(ctx))
	s, err := c.Member(leader).Session(ctx)
	must(t, err)

	c.Network().Slow(zktest.Name(leader), zktest.Name(behind), 200*time.Millisecond)
	_, err = s.Create(ctx, "/newest", nil, zk.Persistent)
	must(t, err)
	useServers(t, l.Addr().String())
	if r := zkctl(t, "", "backup", "-"); !strings.Contains(r.out, "/newest") {
		t.Errorf("got %+v, want a backup with /newest", r)
	}
}
