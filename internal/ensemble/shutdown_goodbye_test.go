// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/transport/memnet"
)

func TestGoodbyeEndsWithARestartThatOnlyTheStateShows(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, _ *member) {
		o := addObserver(t, ctx, network, a, "o")
		requireCurrent(t, o)
		for older, want := range []bool{true, false} {
			process := b.peers.identity()
			process.Incarnation -= uint64(older)
			o.peers.mu.Lock()
			o.peers.known["b"] = process
			o.peers.mu.Unlock()
			o.handle(ctx, b.peers.identity(), kindGoodbye, nil)
			o.peers.noteGoodbye(process)
			if got := o.health.hasLeft("b"); got != want {
				t.Errorf("after the goodbye of the process %d before the newest, it has left: %v, want %v", older, got, want)
			}
		}
	})
}

func TestLeaderTellsOfAVoterThatLeftEarlier(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, _ *member) {
		time.Sleep(time.Second)
		b.Stopper.SayGoodbye(ctx)
		b.Close()
		o := addObserver(t, ctx, network, a, "o")
		time.Sleep(3 * pollEvery)
		if !o.health.hasLeft("b") || o.health.hasLeft("c") {
			t.Errorf("b has left: %v, and c: %v; want only b", o.health.hasLeft("b"), o.health.hasLeft("c"))
		}
	})
}

// The leader reports a stopping voter as departed, also to that voter. If the voter
// leads next, it needs the quorum that it is part of to hand over its vote.
func TestStoppingVoterCountsItselfTowardsTheQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, c *member) {
		time.Sleep(time.Second)
		b.Stopper.SetStopping(true)
		time.Sleep(3 * pollEvery)
		c.Stopper.SayGoodbye(ctx)
		c.Close()
		if err := a.Membership.Transfer(ctx, "op", "b"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * pollEvery)
		if !b.leading() || b.Roles.quorumHasStopped() {
			t.Errorf("b leads: %v, and its quorum has stopped: %v; want it to lead a quorum", b.leading(), b.Roles.quorumHasStopped())
		}
	})
}

// The observer has never met the followers, and cannot once the listeners are closed. It must
// not give up on the job for which they stay (Q-S31), nor wait for them once they have stopped.
func TestStoppingVotersAreAQuorumUntilTheirLeaderStops(t *testing.T) {
	for name, goodbye := range map[string]bool{"with a goodbye": true, "in silence": false} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
				time.Sleep(time.Second)
				o := addObserver(t, ctx, network, a, "o")
				leavesWithin := func(d time.Duration) bool {
					ctx, cancel := context.WithTimeout(ctx, d)
					defer cancel()
					return o.Roles.AwaitNoQuorum(ctx)
				}
				b.Stopper.SetStopping(true)
				c.Stopper.SetStopping(true)
				if leavesWithin(5 * pollEvery) {
					t.Error("the quorum has left, want it to count while its voters are only stopping")
				}
				b.Close()
				c.Close()
				within := 1500 * time.Millisecond
				if goodbye {
					a.Stopper.SayGoodbye(ctx)
					within = 0
				}
				a.Close()
				if !leavesWithin(within) {
					t.Errorf("the quorum still counts %v after its stop, want it to have left", within)
				}
			})
		})
	}
}
