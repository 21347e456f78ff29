// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// A member that applies its oldest owed write may still be far behind (D61).
func TestLagCountsFromEachOwedWrite(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, _, _ *member) {
		// Heartbeats change the member's own backlog, so this one only shares its state.
		n := &node{machine: a.node.machine}
		if err := a.write(ctx, "/x-"); err != nil {
			t.Fatal(err)
		}
		next := n.zxid() + 1
		for i := range state.Zxid(1000) {
			n.owe(next + i)
			time.Sleep(shortLag / 10)
		}
		if err := a.write(ctx, "/x-"); err != nil {
			t.Fatal(err)
		}
		n.owe(next + 1000)
		if lag, kept := n.lag(), len(n.backlog.owed); lag < MaxLag || kept > 20 {
			t.Errorf("got a lag of %v from %d writes, want at least %v from at most 20", lag, kept, MaxLag)
		}
		n.owe(next)
		if lag := n.lag(); lag != 0 {
			t.Errorf("got %v after the leader has excused the rest, want 0", lag)
		}
	})
}
