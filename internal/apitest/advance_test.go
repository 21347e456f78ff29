// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A member of an earlier release never sees the operation (DM-135).
func TestSequenceAdvancesOnlyAfterTheUpgrade(t *testing.T) {
	var old atomic.Pointer[string]
	old.Store(new("m3"))
	cfg := zktest.Config{NonVoters: 1, Configure: func(_ int, cfg *zk.Config) { cfg.Transport = firstRelease{cfg.Transport, &old} }}
	rig.Bubble(t, 4, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, advance := rig.Session(t, ctx, c.Member(0)), zk.OpAdvanceSequence("/q", 300_000_000)
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		_, err := s.Do(ctx, advance)
		rig.Wants(t, err, zk.ErrUnimplemented)

		old.Store(nil)
		must(t, c.Crash(3))
		must(t, c.Restart(ctx, 3))
		rig.Eventually(t, "the format stays", func() bool {
			rig.Create(t, ctx, s, "/write-", zk.Sequential)
			_, err := s.Do(ctx, advance)
			return err == nil
		})
		if z := rig.Create(t, ctx, rig.Session(t, ctx, c.Member(3)), "/q/", zk.Sequential); z.Path != "/q/0300000000" {
			t.Errorf("the next one is %s, want %q", z.Path, "/q/0300000000")
		}
	})
}
