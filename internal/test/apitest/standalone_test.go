// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

// The settings of production, even those that are not valid here, do not keep a
// standalone member from running. It opens no socket, and keeps its data.
func TestStandaloneIgnoresEnsembleSettings(t *testing.T) {
	ctx := t.Context()
	cfg := zk.Config{
		Standalone: true, Dir: t.TempDir(), Addr: "127.0.0.1:0", Advertise: "app", Secret: transport.Secret(""),
		Discover: discover.Names(""), Join: []string{"b"}, Peers: []zk.Peer{{ID: "b"}}, Voters: 3, NonVoter: true,
	}
	for i := range 2 {
		m, err := zk.Open(ctx, cfg)
		must(t, err)
		s := rig.Session(t, ctx, m)
		rig.Create(t, ctx, s, "/starts/n-", zk.Persistent|zk.Sequential|zk.Parents)
		if names, _, err := s.Children(ctx, "/starts"); len(names) != i+1 || m.Addr() != "" {
			t.Errorf("start %d: %q, %v, address %q; want %d names and no address", i, names, err, m.Addr(), i+1)
		}
		must(t, m.Shutdown(ctx))
	}
}

// An instance that waits alone on loopback advises Standalone, and that works on the
// same disk. Elsewhere each instance that follows the advice would grant the same locks.
func TestLoneInstanceAdvisesStandaloneOnLoopback(t *testing.T) {
	for _, row := range []struct {
		own, other string
		advises    bool
	}{
		{"127.0.0.1:1", "localhost:2", true},
		{"127.0.0.1:1", "10.0.0.2:2", false},
		{"10.0.0.1:1", "127.0.0.1:2", false},
	} {
		for _, discovers := range []bool{false, true} {
			rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				alone := false
				i, err := c.Start(ctx, func(cfg *zk.Config) {
					cfg.Standalone, cfg.Advertise = alone, row.own
					if discovers {
						cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return []string{row.other}, nil })
					} else {
						cfg.Peers = []zk.Peer{{ID: "m0", Addr: row.own}, {ID: "m1", Addr: row.other}, {ID: "m2", Addr: row.other}}
					}
				})
				must(t, err)
				time.Sleep(time.Minute)
				why := c.Member(i).Health(ctx).Ready.Error()
				if strings.Contains(why, "set Config.Standalone") != row.advises ||
					strings.Contains(why, "also those that are not ready") != (discovers && !row.advises) {
					t.Errorf("%+v, Discover %t: got %s", row, discovers, why)
				}
				must(t, c.Crash(i))
				alone = true
				must(t, c.Restart(ctx, i))
				rig.Create(t, ctx, rig.Session(t, ctx, c.Member(i)), "/works", zk.Persistent)
			})
		}
	}
}

// A member of a larger ensemble cannot continue alone, and is not harmed by
// trying.
func TestStandaloneRefusesAnEnsemble(t *testing.T) {
	alone := false
	cfg := zktest.Config{Configure: func(_ int, cfg *zk.Config) { cfg.Standalone = alone }}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(0))
		alone = true
		rig.Wants(t, c.Restart(ctx, 0), zk.ErrBadArguments)
		alone = false
		must(t, c.Restart(ctx, 0))
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/works", zk.Persistent)
	})
}
