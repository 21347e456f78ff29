// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/transport/memnet"
)

// listeners has the addresses that refuse dials. Their open connections stay.
type listeners struct{ closed sync.Map }

func (l *listeners) close(ids ...string) {
	for _, id := range ids {
		l.closed.Store(id, true)
	}
}

func (l *listeners) apply(p *plan) { p.Transport = refusingTransport{p.Transport, l} }

type refusingTransport struct {
	raftnet.Transport
	*listeners
}

func (t refusingTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if _, closed := t.closed.Load(addr); closed {
		return nil, syscall.ECONNREFUSED
	}
	return t.Transport.Dial(ctx, addr)
}

// Voters whose listeners are closed have only the connections of their leader. If its
// handoff fails, it needs them to lead again (D38).
func TestDeposedLeaderKeepsItsConnections(t *testing.T) {
	for name, call := range map[string]func(*member, *leadership){
		"poll":    func(m *member, l *leadership) { m.health.poll(l.ctx) },
		"barrier": func(m *member, l *leadership) { m.Reads.Barrier(l.ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			var listeners listeners
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
				listeners.close("a", "b", "c")
				network.Hold("a")
				l := a.leadership.Load()
				for range 4 { // there may be several connections to a voter
					go call(a, l)
					synctest.Wait()
				}
				a.resign(l.term)
				synctest.Wait()
				network.Release("a")
				if _, failures := a.health.poll(ctx); len(failures) > 0 {
					t.Errorf("got %v, want answers from all voters", failures)
				}
			}, listeners.apply)
		})
	}
}

// A voter that stops cannot be dialed, and has missed the promotion of the next leader (D38).
func TestStoppingVoterReachesALeaderThatItKnowsAsAnObserver(t *testing.T) {
	var listeners listeners
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, c *member) {
		p := plan{Config: Config{ID: "o", Join: []string{"a"}, NonVoter: true, Transport: network.Host("o")}}
		listeners.apply(&p)
		o := open(t, p)
		requireCurrent(t, o)
		// c learns o's address by applying o's join. A read barrier would not
		// wait for that, because the join may not be committed yet.
		for (!slices.Contains(c.peers.others(), "o") || c.peers.lastAddr("o") == "") && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		listeners.close("c")
		network.Isolate("c")
		promoted := make(chan error, 1)
		go func() { promoted <- a.Membership.Add(ctx, "op", Peer{ID: "o", Addr: "o", Voter: true}) }()
		// The promotion needs o's acknowledgment. Raft may miss the first one (see
		// docs/internals/raft.md), so a write causes another.
		for !a.isVoter("o") && len(promoted) == 0 {
			time.Sleep(time.Millisecond)
		}
		synctest.Wait()
		if err := errors.Join(a.write(ctx, "/after"), <-promoted); err != nil {
			t.Fatal(err)
		}
		if err := a.Membership.Transfer(ctx, "op", "o"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if c.isVoter("o") || c.leader() != "" {
			t.Fatal("c knows of the promotion, or of a leader")
		}
		network.Reset("a", "c") // or c would still get the promotion
		network.Heal()

		c.Stopper.SetStopping(true)
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if err := c.Stopper.Depart(ctx, true); err != nil || o.isVoter("c") || !o.leading() {
			t.Errorf("got %v, c votes: %v, o leads: %v; want o to take the vote", err, o.isVoter("c"), o.leading())
		}
	}, listeners.apply, func(p *plan) { p.Voters, p.EphemeralDir = 4, true })
}
