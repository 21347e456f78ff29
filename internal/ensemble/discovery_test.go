// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// shown returns these addresses each time.
func shown(addrs ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return addrs, nil }
}

// gather opens an instance that finds others by what it is shown.
func gather(t *testing.T, network *memnet.Network, id string, log *lines, find func(context.Context) ([]string, error)) *member {
	t.Helper()
	return open(t, plan{Config: Config{ID: id, Voters: 3, Discover: find, Transport: network.Host(id), Log: log.logger()}})
}

// united fails unless all members have the log of one ensemble, in which three have a vote.
func united(t *testing.T, members ...*member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	for _, m := range members {
		if err := m.Reads.Barrier(ctx); err != nil {
			t.Fatal(err)
		}
		for m.peers.cluster() == "" { // the first entries have no zxid to wait for
			time.Sleep(time.Millisecond)
		}
	}
	for _, m := range members {
		if m.peers.cluster() != members[0].peers.cluster() || len(m.voters()) != 3 || !m.isServer(m.cfg.ID) {
			t.Errorf("%s is of ensemble %q with voters %v, and %s of %q", m.cfg.ID, m.peers.cluster(), m.voters(), members[0].cfg.ID, members[0].peers.cluster())
		}
	}
}

// Instances that start at any pace found one ensemble, although they are shown addresses that nobody has, and for some time a part
// of the others alone.
func TestGather(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			network, began := memnet.New(seed), time.Now()
			network.Latency(time.Millisecond, 1+time.Duration(random.Int64N(int64(50*time.Millisecond))))
			all := []string{"a", "b", "c", "d", "e", "f", "g"}[:3+random.IntN(5)]
			gone, pace := []string{"x", "y", "z"}[:random.IntN(4)], 1+random.Int64N(int64(5*time.Second))
			var members []*member
			for _, i := range random.Perm(len(all)) {
				at := random.IntN(len(all)) // it is shown the half from there on, and later the rest
				members = append(members, gather(t, network, all[i], new(lines), func(context.Context) ([]string, error) {
					if since := time.Since(began); since < 10*time.Second {
						return append(slices.Concat(all, all)[at:at+len(all)/2+1], gone...), nil
					}
					return all, nil
				}))
				time.Sleep(time.Duration(random.Int64N(pace)))
			}
			united(t, members...)
			if took := time.Since(began); took > 40*time.Second {
				t.Errorf("seed %d: it took %v", seed, took)
			}
		})
	}
}

// Nobody founds before as many are there as are to vote, and whoever is shown has answered; then it takes no time. What is missing is told.
func TestGatherWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		a := gather(t, network, "a", said, shown("a", "b", "c", "d", "e"))
		time.Sleep(time.Second) // it is to found, and knows more than the others
		b := gather(t, network, "b", new(lines), shown("a", "b"))
		time.Sleep(time.Minute)
		if a.raft.LastIndex()+b.raft.LastIndex() != 0 || said.count(`or remove the address; c: connection refused; d: connection refused; e: connection refused`) < 5 {
			t.Errorf("%d, %s", a.raft.LastIndex(), said.b.String())
		}
		warned := said.count("WARN")
		if v := a.peers.probe(t.Context(), "a"); v.Err != nil || v.Instance.Storage != a.store.StorageID || said.count("WARN") != warned {
			t.Errorf("it does not know itself at another address: %+v", v)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.Reads.Barrier(short); !strings.Contains(fmt.Sprint(err), `no leader is known; waiting to bootstrap; why: 2 of 3 instances`) {
			t.Errorf("who waits is told %v", err)
		}
		c := gather(t, network, "c", new(lines), shown("a", "b"))
		time.Sleep(2 * bootstrap.Timeout)
		if a.raft.LastIndex() != 0 {
			t.Error("two who are silent may have an ensemble")
		}
		d := gather(t, network, "d", new(lines), shown("a", "b"))
		time.Sleep(6 * bootstrap.Timeout)
		if a.raft.LastIndex() != 0 {
			t.Error("one who is silent may be an ensemble")
		}
		began := time.Now()
		united(t, a, b, c, d, gather(t, network, "e", new(lines), shown("a")))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("when all answer it takes %v", took)
		}
		began = time.Now()
		united(t, a, gather(t, network, "f", new(lines), shown("b")))
		if took := time.Since(began); took > time.Second {
			t.Errorf("to join took %v", took)
		}
	})
}

// It is enough if one of two is shown to the other: who asks is asked, and so is whom others back.
func TestGatherShownOneWay(t *testing.T) {
	for _, shows := range []string{"a: b:a c:a", "a: b:a c:b", "a: b: c:ab", "a:b b:c c:", "a:c b:c c:"} {
		synctest.Test(t, func(t *testing.T) {
			network, began := memnet.New(1), time.Now()
			var members []*member
			for _, s := range strings.Fields(shows) {
				members = append(members, gather(t, network, s[:1], new(lines), shown(strings.Split(s[2:], "")...)))
				time.Sleep(100 * time.Millisecond)
			}
			united(t, members...)
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("%s: it took %v", shows, took)
			}
		})
	}
}

