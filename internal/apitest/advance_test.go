// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A member of an earlier release never sees the operation (DM-135).
func TestSequenceAdvancesOnlyAfterTheUpgrade(t *testing.T) {
	var old atomic.Pointer[string]
	old.Store(new("m3"))
	cfg := zktest.Config{NonVoters: 1, Configure: func(_ int, cfg *zk.Config) { cfg.Transport = firstRelease{cfg.Transport, &old} }}
	bubble(t, 4, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, advance := session(t, ctx, c.Member(0)), zk.OpAdvanceSequence("/q", 300_000_000)
		create(t, ctx, s, "/q", zk.Persistent)
		_, err := s.Do(ctx, advance)
		wants(t, err, zk.ErrUnimplemented)

		old.Store(nil)
		must(t, c.Crash(3))
		must(t, c.Restart(ctx, 3))
		eventually(t, "the format stays", func() bool {
			create(t, ctx, s, "/write-", zk.Sequential)
			_, err := s.Do(ctx, advance)
			return err == nil
		})
		if z := create(t, ctx, session(t, ctx, c.Member(3)), "/q/", zk.Sequential); z.Path != "/q/0300000000" {
			t.Errorf("the next one is %s, want %q", z.Path, "/q/0300000000")
		}
	})
}
