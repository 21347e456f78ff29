// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// openBesideLostSeeds opens an ensemble of the members, which then discover only the seeds.
func openBesideLostSeeds(t *testing.T, network *memnet.Network, members, seeds string) []*member {
	t.Helper()
	list := answers(members)
	opened := openAtIPs(t, network, members, list)
	requireOneEnsemble(t, opened...)
	list.ids.Store(seeds)
	return opened
}

// Both seeds return empty. With a new instance they would be enough to bootstrap.
func TestEmptiedSeedsReturnToTheirEnsemble(t *testing.T) {
	for _, lists := range [][2]string{{"ab", "ab"}, {"bc", "ac"}} {
		synctest.Test(t, func(t *testing.T) {
			network, seeds := memnet.New(1), lists[0]
			if lists[0] != lists[1] { // each seed leaves itself out, and the third is down
				seeds = "abc"
			}
			old := openBesideLostSeeds(t, network, "xyz", seeds)
			fresh := append(openAtIPs(t, network, "a", answers(lists[0])), openAtIPs(t, network, "b", answers(lists[1]))...)
			time.Sleep(splitBrainEvery + time.Second)
			fresh = append(fresh, openAtIPs(t, network, "d", answers(seeds))...)
			time.Sleep(staleFor - splitBrainEvery - 2*time.Second)
			if why := fresh[0].Roles.Leaderless(); fresh[0].peers.cluster() != "" || !strings.Contains(why, awaitsLeader) {
				t.Fatalf("%q: a seed says %q, want it to wait while its address may be stale", lists, why)
			}
			time.Sleep(3 * splitBrainEvery)
			for _, m := range fresh {
				if got, want := m.peers.cluster(), old[0].peers.cluster(); got != want {
					t.Errorf("%q: %s belongs to %q, want %q", lists, m.cfg.ID, got, want)
				}
			}
		})
	}
}

// The seeds have bootstrapped before the leader has called. No list leads to the old ensemble.
func TestSmallerSideOfLostSeedsYields(t *testing.T) {
	cases := []struct{ old, fresh, seeds string }{{"wxyz", "abc", "a"}, {"xyz", "abcd", "ab"}, {"vwxyz", "abcd", "abc"}}
	for _, c := range cases[:testsize.Pick(1, len(cases))] {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			smaller := openAtIPs(t, network, c.fresh, answers(c.seeds))
			requireOneEnsemble(t, smaller...)
			larger := openBesideLostSeeds(t, network, c.old, c.seeds)
			if len(larger) < len(smaller) {
				smaller, larger = larger, smaller
			}
			time.Sleep(2*staleFor + 3*splitBrainEvery)
			for range 2 * splitBrainEvery / time.Second {
				checkYields(t, smaller[0], larger[0])
				time.Sleep(time.Second)
			}
		})
	}
}

func TestFailedLookupsEndNoSplitBrain(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, c := range []struct{ old, fresh string }{{"wxyz", "abc"}, {"xyz", "abcd"}} {
		synctest.Test(t, func(t *testing.T) {
			network, list, oldList := memnet.New(1), answers("ab"), answers(c.old)
			smaller, larger := openAtIPs(t, network, c.fresh, list), openAtIPs(t, network, c.old, oldList)
			requireOneEnsemble(t, smaller...)
			requireOneEnsemble(t, larger...)
			if len(larger) < len(smaller) {
				smaller, larger = larger, smaller
			}
			oldList.ids.Store("ab")
			time.Sleep(2*staleFor + 3*splitBrainEvery)
			list.ids.Store("")
			oldList.ids.Store("")
			for range staleFor / time.Second {
				checkYields(t, smaller[0], larger[0])
				time.Sleep(time.Second)
			}
		})
	}
}

// The new leader of the seeds' ensemble has not found the rival itself.
func TestSeedsGoOnYieldingUnderANewLeader(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		fresh := openAtIPs(t, network, "abc", answers("a"))
		requireOneEnsemble(t, fresh...)
		old := openBesideLostSeeds(t, network, "wxyz", "a")
		time.Sleep(2*staleFor + 3*splitBrainEvery)
		next := fresh[1]
		if next.Roles.Leading() {
			next = fresh[2]
		}
		if err := next.Membership.Transfer(t.Context(), "op", next.cfg.ID); err != nil {
			t.Fatal(err)
		}
		for range staleFor / time.Second {
			checkYields(t, next, old[0])
			time.Sleep(time.Second)
		}
	})
}

// The list of a larger neighbour leads to two of our members: beside one of its own, or for less than a minute.
func TestNeighbourWithAWrongListStopsNoEnsemble(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, lists := range []string{"abw ab wx", "abw abw abw", "aq aq aq aq"} {
		synctest.Test(t, func(t *testing.T) {
			network, list := memnet.New(1), answers("wxyz")
			ours := openAtIPs(t, network, "abc", answers("abc"))
			theirs := openAtIPs(t, network, "wxyz", list)
			requireOneEnsemble(t, ours...)
			requireOneEnsemble(t, theirs...)
			for ids := range strings.FieldsSeq(lists) {
				list.ids.Store(ids)
				for range staleFor/time.Second - 1 {
					if err := errors.Join(ours[0].Leases.Withheld(), theirs[0].Leases.Withheld()); err != nil {
						t.Fatalf("%s: got %v, want leases", lists, err)
					}
					time.Sleep(time.Second)
				}
			}
			list.ids.Store("wx")
			time.Sleep(2 * staleFor)
			for _, m := range append(ours, theirs...) {
				if callers := m.health.strangers.list(); len(callers) > 0 {
					t.Errorf("%s: %q still call %s, want the two to leave each other alone", lists, callers, m.cfg.ID)
				}
			}
		})
	}
}

// The dial to the third seed hangs for as long as the leader searches.
func TestSilentSeedKeepsNoOtherOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		network.Host(ips("c")[0])
		network.Isolate(ips("c")[0])
		old := openBesideLostSeeds(t, network, "xyz", "abc")
		fresh := openAtIPs(t, network, "ab", answers("abc"))
		time.Sleep(2 * staleFor)
		for _, m := range fresh {
			if got, want := m.peers.cluster(), old[0].peers.cluster(); got != want {
				t.Errorf("%s belongs to %q, want %q", m.cfg.ID, got, want)
			}
		}
	})
}

// A larger neighbour looks up our name by mistake. That returns all our members.
func TestNeighbourWithOurListStopsNoEnsemble(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for name, lists := range map[string]string{
		"at rest":         "abc abc abc abc abc",
		"in a rollout":    "abc ab ac bc ab",
		"other addresses": "ABC ABC ABC ABC ABC",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, list, theirList := memnet.New(1), answers("abc"), answers("wxyz")
				aliases := func(c *Config) {
					for i, alias := range ips("ABC") {
						c.Transport = aliased{c.Transport, alias, ips("abc")[i]}
					}
				}
				ours, theirs := openAtIPs(t, network, "abc", list, aliases), openAtIPs(t, network, "wxyz", theirList, aliases)
				requireOneEnsemble(t, ours...)
				requireOneEnsemble(t, theirs...)
				for ids := range strings.FieldsSeq(lists) {
					list.ids.Store(ids)
					theirList.ids.Store(ids)
					for range staleFor/time.Second - 1 {
						if err := ours[0].Leases.Withheld(); err != nil {
							t.Fatalf("got %v, want leases", err)
						}
						time.Sleep(time.Second)
					}
				}
			})
		})
	}
}