// Who announces an address at which nobody is takes part where it was found.
func TestGatherFoundElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, find := memnet.New(1), shown("a", "b", "c")
		a := gather(t, network, "a", new(lines), find)
		time.Sleep(time.Second)
		b := open(t, plan{Config: Config{ID: "b", Advertise: "nowhere", Voters: 3, Discover: find, Transport: network.Host("b")}})
		united(t, a, b, gather(t, network, "c", new(lines), find))
	})
}

// Instances that wait look for others in every second, and go on at once when one comes. In an ensemble the leader alone does, for other ensembles.
func TestGatherRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		var looked atomic.Int64
		find := func(context.Context) ([]string, error) {
			looked.Add(1)
			return []string{"a", "b", "c"}, nil
		}
		a, b := gather(t, network, "a", new(lines), find), gather(t, network, "b", new(lines), find)
		time.Sleep(time.Minute)
		if n := looked.Swap(0); n < 100 || n > 140 {
			t.Errorf("two that wait look %d times a minute", n)
		}
		time.Sleep(300 * time.Millisecond)
		began := time.Now()
		united(t, a, b, gather(t, network, "c", new(lines), find))
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("the third one comes, and it takes %v", took)
		}
		time.Sleep(rivalsEvery)
		looked.Store(0)
		time.Sleep(10 * rivalsEvery)
		if n := looked.Load(); n < 9 || n > 11 {
			t.Errorf("in ten rounds they look %d times", n)
		}
	})
}

// Who founds after it has waited for long has all the time that it needs to be elected.
func TestGatherLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		network.Latency(100*time.Millisecond, 100*time.Millisecond)
		began := time.Now()
		find := func(context.Context) ([]string, error) {
			if time.Since(began) < 2*time.Minute {
				return []string{"a", "b", "c", "gone", "away"}, nil
			}
			return []string{"a", "b", "c"}, nil
		}
		united(t, gather(t, network, "a", new(lines), find), gather(t, network, "b", new(lines), find), gather(t, network, "c", new(lines), find))
	})
}

// Who is to have no vote founds nothing, however long it has waited, and is an observer.
func TestGatherWithoutVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, find := memnet.New(1), shown("a", "b", "c", "n", "o")
		var members []*member
		for _, id := range []string{"n", "o", "a", "b", "c"} {
			if id == "c" && members[0].raft.LastIndex() != 0 {
				t.Error("four have founded, of whom two have a vote")
			}
			members = append(members, open(t, plan{Config: Config{ID: id, Voters: 3, NonVoter: id >= "n", Discover: find, Transport: network.Host(id)}}))
			time.Sleep(2 * time.Second)
		}
		united(t, members...)
		if got := members[0].voters(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("%v have a vote", got)
		}
	})
}

// A look-up that fails is told, and founds nothing.
func TestGatherBlind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		blind := func(context.Context) ([]string, error) {
			return []string{"a", "b", "c"}, errors.New("no such registry")
		}
		a, b, c := gather(t, network, "a", said, blind), gather(t, network, "b", said, blind), gather(t, network, "c", said, blind)
		time.Sleep(30 * time.Second)
		if a.raft.LastIndex()+b.raft.LastIndex()+c.raft.LastIndex() != 0 || said.count("no such registry") == 0 {
			t.Errorf("they say %s", said.b.String())
		}
	})
}

// A look-up that hangs is given up after a while, and made again.
func TestGatherLookUpHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took := make(chan time.Duration, 100)
		m := gather(t, memnet.New(1), "m", new(lines), func(ctx context.Context) ([]string, error) {
			began := time.Now()
			<-ctx.Done()
			took <- time.Since(began)
			return nil, ctx.Err()
		})
		for range 3 {
			if d := <-took; d != 5*time.Second {
				t.Errorf("it is given up after %v", d)
			}
		}
		if why := m.Roles.Leaderless(); !strings.Contains(why, "the other instances cannot be looked up: context deadline exceeded") {
			t.Errorf("it says %s", why)
		}
	})
}

// The founder that the others have agreed on goes before it can do anything. They do not wait for it for ever, and if it comes back it
// is one of many.
func TestFounderGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		find := shown("b", "c", "d")
		a := gather(t, network, "a", new(lines), find)
		time.Sleep(time.Second)
		b, c := gather(t, network, "b", new(lines), find), gather(t, network, "c", new(lines), find)
		time.Sleep(time.Second)
		network.Isolate("a")
		began := time.Now()
		d := gather(t, network, "d", new(lines), find)
		united(t, b, c, d)
		if took := time.Since(began); took < bootstrap.Timeout || took > 3*bootstrap.Timeout {
			t.Errorf("it took %v", took)
		}
		network.Heal()
		time.Sleep(5 * time.Second)
		united(t, a, b, c, d)
	})
}

