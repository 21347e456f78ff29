// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// A stranger has a member's id, and no ensemble yet. It calls for a minute (D70).
func TestStrangerChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		a, _, _ := three(t, t.Context(), network, func(p *plan) { p.Log = said.logger() })
		stranger := raftnet.New(raftnet.Config{
			Transport: network.Host("elsewhere"),
			Local:     func() raftnet.Identity { return raftnet.Identity{ID: "b", Storage: "x", Addr: "elsewhere"} },
		})
		defer stranger.Close()
		self, term := []byte("b"), a.store.Term()
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: self, Addr: self}
		for range 60 {
			lead := &raft.AppendEntriesRequest{RPCHeader: header, Term: term + 1}
			if stranger.Raft().AppendEntries("a", "a", lead, new(raft.AppendEntriesResponse)) == nil {
				t.Fatal("its heartbeat has reached raft")
			}
			b, err := stranger.Call(t.Context(), "a", kindRegressed, nil)
			if _, refusal := readResponse(b); err != nil || !errors.Is(refusal, state.ErrNotMember) {
				t.Fatalf("its call gets %v, %v; want ErrNotMember", err, refusal)
			}
			stranger.Offer("a")
			time.Sleep(time.Second)
		}
		addrs, _ := a.peers.resolve(t.Context(), "b")
		if !a.Roles.Leading() || a.store.Term() != term || !slices.Equal(addrs, []string{"b"}) {
			t.Errorf("a leads: %t, in term %d, and looks for b at %q; want true, %d and b", a.Roles.Leading(), a.store.Term(), addrs, term)
		}
		if n := said.count("WARN"); n == 0 || n > 7 || n != said.count("refused a peer that is not known") {
			t.Errorf("got %s, want the refusal once in 10 s", said.b.String())
		}
	})
}

// The first leader opens more streams once it has the ensemble's id.
func TestBootstrapperStaysKnownWhenItNamesItsEnsemble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, who := openUnlisted(t, memnet.New(1), "m"), raftnet.Identity{ID: "x", Storage: "x"}
		m.meet(who)
		who.Cluster = "c"
		m.peers.met(who, false)
		entries := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 2}}}
		if err := m.peers.admitRaft(who, entries); err != nil {
			t.Errorf("on a new stream: %v", err)
		}
		who.Cluster = ""
		if err := m.peers.admitRaft(who, entries); err != nil {
			t.Errorf("on an old stream: %v", err)
		}
	})
}

func TestInstanceWithoutAnEnsembleTrustsNoMereCaller(t *testing.T) {
	fresh, established := raftnet.Identity{ID: "x", Storage: "x", Addr: "at"}, raftnet.Identity{ID: "x", Storage: "x", Addr: "at", Cluster: "c"}
	for name, c := range map[string]struct {
		who                  raftnet.Identity
		dialed, called       bool
		admitted, remembered bool
	}{
		"a caller":                {who: fresh, called: true},
		"one that it has dialed":  {who: fresh, dialed: true},
		"both":                    {fresh, true, true, true, true},
		"an ensemble that calls":  {who: established, called: true},
		"an ensemble on its list": {established, true, true, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := openUnlisted(t, memnet.New(1), "m")
			if c.dialed {
				m.peers.met(c.who, true)
			}
			if c.called {
				m.peers.met(c.who, false)
			}
			if admitted, remembered := m.peers.admitCaller(c.who) == nil, m.peers.lastAddr("x") != ""; admitted != c.admitted || remembered != c.remembered {
				t.Errorf("%s is admitted: %t, and remembered: %t; want %t and %t", name, admitted, remembered, c.admitted, c.remembered)
			}
		})
	}
}

// The stranger has the id of the instance that asks, and its old address.
func TestJoinAddsNoStranger(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		d := openUnlisted(t, network, "d")
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err := a.Membership.add(ctx, "op", state.Member{ID: "d", Addr: "d", Storage: "another"}, false)
		if !errors.Is(err, state.ErrUnavailable) || a.isServer("d") {
			t.Errorf("got %v, and d is listed: %t; want ErrUnavailable, and false", err, a.isServer("d"))
		}
		if d.peers.admitCaller(a.peers.identity()) == nil {
			t.Error("the stranger would take this ensemble's entries")
		}
	})
}

// A member restarts without a quorum, and finds another ensemble at the address of c.
func TestStaleAddressStopsNoMember(t *testing.T) {
	for announces, stopsAfter := range map[string]time.Duration{"c": 0, "elsewhere": staleFor} {
		inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, b, c *member) {
			time.Sleep(2 * followTick)
			b.Close()
			c.Close()
			alone(t, Config{ID: "c", Advertise: announces, Transport: network.Host("c")})
			began := time.Now()
			a = a.crash(t, network, 0)
			<-a.done
			if took := time.Since(began); !errors.Is(a.Life.Failure(), state.ErrClusterMismatch) || took < stopsAfter || took > stopsAfter+5*time.Second {
				t.Errorf("c announces %q: a stops after %v with %v; want ErrClusterMismatch after %v", announces, took, a.Life.Failure(), stopsAfter)
			}
		})
	}
}

// The members announce other addresses than Peers has, as IP addresses for host names.
func TestSplitBrainIsFoundUnderOtherAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a, _, c := three(t, t.Context(), network)
		c.Close()
		founder := alone(t, Config{ID: "c", Advertise: "ip", Transport: network.Host("c")})
		time.Sleep(2 * splitBrainEvery)
		checkYields(t, founder, a)
	})
}

// aliased is a transport with a second name for one host.
type aliased struct {
	raftnet.Transport
	alias, host string
}

func (a aliased) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == a.alias {
		addr = a.host
	}
	return a.Transport.Dial(ctx, addr)
}

// Three members of another installation run, and the name c leads to one of them.
func TestStaleAddressIsNoSplitBrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		a, _, c := three(t, t.Context(), network, func(p *plan) { p.Log = said.logger() })
		c.Close()
		neighbour := func(id, host string, join ...string) *member {
			tr := aliased{network.Host(host), "other-c", "c"}
			return open(t, plan{Config: Config{ID: id, Advertise: "other-" + id, Join: join, Transport: tr}})
		}
		requireCurrent(t, neighbour("a", "other-a"), neighbour("b", "other-b", "other-a"), neighbour("c", "c", "other-a"))
		for began := time.Now(); time.Since(began) < staleFor-time.Second; time.Sleep(time.Second) {
			if err := a.Leases.Withheld(); err != nil || said.count(twoEnsembles) > 0 {
				t.Fatalf("after %v: %v, and the log has %s; want leases, and no split brain", time.Since(began), err, said.b.String())
			}
		}
		time.Sleep(3 * splitBrainEvery)
		if said.count(twoEnsembles) == 0 {
			t.Error("Peers has led to another ensemble for over a minute, and nobody logs that")
		}
	})
}
