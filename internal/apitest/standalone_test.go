// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/testkit/rig"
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

// adviceLog reports each record that mentions Config.Standalone.
type adviceLog chan struct{}

func (a adviceLog) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "set Config.Standalone") {
		select {
		case a <- struct{}{}:
		default:
		}
	}
	return len(p), nil
}

// An instance that waits alone advises Standalone, and that works on the same
// disk.
func TestLoneInstanceAdvisesStandalone(t *testing.T) {
	for name, production := range map[string]func(*zk.Config){
		"Discover": func(cfg *zk.Config) {
			cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return []string{"m0", "m1", "m2"}, nil })
		},
		"Peers": func(cfg *zk.Config) { cfg.Peers = []zk.Peer{{ID: "m0"}, {ID: "m1"}, {ID: "m2"}} },
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				advice, alone := make(adviceLog, 1), false
				i, err := c.Start(ctx, func(cfg *zk.Config) {
					production(cfg)
					cfg.Standalone, cfg.Logger = alone, slog.New(slog.NewTextHandler(advice, nil))
				})
				must(t, err)
				select {
				case <-advice:
				case <-time.After(time.Minute):
					t.Fatal("the log has no advice")
				}
				must(t, c.Crash(i))
				alone = true
				must(t, c.Restart(ctx, i))
				rig.Create(t, ctx, rig.Session(t, ctx, c.Member(i)), "/works", zk.Persistent)
			})
		})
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