// If there are two ensembles, each goes on, all say so, and who comes anew joins none.
func TestGatherBetweenTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, said := memnet.New(1), new(lines)
		later := func(others ...string) func(context.Context) ([]string, error) {
			began := time.Now()
			return func(context.Context) ([]string, error) {
				if time.Since(began) < time.Minute {
					return others, nil
				}
				return []string{"a", "b", "c", "x", "y", "z"}, nil
			}
		}
		var one, two []*member
		for _, id := range []string{"a", "b", "c"} {
			one = append(one, gather(t, network, id, said, later("a", "b", "c")))
		}
		for _, id := range []string{"x", "y", "z"} {
			two = append(two, gather(t, network, id, said, later("x", "y", "z")))
		}
		united(t, one...)
		united(t, two...)
		time.Sleep(time.Minute + 2*rivalsEvery)
		const says = "there are two ensembles: stop the members of the one to discard, empty their directories, and start them again"
		if n := said.count(says); n < 2 {
			t.Errorf("it was told %d times: %s", n, said.b.String())
		}
		larger, smaller := one, two
		if two[0].peers.cluster() < one[0].peers.cluster() {
			larger, smaller = two, one
		}
		for i := range 3 {
			if larger[i].Membership.Outnumbered() != "" || !strings.Contains(smaller[i].Membership.Outnumbered(), says) {
				t.Errorf("of two of one size exactly one is to yield: %q and %q", larger[i].Membership.Outnumbered(), smaller[i].Membership.Outnumbered())
			}
		}
		said = new(lines)
		m := gather(t, network, "m", said, shown("a", "x"))
		time.Sleep(time.Minute)
		if m.raft.LastIndex() != 0 || said.count(says) == 0 {
			t.Errorf("it has joined one, and says %s", said.b.String())
		}
		for i := range one { // a whole ensemble starts again beside the other one
			one[i].Close()
		}
		for i := range one {
			one[i] = one[i].again(t, network, func(cfg *Config) { cfg.Discover = shown("a", "b", "c", "x", "y", "z") })
		}
		united(t, one...)
		united(t, two...)
	})
}

// A founder that finds itself alone, because the others have started again without a memory, takes its founding back, and goes to them.
func TestFounderIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := gather(t, network, "a", new(lines), shown())
		if err := a.bootstrapper.bootstrap([]Peer{{ID: "a", Voter: true}, {ID: "gone", Voter: true}, {ID: "away", Voter: true}}); err != nil {
			t.Fatal(err)
		}
		find := shown("a", "b", "c", "d")
		b, c, d := gather(t, network, "b", new(lines), find), gather(t, network, "c", new(lines), find), gather(t, network, "d", new(lines), find)
		united(t, a, b, c, d)
	})
}

// What others have said before a long pause of the process is too old to found an ensemble on.
func TestAsksAgainAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := open(t, plan{Config: Config{ID: "a", Discover: shown("b"), Voters: 3, Transport: paused{memnet.New(1).Host("a")}}})
		if _, err := newDiscovery(m.bootstrapper).probeAll(); err == nil || !strings.Contains(err.Error(), "paused") {
			t.Errorf("it goes by what it has heard, %v", err)
		}
	})
}

// paused is the network of a process that is paused whenever it dials.
type paused struct{ raftnet.Transport }

func (p paused) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(bootstrap.Timeout)
	return nil, context.Cause(ctx)
}

// A member's own ensemble is one of those that it knows, whoever else it is shown.
func TestKnowsItsOwnEnsemble(t *testing.T) {
	m := alone(t, Config{})
	mine, other, none := bootstrap.Probe{Instance: bootstrap.Instance{Cluster: m.peers.cluster()}}, bootstrap.Probe{Instance: bootstrap.Instance{Cluster: "other"}}, bootstrap.Probe{}
	for i, c := range []struct {
		voices []bootstrap.Probe
		one    bool
	}{{nil, true}, {[]bootstrap.Probe{mine, none}, true}, {[]bootstrap.Probe{other}, false}, {[]bootstrap.Probe{other, mine}, false}} {
		if newDiscovery(m.bootstrapper).checkOneEnsemble(c.voices) != c.one {
			t.Errorf("case %d: there is one ensemble: %t", i, !c.one)
		}
	}
}

