// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// ips returns the IP addresses of instances, whose ids are letters.
func ips(ids string) (addrs []string) {
	for _, id := range ids {
		addrs = append(addrs, fmt.Sprintf("10.0.0.%d:7000", id))
	}
	return addrs
}

// dns is an answer that a test changes.
type dns struct{ ids atomic.Value }

func answers(ids string) *dns {
	d := new(dns)
	d.ids.Store(ids)
	return d
}

func (d *dns) lookUp(context.Context) ([]string, error) { return ips(d.ids.Load().(string)), nil }

// openAtIPs opens instances that look up IP addresses, which may therefore be stale.
func openAtIPs(t *testing.T, network *memnet.Network, ids string, d *dns, change ...func(*Config)) (members []*member) {
	t.Helper()
	for i, addr := range ips(ids) {
		cfg := Config{ID: ids[i : i+1], Advertise: addr, Voters: 3, Discover: d.lookUp, Transport: network.Host(addr)}
		for _, change := range change {
			change(&cfg)
		}
		members = append(members, open(t, plan{Config: cfg}))
	}
	return members
}

// Only a seed that was looked up, and has just started, may be a neighbour. The waits do not add up.
func TestSeedListsWaitOnlyForAnAddressThatMayBeStale(t *testing.T) {
	for _, c := range []struct {
		lists        string
		written      bool
		seedAge, due time.Duration
	}{
		{lists: "a:a b:a c:a"},
		{lists: "a:bc b:ac c:ab"},
		{lists: "a:ab b:ab c:ab"},
		{lists: "a:b b:a c:ab"},
		{lists: "a:a b:ab c:ac", written: true},
		{lists: "a:b b:c c:c", written: true},
		{lists: "a: b:a c:a", seedAge: staleFor},
		{lists: "a:a b:ab c:ac", seedAge: 45 * time.Second, due: 15 * time.Second},
		{lists: "a: b:a c:b", due: staleFor},
		{lists: "a: b: c:ab", due: staleFor},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, said := memnet.New(1), new(lines)
			var members []*member
			for i, one := range strings.Fields(c.lists) {
				members = append(members, openAtIPs(t, network, one[:1], answers(one[2:]), func(cfg *Config) {
					cfg.Log = said.logger()
					if c.written {
						cfg.DiscoverNames = ips(one[2:])
					}
				})...)
				if i == 0 {
					time.Sleep(c.seedAge)
				}
			}
			began := time.Now()
			requireOneEnsemble(t, members...)
			t.Logf("%+v: %v", c, time.Since(began))
			if took := time.Since(began); took < c.due || took > c.due+4*time.Second {
				t.Errorf("%s: it took %v, want about %v", c.lists, took, c.due)
			}
			if advised := said.count(unprovenAdvice) > 0; advised != (c.due > 0) {
				t.Errorf("%s: the log has %s; want advice exactly if they wait", c.lists, said.b.String())
			}
		})
	}
}

func TestJoinThroughOneMemberWaitsUntilThatIsSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, began := memnet.New(1), time.Now()
		first := openAtIPs(t, network, "abc", answers("abc"))
		time.Sleep(staleFor / 2)
		for _, id := range []string{"d", "e"} {
			requireOneEnsemble(t, first[0], openAtIPs(t, network, id, answers("a"))[0])
			if at := time.Since(began); at < staleFor || at > staleFor+2*time.Second {
				t.Errorf("%s has joined after %v of a's life, want about %v", id, at, staleFor)
			}
		}
	})
}

// The new instances see a for a moment, and then discover only each other.
func TestOnlyAMemberThatStillRunsTurnsOutToBeAStranger(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, runs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			network, list := memnet.New(1), answers("axyz")
			old := openAtIPs(t, network, "abc", answers("abc"))
			requireOneEnsemble(t, old...)
			fresh := openAtIPs(t, network, "xyz", list)
			time.Sleep(5 * time.Second)
			list.ids.Store("xyz")
			wantNoBootstrap(t, fresh...)
			if !runs {
				old[0].Close()
			}
			for i, m := range fresh {
				m.Close()
				m.plan.Transport = network.Host(m.cfg.Advertise)
				fresh[i] = open(t, m.plan)
			}
			time.Sleep(staleFor)
			if !runs {
				time.Sleep(staleFor)
				wantNoBootstrap(t, fresh...)
			} else if got := fresh[0].peers.cluster(); got == "" || got == old[0].peers.cluster() {
				t.Errorf("x belongs to %q, and a to %q; want an ensemble of its own", got, old[0].peers.cluster())
			}
		})
	}
}

