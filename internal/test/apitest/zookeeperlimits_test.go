// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

func listenerDo(ctx context.Context, l *zk.Listener, ops ...zk.Op) error {
	return (<-l.Go(ctx, nil, ops...).Done).Error
}

func saslList(entries int) []zk.ACL {
	list := []zk.ACL{rig.World(zk.PermAll)}
	for len(list) < entries {
		list = append(list, zk.ACL{Perm: zk.PermRead, Scheme: "sasl", ID: fmt.Sprint(len(list))})
	}
	return list
}

// With the setting a listener has ZooKeeper's limits, and a Session keeps its
// own. Members without the setting apply the same (DM-136).
func TestZooKeeperLimitsHoldForListeners(t *testing.T) {
	testsize.SkipByDefault(t, "it writes very large values")
	cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) { cfg.ZooKeeperLimits = i == 0 }}
	rig.Bubble(t, 2, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(1))
		long := "/" + strings.Repeat("x", 1<<20-1)
		must(t, listenerDo(ctx, s.Listener(), rig.OpCreate(long)))
		must(t, listenerDo(ctx, s.Listener(), rig.OpCreate("/acl").WithACL(saslList(1<<16)...)))
		must(t, s.Listener().AddAuth(ctx, users(4096)...))

		rig.Wants(t, listenerDo(ctx, s.Listener(), rig.OpCreate(long+"x")), zk.ErrBadArguments)
		rig.Wants(t, listenerDo(ctx, s.Listener(), rig.OpCreate("/more").WithACL(saslList(1<<16+1)...)), zk.ErrTooLarge)
		rig.Wants(t, s.Listener().AddAuth(ctx, rig.Auth("sasl", "more")), zk.ErrTooLarge)
		rig.Wants(t, s.Delete(ctx, long, zk.AnyVersion), zk.ErrBadArguments)
		rig.Wants(t, second(s.SetACL(ctx, "/acl", saslList(1025), zk.AnyVersion)), zk.ErrTooLarge)
		rig.Wants(t, listenerDo(ctx, other.Listener(), zk.OpDelete(long, zk.AnyVersion)), zk.ErrBadArguments)
		rig.Wants(t, other.Listener().AddAuth(ctx, users(257)...), zk.ErrTooLarge)

		var backup bytes.Buffer
		must(t, second(c.Member(1).Backup(ctx, &backup)))
		must(t, listenerDo(ctx, s.Listener(), zk.OpDelete(long, zk.AnyVersion)))
		must(t, c.Member(1).Restore(ctx, &backup))
		must(t, c.Crash(1))
		must(t, c.Restart(ctx, 1))
		other = rig.Session(t, ctx, c.Member(1))
		if _, found, _, err := other.Listener().Stat(ctx, long, false); !found {
			t.Errorf("the long path is gone: %v", err)
		}
		if list, _, err := other.GetACL(ctx, "/acl"); len(list) != 1<<16 {
			t.Errorf("%d entries, %v; want %d", len(list), err, 1<<16)
		}
	})
}

// A local session keeps its many identities when it is upgraded.
func TestZooKeeperLimitsHoldForLocalSessions(t *testing.T) {
	ctx, m, _ := rig.Single(t, zk.Config{ZooKeeperLimits: true})
	s, err := m.LocalSession(zk.SessionConfig{})
	must(t, err)
	must(t, s.Listener().AddAuth(ctx, users(300)...))
	must(t, listenerDo(ctx, s.Listener(), rig.OpCreate("/local")))
	must(t, s.Listener().Upgrade(ctx))
	must(t, listenerDo(ctx, s.Listener(), zk.OpCreate("/upgraded", nil, zk.Ephemeral)))
}
