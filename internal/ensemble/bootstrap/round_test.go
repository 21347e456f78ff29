// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func addresses(n int) (addrs []string) {
	for i := range n {
		addrs = append(addrs, fmt.Sprintf("i%03d", i))
	}
	return addrs
}

// claimOf is the endorsement of an instance. Those with lower addresses are older.
func claimOf(addr string) Endorsement {
	return Endorsement{Ticket: "t" + addr, Addr: addr, MayVote: true}
}

func endorsing(addr, endorsed string, report Report) Probe {
	return Probe{Addr: addr, Instance: Instance{ID: addr, Storage: addr, Addr: addr}, Endorses: claimOf(endorsed), Report: report}
}

func (r Round) run(answer func(addr string) Probe) (probes []Probe) {
	r.Pending = slices.Clone(r.Pending)
	for wave := r.Next(nil); len(wave) > 0; wave = r.Next(probes) {
		for _, addr := range wave {
			probes = append(probes, answer(addr))
		}
	}
	return probes
}

func TestRoundProbesOnlyWhatItMust(t *testing.T) {
	all := addresses(100)
	oldest, others := all[0], all[1:]
	fleet := func(report Report) func(string) Probe {
		return func(addr string) Probe {
			if addr == oldest {
				return endorsing(addr, addr, report)
			}
			return endorsing(addr, oldest, Report{})
		}
	}
	members := func(report Report) func(string) Probe {
		return func(addr string) Probe {
			return Probe{Addr: addr, Status: Status{LastIndex: 2}, Report: report, Instance: Instance{Cluster: "c"}, Unproven: true}
		}
	}
	oneStale := func(addr string) Probe {
		if addr == others[0] {
			return members(Report{Prevails: true})(addr)
		}
		return endorsing(addr, addr, Report{})
	}
	silent := func(addr string) Probe { return Probe{Addr: addr, Err: errors.New("silent")} }
	newcomer := Round{Own: claimOf("new"), Self: true, Pending: append(slices.Clone(others), oldest)}
	endorser := Round{Own: claimOf(oldest), Pending: all, Covered: all}
	for name, c := range map[string]struct {
		round  Round
		answer func(string) Probe
		want   int
	}{
		"the bootstrapper":                     {Round{Own: claimOf(oldest), Self: true, Pending: others}, fleet(Report{}), 99},
		"a newcomer is led to the oldest":      {newcomer, fleet(Report{Covers: all}), 3},
		"the oldest lacks ten addresses":       {newcomer, fleet(Report{Covers: all[:90]}), 13},
		"the oldest covers no addresses":       {newcomer, fleet(Report{}), 100},
		"an endorser":                          {endorser, fleet(Report{Covers: all}), 2},
		"the endorsed one has lost addresses":  {endorser, fleet(Report{Covers: all[:90]}), 12},
		"the endorsed one is silent":           {endorser, silent, 2},
		"all are silent":                       {newcomer, silent, 100},
		"an ensemble":                          {newcomer, members(Report{Prevails: true}), 2},
		"one member with another list":         {newcomer, oneStale, 100},
		"an ensemble that may not be the only": {newcomer, members(Report{}), 100},
		"a few instances":                      {Round{Own: claimOf(oldest), Pending: all[:Few]}, fleet(Report{Covers: all}), Few},
	} {
		if got := len(c.round.run(c.answer)); got != c.want {
			t.Errorf("%s: %d probes, want %d", name, got, c.want)
		}
	}
}

// Whatever the others answer, an instance bootstraps only after it has probed
// every address. It endorses another only if that one probes all the rest (P1).
func TestRoundLeavesNoAddressUnprobed(t *testing.T) {
	steps := map[Step]int{}
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 1))
		all := addresses(6 + random.IntN(30))
		self := all[random.IntN(3)]
		pending := slices.DeleteFunc(slices.Clone(all), func(addr string) bool { return addr == self })
		random.Shuffle(len(pending), func(i, j int) { pending[i], pending[j] = pending[j], pending[i] })
		probes := Round{Own: claimOf(self), Self: true, Pending: pending}.run(func(addr string) Probe {
			switch random.IntN(60) {
			case 0:
				return Probe{Addr: addr, Err: errors.New("silent")}
			case 1: // it has got a log between its status and its report
				return endorsing(addr, self, Report{Prevails: true})
			}
			if addr < self && random.IntN(2) == 0 {
				return endorsing(addr, addr, Report{Covers: all[random.IntN(len(all)):]})
			}
			return endorsing(addr, self, Report{})
		})
		v := Observe(claimOf(self), probes)
		step := v.Decide(claimOf(self), true, false, 3)
		steps[step]++
		for _, addr := range pending {
			probed := slices.ContainsFunc(probes, func(p Probe) bool { return p.Addr == addr })
			left := slices.ContainsFunc(probes, func(p Probe) bool { return p.Addr < self && slices.Contains(p.Covers, addr) })
			if !probed && (step == Bootstrap || step == EndorseOldest && !left) {
				t.Fatalf("seed %d: step %d, and nobody probes %s", seed, step, addr)
			}
		}
	}
	if steps[Bootstrap] == 0 || steps[EndorseOldest] == 0 || steps[Join] == 0 {
		t.Errorf("the steps were %v; want Bootstrap, EndorseOldest and Join among them", steps)
	}
}

func TestReasonOfAFleet(t *testing.T) {
	var probes []Probe
	for _, addr := range addresses(50) {
		probes = append(probes, Probe{Addr: addr, Err: errors.New("silent")})
	}
	v := Observe(claimOf("a"), probes)
	why := v.Reason(3)
	if !strings.HasSuffix(why.Text, "i009: silent; and 40 more") {
		t.Errorf("got %v, want it to end with i009 and 40 more", why)
	}
	v = Observe(claimOf("a"), []Probe{endorsing("a", "a", Report{Reason: why})})
	if v.Reason(3) != why {
		t.Errorf("an endorser says %v, want %v", v.Reason(3), why)
	}
}

// An observer among Peers probes the voters, and in time every other observer.
func TestObserversAmongPeersTakeTurns(t *testing.T) {
	var peers []Peer
	for i, id := range addresses(43) {
		peers = append(peers, Peer{ID: id, Voter: i < 3})
	}
	if got := ToProbe(peers, "i000", 0); !slices.Equal(got, peers) {
		t.Errorf("a voter probes %v, want %v", got, peers)
	}
	met := map[string]bool{}
	for second := range time.Duration(10) {
		got := ToProbe(peers, "i020", second*time.Second)
		if len(got) != 3+Few || !slices.Equal(got[:3], peers[:3]) {
			t.Fatalf("an observer probes %v, want the first 3 peers and %d more", got, Few)
		}
		for _, p := range got {
			met[p.ID] = true
		}
	}
	if len(met) != len(peers) {
		t.Errorf("it has probed %d of %d, want all", len(met), len(peers))
	}
}
