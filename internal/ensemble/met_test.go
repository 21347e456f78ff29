// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

func votersNamed(ids string) (peers []Peer) {
	for id := range strings.FieldsSeq(ids) {
		peers = append(peers, Peer{ID: id, Addr: id, Voter: true})
	}
	return peers
}

func openListed(t *testing.T, network *memnet.Network, id, list string) *member {
	t.Helper()
	return open(t, plan{Config: Config{ID: id, Peers: votersNamed(list), Transport: network.Host(id)}})
}

// wantNoBootstrap lets the time pass in which the members would bootstrap.
func wantNoBootstrap(t *testing.T, members ...*member) {
	t.Helper()
	time.Sleep(bootstrap.Timeout + 5*time.Second)
	for _, m := range members {
		if m.lastIndex() > 0 {
			t.Fatalf("%s has a log with the voters %q, want it to wait for the ensemble", m.cfg.ID, m.voters())
		}
	}
	for _, m := range members {
		if why := m.Roles.Leaderless(); strings.Contains(why, awaitsEnsemble) && strings.Contains(why, standaloneAdvice) {
			t.Errorf("%s says %q, want no advice to run alone beside an ensemble", m.cfg.ID, why)
		}
	}
	if why := members[0].Roles.Leaderless(); !strings.Contains(why, awaitsEnsemble) {
		t.Errorf("%s says %q, want that it waits for the ensemble", members[0].cfg.ID, why)
	}
}

func TestNewMembersWaitForAnEnsembleThatOneHasMet(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		d := openListed(t, network, "d", "a d e")
		time.Sleep(time.Second)
		network.Crash("a")
		a.Close()
		d = d.crash(t, network, 0)
		e := openListed(t, network, "e", "a d e") // has never met a
		wantNoBootstrap(t, e, d)

		a.plan.Peers = votersNamed("a d e")
		a = a.crash(t, network, 0)
		for _, m := range []*member{d, e} {
			if err := m.Reads.Barrier(ctx); err != nil || m.peers.cluster() != a.peers.cluster() {
				t.Errorf("%s is in the ensemble %q, %v; want %q", m.cfg.ID, m.peers.cluster(), err, a.peers.cluster())
			}
		}
	})
}

// A member with a large tree takes longer to start than new ones wait.
func TestNewMembersWaitForAMemberThatIsStarting(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		impersonate(t, network, a, func(byte) []byte { return response(state.ErrUnavailable, nil) })
		wantNoBootstrap(t, openListed(t, network, "d", "a d e"), openListed(t, network, "e", "a d e"))
	})
}

func TestMembersBootstrapOnceAllThatTheyHaveMetAreEmpty(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		a.Close()
		b.Close()
		a, b = openListed(t, network, "a", "a b c"), openListed(t, network, "b", "a b c")
		time.Sleep(time.Second)
		c.Close()
		wantNoBootstrap(t, a, b)
		if err := openListed(t, network, "c", "a b c").write(ctx, "/new"); err != nil {
			t.Errorf("got %v, want a new ensemble", err)
		}
	})
}

// The last member with the data restarts, and is not in DNS meanwhile.
func TestInstancesWaitForAnEnsembleThatIsNoLongerDiscovered(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		a.Close()
		b.Close()
		var addrs atomic.Pointer[[]string]
		addrs.Store(&[]string{"c", "x", "y", "z"})
		discover := func(context.Context) ([]string, error) { return *addrs.Load(), nil }
		instance := func(id string) *member {
			return open(t, plan{Config: Config{ID: id, Voters: 3, Discover: discover, Transport: network.Host(id)}})
		}
		x := instance("x")
		time.Sleep(time.Second)
		c.Close()
		addrs.Store(&[]string{"x", "y", "z"})
		x = x.crash(t, network, 0)
		y, z := instance("y"), instance("z")
		wantNoBootstrap(t, x, y, z)

		x.Close()
		synctest.Wait()
		if err := instance("x").write(ctx, "/new"); err != nil {
			t.Errorf("with an empty directory: got %v, want a new ensemble", err)
		}
	})
}
