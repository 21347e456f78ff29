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

// recoverByMistake recovers the quorum on c, which is only partitioned. It returns
// as soon as a, which leads the others, knows of that.
func recoverByMistake(t *testing.T, ctx context.Context, network *memnet.Network, a, c *member) {
	t.Helper()
	network.Isolate("c")
	time.Sleep(3 * time.Second)
	if _, err := c.Recovery.Recover(ctx, "", RecoveryRequest{Lost: []string{"a", "b"}}); err != nil {
		t.Fatal(err)
	}
	network.Heal()
	for a.Leases.Withheld() == nil {
		if time.Sleep(50 * time.Millisecond); ctx.Err() != nil {
			t.Fatal("the old leader has not learned of the recovery")
		}
	}
}

func TestLeftBehindMembersAcknowledgeNoWrite(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		recoverByMistake(t, ctx, network, a, c)
		before := a.zxid()
		if err := a.write(ctx, "/a"); !errors.Is(err, state.ErrClusterMismatch) {
			t.Errorf("a write on the leader: got %v, want ErrClusterMismatch", err)
		}
		soon, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if err := b.write(soon, "/b"); err == nil {
			t.Error("a write on the follower was acknowledged, want an error")
		}
		if got := a.zxid(); got != before {
			t.Errorf("the tree is at %v, want %v as before", got, before)
		}
	})
}
