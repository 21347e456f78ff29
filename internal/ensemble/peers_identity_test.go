// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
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

// The first leader opens more connections once it has the ensemble's id.
func TestBootstrapperStaysKnownWhenItNamesItsEnsemble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, who := openUnlisted(t, memnet.New(1), "m"), raftnet.Identity{ID: "x", Storage: "x"}
		m.meet(who)
		who.Cluster = "c"
		m.peers.met(who, false)
		entries := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 2}}}
		if err := m.peers.admitRaft(who, entries); err != nil {
			t.Errorf("on a new connection: %v", err)
		}
		who.Cluster = ""
		if err := m.peers.admitRaft(who, entries); err != nil {
			t.Errorf("on an old connection: %v", err)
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
		if !errors.Is(err, state.ErrUnavailable) || !strings.Contains(err.Error(), "another instance") || a.isServer("d") {
			t.Errorf("got %v, and d is listed: %t; want ErrUnavailable for another instance, and false", err, a.isServer("d"))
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
	testsize.SkipByDefault(t, "it simulates minutes")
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

// The names in Peers lack the domain, so both installations announce the same ones.
func TestTwinWithTheSameNamesIsAStranger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a, b, c := three(t, t.Context(), network)
		time.Sleep(2 * followTick)
		c.Close()
		three(t, t.Context(), network, func(p *plan) {
			if p.ID != "c" {
				p.Transport = network.Host("other-" + p.ID)
			}
			p.Transport = aliased{aliased{p.Transport, "a", "other-a"}, "b", "other-b"}
		})
		for began := time.Now(); time.Since(began) < 3*splitBrainEvery; time.Sleep(time.Second) {
			if err := a.Leases.Withheld(); err != nil {
				t.Fatalf("after %v: %v; want leases", time.Since(began), err)
			}
		}
		a.Close()
		b = b.crash(t, network, 0)
		time.Sleep(splitBrainEvery)
		if err := b.Life.Failure(); err != nil {
			t.Errorf("a member that restarts has stopped: %v", err)
		}
	})
}

// It is at the address of c for a while, and has members that will never answer here.
func TestStrangerDelaysABootstrapWhileItIsListed(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		neighbours := several(t, t.Context(), network, "c d e", func(p *plan) { p.Advertise = "other-" + p.ID })
		a, b := openListed(t, network, "a", "a b c"), openListed(t, network, "b", "a b c")
		time.Sleep(5 * time.Second)
		neighbours[0].Close()
		time.Sleep(staleFor)
		wantNoBootstrap(t, a, b)
		c := openListed(t, network, "c", "a b c")
		network.Partition([]string{"a", "b", "c"})
		requireCurrent(t, a, b, c)
	})
}

// The only member's DNS does not have the new instance yet.
func TestLoneMemberIsJoinedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		instance := func(id string, list ...string) *member {
			return open(t, plan{Config: Config{ID: id, Voters: 1, Discover: discovers(list...), Transport: network.Host(id)}})
		}
		a := instance("a", "a")
		requireCurrent(t, a)
		b := instance("b", "a", "b")
		time.Sleep(time.Second)
		if b.peers.cluster() != a.peers.cluster() {
			t.Errorf("b belongs to %q, want %q", b.peers.cluster(), a.peers.cluster())
		}
	})
}

// Its only member has the id of c, and the name of c leads there.
func TestLoneNeighbourKeepsServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, names := memnet.New(1), peersOf("a b c")
		for i := range names {
			names[i].Addr += ".production:1"
		}
		_, _, c := three(t, t.Context(), network, func(p *plan) {
			p.Peers, p.Advertise = names, p.ID+".production:1"
			p.Transport.Close()
			p.Transport = network.Host(p.Advertise)
		})
		c.Close()
		neighbour := alone(t, Config{ID: "c", Advertise: "c.staging:1", Transport: network.Host("c.production:1")})
		time.Sleep(3 * splitBrainEvery)
		if err := neighbour.Leases.Withheld(); err != nil {
			t.Errorf("got %v, want leases", err)
		}
	})
}

