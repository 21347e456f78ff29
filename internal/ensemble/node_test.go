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

// A restarted member has its old data, catches up, and writes again. Its
// batches are numbered anew, and do not count as repeats of the last
// incarnation's (D11). Entries from its own log do not count as propagated.
func TestRestartedMemberResumes(t *testing.T) {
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
			m.plainMachine.ReadAny(func(st *state.State) {
				for _, path := range []string{"/1", "/2", "/3", "/4", "/5", "/6"} {
					if st.Find(path) == nil {
						t.Errorf("%s has no %s", m.cfg.ID, path)
					}
				}
			})
		}
		if id := a.peers.cluster(); id != b.peers.cluster() || len(id) != 32 || id == alone(t, Config{}).peers.cluster() {
			t.Errorf("the ensemble is %q, and %q; want the same id of 32 characters, which no other ensemble has", id, b.peers.cluster())
		}
		if all, propagated := a.stats.Apply.Summary().Count, a.stats.Propagation.Summary().Count; propagated == 0 || propagated > all-5 {
			t.Errorf("%d of %d batches counted as propagated, want at least 1 and at most %d", propagated, all, all-5)
		}
	})
}
