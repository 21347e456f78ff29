// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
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
		time.Sleep(50 * time.Millisecond)
		if ctx.Err() != nil {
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

func TestLeftBehindMembersRememberIt(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		recoverByMistake(t, ctx, network, a, c)
		synctest.Wait() // a tells b
		network.Isolate("c")
		a, b = a.crash(t, network, 0), b.crash(t, network, 0)
		for _, m := range []*member{a, b} {
			if err := m.Reads.Barrier(ctx); err != nil {
				t.Fatal(err)
			}
			if err := m.Leases.Withheld(); !errors.Is(err, state.ErrClusterMismatch) {
				t.Errorf("%s after its restart: got %v, want it to withhold leases", m.cfg.ID, err)
			}
		}
	})
}

func TestMistakenRecoveryIsUndoneByAnother(t *testing.T) {
	for name, restart := range map[string]bool{"while they run": false, "after their restart": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
				recoverByMistake(t, ctx, network, a, c)
				synctest.Wait() // a tells b
				undo := RecoveryRequest{Lost: []string{"c"}}
				if _, err := b.Recovery.Recover(ctx, "", undo); !errors.Is(err, state.ErrHasQuorum) {
					t.Fatalf("while the recovered member runs: got %v, want ErrHasQuorum", err)
				}
				mistaken, kept := c.generation(), a.zxid()
				c.Close()
				if restart {
					a, b = a.crash(t, network, 0), b.crash(t, network, 0)
					time.Sleep(4 * time.Second)
				}
				if done, err := b.Recovery.Recover(ctx, "", undo); err != nil || done.Zxid != kept {
					t.Fatalf("got %+v, %v; want it to keep zxid %v", done, err, kept)
				}
				if got := a.generation(); got <= mistaken {
					t.Errorf("the generation is %d, want one after %d", got, mistaken)
				}
				c = c.crash(t, network, 0)
				time.Sleep(3 * time.Second)
				for _, m := range []*member{a, b} {
					if err := errors.Join(m.Leases.Withheld(), m.write(ctx, "/"+m.cfg.ID)); err != nil {
						t.Errorf("%s: got %v, want it to serve", m.cfg.ID, err)
					}
				}
				if c.Leases.Withheld() == nil {
					t.Error("the member of the mistaken recovery gives leases, want it to yield")
				}
			})
		})
	}
}
