// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// D35
func TestMemberWithoutTheFormatCannotJoin(t *testing.T) {
	cfg := zktest.Config{Configure: func(_ int, cfg *zk.Config) {
		cfg.Transport = rig.OlderPeers(cfg.Transport, func(addr string) bool { return addr == "m3" })
	}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(rig.Leader(t, ctx, c))
		i, err := c.Add(ctx, false)
		must(t, err)
		<-c.Member(i).Done()
		rig.Wants(t, c.Member(i).Err(), zk.ErrUnimplemented)
		if text := c.Member(i).Err().Error(); !strings.Contains(text, "a newer release of this module is needed") {
			t.Errorf("got %v, want that a newer release is needed", text)
		}
		members, err := m.Members(ctx)
		must(t, err)
		if slices.ContainsFunc(members, func(i zk.MemberInfo) bool { return i.ID == "m3" }) {
			t.Errorf("got the members %v, want m3 to be missing", members)
		}
		if f := formatOf(t, ctx, m); f != state.NewestFormat {
			t.Errorf("got format %d, want the newest", f)
		}
	})
}