// Whom an instance backs it says behind the rest of its answer. Earlier releases do not, and what is cut is no answer.
func TestSaysWhomItBacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		backs := bootstrap.Endorsement{Ticket: "1x", Addr: "x", MayVote: true}
		plain := response(nil, appendStatus(nil, bootstrap.Status{Peers: "a"}))
		g := &discovery{own: backs, callers: map[string]time.Time{}}
		whole := g.appendEndorsement(plain, "m")
		m := alone(t, Config{Transport: network.Host("m")})
		for i, c := range []struct {
			says  []byte
			backs bootstrap.Endorsement
			ok    bool
		}{{plain, bootstrap.Endorsement{}, true}, {whole, backs, true}, {whole[:len(whole)-1], bootstrap.Endorsement{Ticket: "1x", Addr: "x"}, false}, {whole[:len(plain)-1], bootstrap.Endorsement{}, false}} {
			other := raftnet.New(raftnet.Config{
				Transport: network.Host("x"),
				Local:     func() raftnet.Identity { return raftnet.Identity{ID: "x", Storage: "x", Incarnation: 7, Addr: "x"} },
				Handle:    func(context.Context, raftnet.Identity, byte, []byte) []byte { return c.says },
			})
			if v := m.peers.probe(t.Context(), "x"); v.Endorses != c.backs || (v.Err == nil) != c.ok {
				t.Errorf("answer %d is read as %+v", i, v)
			}
			other.Close()
		}
	})
}

// Many instances come to an ensemble within seconds.
func TestGatherMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, began := memnet.New(1), time.Now()
		var all []string
		for i := range 30 {
			all = append(all, fmt.Sprintf("m%02d", i))
		}
		var members []*member
		for _, id := range all {
			members = append(members, gather(t, network, id, new(lines), shown(all...)))
		}
		united(t, members...)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// A founder that asks may count on what it has received: nobody gives it up before it has been silent for a while, also if it does not answer (P1).
func TestFounderThatAsksIsNotGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := still(t)
		g := newDiscovery(m.bootstrapper)
		founder := bootstrap.Endorsement{Ticket: "1x", Addr: "x", MayVote: true}
		g.endorse(founder)
		g.step(bootstrap.View{EndorsedAnswers: true, EndorsedStands: true}, nil)
		time.Sleep(2 * bootstrap.Timeout)
		g.step(bootstrap.View{EndorsedAnswers: true, EndorsedStands: true}, nil)
		for range 20 {
			g.appendEndorsement(nil, "x")
			if g.step(bootstrap.View{}, nil); g.own != founder {
				t.Fatalf("it backs %+v", g.own)
			}
			time.Sleep(probeEvery)
		}
		time.Sleep(bootstrap.Timeout - probeEvery - 1)
		if g.step(bootstrap.View{}, nil); g.own != founder {
			t.Error("it does not wait for long enough")
		}
		time.Sleep(time.Nanosecond)
		if g.step(bootstrap.View{}, nil); g.own == founder {
			t.Error("it waits for ever")
		}
	})
}

// Who was given up, and does not belong to an ensemble, gets no vote (P1).
func TestNoVoteForWhoWasGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := gather(t, memnet.New(1), "m", new(lines), shown())
		synctest.Wait()
		g := m.bootstrapper.discovery
		g.mu.Lock()
		g.abandoned = []string{"x"}
		g.mu.Unlock()
		for who, want := range map[raftnet.Identity]error{{ID: "x", Storage: "x"}: state.ErrNotMember, {ID: "y", Storage: "y"}: nil, {ID: "x", Storage: "x", Cluster: "c"}: nil} {
			if err := m.peers.admitRaft(who, &raft.RequestVoteRequest{}); !errors.Is(err, want) {
				t.Errorf("%+v: %v", who, err)
			}
		}
	})
}

// An instance that has given up a founder and backs another one gives the first no vote, unless it backs it again (P1).
func TestFounderThatWasGivenUp(t *testing.T) {
	m := still(t)
	g := newDiscovery(m.bootstrapper)
	gone, next := bootstrap.Endorsement{Ticket: "0000000000000001x", Addr: "x", MayVote: true}, bootstrap.Endorsement{Ticket: "0000000000000002y", Addr: "y", MayVote: true}
	g.endorse(gone)
	g.lastTicket, g.silentSince = gone.Ticket, time.Now().Add(-bootstrap.Timeout)
	g.step(bootstrap.View{}, nil)
	if g.own.Addr != m.cfg.Advertise || slices.Contains(g.abandoned, "x") {
		t.Errorf("it backs %+v, and may have told x so", g.own)
	}
	g.endorse(next)
	if !slices.Contains(g.abandoned, "x") || slices.Contains(g.abandoned, "y") {
		t.Errorf("it has left %q", g.abandoned)
	}
	if g.endorse(gone); slices.Contains(g.abandoned, "x") {
		t.Errorf("it backs x again, and has left %q", g.abandoned)
	}
}
