// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/transport/memnet"
)

// The leader dies while it demotes d, and only d could have the entry. The three
// that are left are a majority before and after the change (P20).
func TestElectionAfterUnfinishedDemotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		m := several(t, t.Context(), network, "a b c d")
		a, b := m[0], m[1]
		time.Sleep(time.Second)
		network.Cut("a", "b")
		network.Cut("a", "c")
		a.raft.DemoteVoter("d", 0, 0)
		time.Sleep(500 * time.Millisecond)
		network.Crash("a")
		a.Close()
		network.Heal()
		ctx, cancel := context.WithTimeout(t.Context(), 10*b.cfg.Election)
		defer cancel()
		if err := b.write(ctx, "/after"); err != nil {
			t.Error(err)
		}
	})
}

// b and d are two of the three voters, but b has missed that d has joined, or only
// that d was promoted (P20).
func TestElectionAfterMissedPromotion(t *testing.T) {
	for _, knowsObserver := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, network := t.Context(), memnet.New(1)
			a, b, c := three(t, ctx, network)
			if !knowsObserver {
				network.Isolate("b")
			}
			d := open(t, plan{Config: Config{ID: "d", Join: []string{"a"}, NonVoter: true, Transport: network.Host("d")}})
			time.Sleep(time.Second)
			network.Isolate("b")
			if err := a.Membership.Add(ctx, "add", Peer{ID: "d", Addr: "d", Voter: true}); err != nil {
				t.Fatal(err)
			}
			if err := a.Membership.Remove(ctx, "remove", "c"); err != nil {
				t.Fatal(err)
			}
			for _, m := range []*member{a, c} {
				network.Crash(m.cfg.ID)
				m.Close()
			}
			network.Heal()
			ctx, cancel := context.WithTimeout(ctx, 10*b.cfg.Election)
			defer cancel()
			if err := d.write(ctx, "/after"); err != nil {
				t.Errorf("b knows d as an observer: %t: %v", knowsObserver, err)
			}
		})
	}
}

// A member that has learned a configuration from a snapshot can change it as the
// leader.
func TestChangeAfterConfigInSnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, _ *member) {
		network.Isolate("b")
		err := a.Membership.Expect(ctx, "expect", Peer{ID: "x", Addr: "x"})
		for range 2 * trailingLogs {
			err = errors.Join(err, a.write(ctx, "/n-"))
		}
		if err := errors.Join(err, a.Snapshots.Take()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // the leader gives up the entries that it was sending
		network.Heal()
		if err := errors.Join(b.Reads.Barrier(ctx), a.Membership.Transfer(ctx, "transfer", "b")); err != nil {
			t.Fatal(err)
		}
		if a.stats.SnapshotsSent.Load() == 0 {
			t.Fatal("b has caught up from the log: this tests nothing")
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err := b.Membership.Remove(ctx, "remove", "x"); err != nil {
			t.Error(err)
		}
	})
}