// It has no list, and returns on a new address with an empty directory.
func TestEmptiedFounderYieldsToThoseThatDiscoverIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, list := memnet.New(1), discovers("a", "moved", "b", "c")
		a := alone(t, Config{ID: "a", Voters: 3, Transport: network.Host("a")})
		b, c := openDiscovering(t, network, "b", new(lines), list), openDiscovering(t, network, "c", new(lines), list)
		requireCurrent(t, b, c)
		time.Sleep(time.Minute) // both get a vote
		a.Close()
		founder := alone(t, Config{ID: "a", Advertise: "moved", Transport: network.Host("moved")})
		time.Sleep(3 * splitBrainEvery)
		checkYields(t, founder, b)
	})
}

// An instance that the others do not discover finds one of them. Its silent address may have data.
func TestCallerWithAnotherListHoldsUpABootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		openAtIPs(t, network, "g", answers("gas"))
		a := openAtIPs(t, network, "a", answers("abc"), func(cfg *Config) { cfg.Log = said.logger() })[0]
		time.Sleep(time.Second)
		openAtIPs(t, network, "bc", answers("abc"))
		time.Sleep(staleFor / 2)
		if a.raft.LastIndex() > 0 || said.count(ips("g")[0]+": calls, but is not discovered") == 0 {
			t.Errorf("the log ends at %d, and a says %s; want it to wait for g", a.raft.LastIndex(), said.b.String())
		}
	})
}

// The survivor announces another address than Peers has, and stops after a short while.
func TestNewMembersWaitForASurvivorThatMayBeAStranger(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a, b, c := three(t, t.Context(), network, func(p *plan) { p.Advertise = "ip-" + p.ID })
		b.Close()
		c.Close()
		b, c = openListed(t, network, "b", "a b c"), openListed(t, network, "c", "a b c")
		time.Sleep(5 * time.Second)
		a.Close()
		time.Sleep(2 * staleFor)
		wantNoBootstrap(t, b, c)
	})
}

// A neighbour's leader checks an instance that has asked to join, at a stale address.
func TestNeighboursCheckCapturesNoInstance(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, _, _ *member) {
		m := openDiscovering(t, network, "m", new(lines), discovers("m"))
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		a.Membership.add(ctx, "op", state.Member{ID: "m", Addr: "m", Storage: "another"}, false)
		if m.peers.cluster() != "" || len(m.bootstrapper.met()) > 0 {
			t.Errorf("it belongs to %q, and has met %q; want neither", m.peers.cluster(), m.bootstrapper.met())
		}
	})
}

// inboundOnly is behind a firewall that drops its dials.
type inboundOnly struct{ raftnet.Transport }

func (inboundOnly) Dial(ctx context.Context, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A neighbour's call could have come by a stale host name, but not by an IP address in Peers.
func TestFirstVoterNeedNotDial(t *testing.T) {
	for due, addrs := range map[time.Duration][]string{0: ips("abc"), staleFor: {"a:1", "b:1", "c:1"}} {
		synctest.Test(t, func(t *testing.T) {
			network, said, began, peers := memnet.New(1), new(lines), time.Now(), votersNamed("a b c")
			for i := range peers {
				peers[i].Addr = addrs[i]
			}
			var m *member
			for _, p := range peers {
				cfg := Config{ID: p.ID, Advertise: p.Addr, Peers: peers, Transport: network.Host(p.Addr)}
				if p.ID == "c" {
					cfg.Transport, cfg.Log = inboundOnly{cfg.Transport}, said.logger()
				}
				m = open(t, plan{Config: cfg})
			}
			ctx, cancel := context.WithTimeout(t.Context(), due+20*time.Second)
			defer cancel()
			err := m.write(ctx, "/x")
			t.Logf("%q: %v", addrs, time.Since(began))
			if took := time.Since(began); err != nil || took < due || !m.isVoter("c") {
				t.Errorf("%q: got %v after %v, want c to vote and write after %v", addrs, err, took, due)
			}
			if due > 0 && said.count(oneWayAdvice) == 0 {
				t.Errorf("c logs %s, want it to say what to set", said.b.String())
			}
		})
	}
}