// Each side discovers all of its own members, and only two of the other's.
func TestEnsemblesAgreeOnWhichIsLarger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, here, there := memnet.New(1), answers("abc"), answers("wxyz")
		smaller, larger := openAtIPs(t, network, "abc", here), openAtIPs(t, network, "wxyz", there)
		requireOneEnsemble(t, smaller...)
		requireOneEnsemble(t, larger...)
		here.ids.Store("abcxy")
		time.Sleep(2 * splitBrainEvery)
		if err := errors.Join(smaller[0].Leases.Withheld(), larger[0].Leases.Withheld()); err != nil {
			t.Errorf("while the larger one may be a neighbour: got %v, want leases", err)
		}
		there.ids.Store("wxyzab")
		time.Sleep(2*splitBrainEvery + time.Second)
		checkYields(t, smaller[0], larger[0])
	})
}

func TestAnAddressThatOnlyOneInstanceListsHoldsUpTheBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		site := openAtIPs(t, network, "ab", answers("abc"))
		time.Sleep(time.Second)
		link := openAtIPs(t, network, "c", answers("abcx"))[0]
		time.Sleep(10 * time.Second)
		if why := link.Roles.Leaderless(); !strings.Contains(why, ips("x")[0]+": connection refused") {
			t.Errorf("c says %q, want that it waits for x", why)
		}
		requireOneEnsemble(t, append(openAtIPs(t, network, "xyz", answers("xyz")), site[0], link)...)
	})
}

// The seed discovers only itself. At first it may be a neighbour's, at a stale address.
func TestEmptiedOnlySeedReturnsToItsEnsemble(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, c := range []struct{ list, before, id, after string }{{"aa", "", "a", ""}, {"a", "d", "a", "e"}, {"a", "", "another", "de"}} {
		synctest.Test(t, func(t *testing.T) {
			network, list := memnet.New(1), answers(c.list)
			members := openAtIPs(t, network, "abc", list)
			requireOneEnsemble(t, members...)
			members[0].Close()
			members = append(members[1:], openAtIPs(t, network, c.before, list)...)
			time.Sleep(5 * time.Second)
			seed := openAtIPs(t, network, "a", list, func(cfg *Config) { cfg.ID = c.id })[0]
			time.Sleep(splitBrainEvery)
			members = append(members, openAtIPs(t, network, c.after, list)...)
			time.Sleep(staleFor - splitBrainEvery - time.Second)
			if why := seed.Roles.Leaderless(); seed.peers.cluster() != "" || !strings.Contains(why, awaitsLeader) {
				t.Fatalf("%+v: the seed says %q, want it to wait while its address may be stale", c, why)
			}
			time.Sleep(3 * splitBrainEvery)
			if seed.peers.cluster() == "" {
				t.Fatalf("%+v: the seed still waits, want it in the ensemble", c)
			}
			time.Sleep(time.Minute) // for the third vote
			requireOneEnsemble(t, append(members, seed)...)
		})
	}
}

// The list of abc leads to x, where a new installation then starts.
func TestLeaderCapturesNoNewNeighbour(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, c := range []struct{ list, later, theirs string }{{"abcx", "abcx", "x"}, {"x", "a", "x"}, {"x", "x", "xyz"}} {
		synctest.Test(t, func(t *testing.T) {
			network, here, there := memnet.New(1), answers("abc"), answers(c.theirs)
			ours := openAtIPs(t, network, "abc", here)
			requireOneEnsemble(t, ours...)
			here.ids.Store(c.list)
			theirs := openAtIPs(t, network, "x", there)
			time.Sleep(staleFor - time.Second)
			here.ids.Store(c.later)
			requireOneEnsemble(t, append(theirs, openAtIPs(t, network, "yz", there)...)...)
			if theirs[0].peers.cluster() == ours[0].peers.cluster() {
				t.Errorf("%+v: the neighbour has joined, want an ensemble of its own", c)
			}
		})
	}
}
