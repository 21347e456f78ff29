// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// Who starts again on its disks has what was written before, learns what came since, and writes on: its frames are counted anew,
// and are no repeats of those of its last run (D11). What it reads in its log does not count as news.
func TestStartsAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		if err := errors.Join(a.write(ctx, "/1"), b.write(ctx, "/2"), c.write(ctx, "/3")); err != nil {
			t.Fatal(err)
		}
		b = b.crash(t, network, 0)
		if err := errors.Join(b.write(ctx, "/4"), b.write(ctx, "/5")); err != nil {
			t.Fatal(err)
		}
		a = a.crash(t, network, 10*time.Second) // the others lead meanwhile
		if err := errors.Join(c.write(ctx, "/6"), a.Reads.Barrier(ctx)); err != nil {
			t.Fatal(err)
		}
		for _, m := range []*member{a, b} {
			m.bare.Read(func(st *state.State) {
				for _, path := range []string{"/1", "/2", "/3", "/4", "/5", "/6"} {
					if st.Find(path) == nil {
						t.Errorf("%s has no %s", m.cfg.ID, path)
					}
				}
			})
		}
		if id := a.peers.cluster(); id != b.peers.cluster() || len(id) != 32 || id == alone(t, Config{}).peers.cluster() {
			t.Errorf("the ensemble is %q, and %q", id, b.peers.cluster())
		}
		if all, news := a.stats.Apply.Summary().Count, a.stats.Propagation.Summary().Count; news == 0 || news > all-5 {
			t.Errorf("%d of %d frames were news", news, all)
		}
	})
}
