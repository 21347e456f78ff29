// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

func TestDepartedMembersAreForgotten(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		a.failover.streamLost("gone", 1)
		a.failover.streamLost("b", 1)
		a.peers.call(ctx, "gone", kindHello, nil)
		a.health.roster.setUnreachable(time.Now(), map[string]time.Time{"gone": time.Now()})
		if !strings.Contains(a.peers.net.Unreached(), "gone") {
			t.Fatal("the call has left no trace: this tests nothing")
		}
		time.Sleep(2 * pollEvery)
		synctest.Wait()
		a.failover.mu.Lock()
		defer a.failover.mu.Unlock()
		if got := fmt.Sprint(a.failover.lost, b.health.roster.unreachable(), a.peers.net.Unreached()); got != "map[b:1] map[]" {
			t.Errorf("lost, absent and unreached: %s; want %q", got, "map[b:1] map[]")
		}
		if got := a.health.roster.get("gone"); got != (memberRecord{}) {
			t.Errorf("the roster has %+v, want nothing", got)
		}
		if a.peers.net.Matched("b") == 0 {
			t.Error("a member was forgotten too")
		}
	})
}

func TestDiscoveryForgetsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &discovery{callers: map[string]time.Time{}}
		d.appendEndorsement(nil, "pod-1")
		time.Sleep(callerTTL + 1)
		d.appendEndorsement(nil, "pod-2")
		if len(d.callers) != 1 {
			t.Errorf("got %v, want one caller", d.callers)
		}
	})
}

// An observer that was away finds the ensemble, although all members that it
// knew have left.
func TestRejoinsThroughSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		network := memnet.New(1)
		first := alone(t, Config{ID: "first", Transport: network.Host("first")})
		o := open(t, plan{Config: Config{ID: "o", Join: []string{"first", "next"}, NonVoter: true, Transport: network.Host("o")}})
		if err := o.write(ctx, "/before"); err != nil {
			t.Fatal(err)
		}
		network.Isolate("o")
		err := first.pilot.changes.forget(ctx, first.leadership.Load(), "o")
		next := open(t, plan{Config: Config{ID: "next", Join: []string{"first"}, Transport: network.Host("next")}})
		time.Sleep(autopilot.StableAfter)
		if err := errors.Join(err, next.Membership.Remove(ctx, "op", "first")); err != nil {
			t.Fatal(err)
		}
		<-first.done
		network.Heal()
		ctx, cancel = context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := o.write(ctx, "/after"); err != nil {
			t.Error(err)
		}
	})
}

// A leader writes no configuration that its followers refuse.
func TestConfigurationStaysReadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, network := t.Context(), memnet.New(1)
		peers := []Peer{{ID: "a", Addr: "a", Voter: true}}
		for i := 0; raftnet.CheckConfiguration(firstConfiguration(peers)) == nil; i++ {
			peers = append(peers, Peer{ID: fmt.Sprintf("%0255d", i), Addr: "nowhere"})
		}
		a := alone(t, Config{ID: "a", Peers: peers[:len(peers)-1], Transport: network.Host("a")})
		id := func(i int) string { return fmt.Sprintf("%0*d", state.MaxMemberID, i) }
		a.Membership.Expect(ctx, "op", Peer{ID: id(1), Addr: "nowhere"}) // it may still fit
		openUnlisted(t, network, id(3))
		for id, err := range map[string]error{
			id(2): a.Membership.Expect(ctx, "op", Peer{ID: id(2), Addr: "nowhere"}),
			id(3): a.Membership.Add(ctx, "op", Peer{ID: id(3), Addr: id(3)}),
		} {
			if state.CodeOf(err) != state.ErrTooLarge || a.record(id).ID != "" {
				t.Errorf("a member too many: %v, want ErrTooLarge and no record", err)
			}
		}
	})
}

func TestOversizedPeersStopBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := []Peer{{ID: "a", Addr: "a", Voter: true}, {ID: strings.Repeat("b", 256), Addr: "b"}}
		m := open(t, plan{Config: Config{ID: "a", Peers: peers, Transport: memnet.New(1).Host("a")}})
		time.Sleep(time.Minute)
		if err := m.Life.Failure(); state.CodeOf(err) != state.ErrTooLarge {
			t.Error(err)
		}
	})
}

func TestCallsStayWithinAFrame(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		huge := strings.Repeat("h", 5<<20)
		if err := b.Membership.Expect(ctx, "op", Peer{ID: "x", Addr: huge}); state.CodeOf(err) != state.ErrTooLarge {
			t.Errorf("an address that no call can carry: %.200v, want ErrTooLarge", err)
		}
		if err := b.Membership.Add(ctx, "op", Peer{ID: "x", Addr: huge[:3<<20]}); state.CodeOf(err) != state.ErrNoQuorumForConfig {
			t.Errorf("an error that quotes a long address: %.200v, want ErrNoQuorumForConfig", err)
		}
		ids := make([]state.SessionID, 500_000)
		for i := range ids {
			ids[i] = state.SessionID(-i) // each difference takes ten bytes
		}
		if rejected, err := b.Leases.Heartbeat(ids, time.Second); err != nil || len(rejected) != len(ids) {
			t.Errorf("a heartbeat of %d unknown sessions: %d rejected, %v; want all", len(ids), len(rejected), err)
		}
	})
}
