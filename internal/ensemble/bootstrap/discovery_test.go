// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
)

// This model checks discovery exhaustively. It tries every order in which
// instances probe each other, are paused or partitioned for any time, and
// restart without remembering their endorsements. The decisions come from the
// real code. Logs are never lost (P1).

// claim stands for a Ticket: its owner, and how many began to wait before it.
type claim struct{ who, age int8 }

// worldState is the state of all instances. Unused ones have no claim.
type worldState struct {
	endorses [4]claim
	heard    [4]uint8 // a bit for each instance that has endorsed it while it endorsed itself
	lost     [4]uint8 // of these, the ones that have restarted since
	gave     [4]uint8 // the instance that each has abandoned last
	left     [4]uint8 // those that each has abandoned, and endorsed others since
	with     [4]uint8 // the members that each has bootstrapped with; 0 if none
	again    int8     // how many have restarted, if that is limited
	log      [4]int8  // the bootstrapper of its log, counted from 1; 0 for no log
}

type discoveryModel struct {
	discovered []string // the others that each instance discovers, as letters
	voters     int
	again      int8 // how many restarts are allowed; -1 for any number
	names      [4]string
	claims     [4][10]Endorsement
	heard      [4]Probe // the probes of an instance; only one probes at a time
}

func (m *discoveryModel) start() {
	for i := range m.discovered {
		m.names[i] = string(rune('a' + i))
		for age := range m.claims[i] {
			m.claims[i][age] = Endorsement{Ticket: fmt.Sprint(age, m.names[i]), Addr: m.names[i], MayVote: true}
		}
	}
}

// tidy renumbers the claims to keep the state space small, and drops what no
// longer matters.
func (m *discoveryModel) tidy(w worldState) worldState {
	var there [10]bool
	for i := range m.discovered {
		if w.log[i] != 0 {
			w.endorses[i], w.heard[i], w.gave[i], w.left[i] = claim{}, 0, 0, 0
		}
		if w.endorses[i].who != int8(i) {
			w.heard[i] = 0
		}
		w.lost[i] &= w.heard[i]
		there[w.endorses[i].age] = true
	}
	for i := range m.discovered {
		n := int8(0)
		for age := int8(1); age <= w.endorses[i].age; age++ {
			if there[age] {
				n++
			}
		}
		w.endorses[i].age = n
	}
	return w
}

// probe returns j's response to i. That is its present state, or with said an
// earlier endorsement of i, or else no response.
func (m *discoveryModel) probe(w *worldState, i, j int, now, said bool) Probe {
	name := m.names[j]
	v := Probe{Addr: name, Instance: Instance{ID: name, Storage: name, Addr: name}, Err: state.ErrUnavailable}
	of := w.endorses[j]
	switch {
	case now && w.log[j] != 0:
		v.Instance.Cluster, v.LastIndex, v.Err = m.names[w.log[j]-1], 2, nil
		return v
	case now && w.with[j] != 0:
		v.LastIndex, v.Err = 1, nil
	case now:
		v.Err = nil
	case said:
		v.Err, of = nil, w.endorses[i]
	}
	if v.Err == nil {
		v.Endorses = m.endorsement(of)
	}
	return v
}

func (m *discoveryModel) endorsement(c claim) Endorsement { return m.claims[c.who][c.age] }

// endorseSelf has i endorse itself, with the newest ticket.
func (m *discoveryModel) endorseSelf(w *worldState, i int) {
	w.endorses[i], w.heard[i] = claim{int8(i), 9}, 0
}

func (m *discoveryModel) next(w worldState, to func(w worldState, i int, does string, j int)) {
	for i := range m.discovered {
		me := m.names[i]
		switch {
		case w.log[i] != 0:
			for j := range m.discovered {
				if w.log[j] == 0 && strings.Contains(m.discovered[j], me) {
					joins := w
					joins.log[j], joins.with[j] = w.log[i], 0
					to(joins, j, "joins", i)
				}
			}
			continue
		case w.with[i] != 0:
			m.elect(&w, i, to)
		}
		if w.with[i] != 0 && m.again != 0 {
			back := w
			back.with[i] = 0 // no other instance has its first entry
			m.endorseSelf(&back, i)
			if m.again > 0 {
				back.again++
			}
			if m.again < 0 || back.again <= m.again {
				to(back, i, "aborts its bootstrap", i)
			}
		}
		again := w
		again.with[i] = 0
		m.endorseSelf(&again, i)
		again.gave[i], again.left[i] = 0, 0
		if m.again >= 0 {
			again.again++
		}
		for j := range m.discovered { // it has a new data directory, so calls for the old one do not reach it
			again.with[j] &^= 1 << i
			again.gave[j] &^= 1 << i
			again.left[j] &^= 1 << i
			again.lost[j] |= 1 << i
		}
		if m.again < 0 || again.again <= m.again {
			to(again, i, "starts again", i)
		}
		if w.with[i] != 0 {
			continue
		}

		self := w.endorses[i].who == int8(i)
		for j := -1; j < len(m.discovered); j++ { // the instances that it discovers, endorses or was probed by; none at first
			if j == i || j >= 0 && !strings.Contains(m.discovered[i]+string('a'+rune(w.endorses[i].who)), m.names[j]) && !strings.Contains(m.discovered[j], me) || j >= 0 && w.log[j] != 0 {
				continue
			}
			probes := m.heard[:0]
			heard := w.heard[i]
			for k := range m.discovered {
				if k == i || k != j && !strings.Contains(m.discovered[i], m.names[k]) && int8(k) != w.endorses[i].who {
					continue
				}
				v := m.probe(&w, i, k, k == j, self && heard&(1<<k) != 0)
				probes = append(probes, v)
				if k == j {
					heard &^= 1 << k
					if self && v.LastIndex == 0 && w.endorses[k] == w.endorses[i] {
						heard |= 1 << k
					}
				}
			}
			v := Observe(m.endorsement(w.endorses[i]), probes)
			for _, patient := range []bool{false, true} {
				then := w
				then.heard[i] = heard
				if j >= 0 {
					then.lost[i] &^= 1 << j
				}
				switch v.Decide(m.endorsement(w.endorses[i]), self, patient, m.voters) {
				case Wait, Join:
					if j >= 0 {
						to(then, i, "hears", j)
					}
				case EndorseOldest:
					then.endorses[i] = w.endorses[j]
					then.gave[i], then.left[i] = 0, (w.left[i]|w.gave[i])&^(1<<w.endorses[j].who)
					to(then, i, "endorses", j)
				case EndorseSelf:
					rose := "abandons, because it has stepped back,"
					then.gave[i] = 1 << w.endorses[i].who
					if !v.EndorsedAnswers {
						rose = "gives up"
						then.heard, then.lost = [4]uint8{}, [4]uint8{} // that took long, and stale responses do not count
					}
					m.endorseSelf(&then, i)
					to(then, i, rose, int(w.endorses[i].who))
				case Bootstrap:
					then.with[i] = 1 << i
					for _, p := range v.Agreeing[:min(len(v.Agreeing), m.voters-1)] {
						then.with[i] |= 1 << (p.ID[0] - 'a')
					}
					then.with[i] &^= w.lost[i]
					to(then, i, "bootstraps", i)
				}
			}
		}
	}
}

// elect has a majority of its first voters elect a bootstrapper. A voter takes
// part if it has no log and has not abandoned that bootstrapper.
func (m *discoveryModel) elect(w *worldState, i int, to func(w worldState, i int, does string, j int)) {
	leads, votes := *w, 1
	for j := range m.discovered {
		if j != i && w.with[i]&(1<<j) != 0 && w.log[j] == 0 && w.with[j] == 0 && w.left[j]&(1<<i) == 0 {
			votes++
			leads.log[j] = int8(i) + 1
		}
	}
	if votes > m.voters/2 {
		leads.log[i], leads.with[i] = int8(i)+1, 0
		to(leads, i, "leads", i)
	}
}

// explore visits every reachable state. It returns a path to two ensembles, if
// there is one.
func (m *discoveryModel) explore() (n int, two, stuck string) {
	type step struct {
		from int
		i, j int
		does string
	}
	m.start()
	var first worldState
	for i := range m.discovered {
		first.endorses[i] = claim{int8(i), int8(i) + 1}
	}
	list, seen, came, back := []worldState{first}, map[worldState]int{first: 0}, []step{{}}, [][]int{nil}
	story := func(n int) string {
		var lines []string
		for ; n != 0; n = came[n].from {
			lines = append(lines, fmt.Sprintf("%s %s %s", m.names[came[n].i], came[n].does, m.names[came[n].j]))
		}
		slices.Reverse(lines)
		return strings.Join(lines, "\n")
	}
	var good []int
	for n := 0; n < len(list); n++ {
		logs := slices.Clone(list[n].log[:len(m.discovered)])
		slices.Sort(logs)
		logs = slices.Compact(logs)
		takesBack := m.again == 0 && list[n].with != [4]uint8{} // the model has no steps for this
		if len(logs) == 1 && logs[0] != 0 || takesBack {
			good = append(good, n)
		}
		if len(logs) > 2 || len(logs) == 2 && logs[0] != 0 {
			return len(list), story(n), ""
		}
		m.next(list[n], func(next worldState, i int, does string, j int) {
			next = m.tidy(next)
			at, met := seen[next]
			if !met {
				at = len(list)
				seen[next] = at
				list, came, back = append(list, next), append(came, step{n, i, j, does}), append(back, nil)
			}
			back[at] = append(back[at], n)
		})
	}
	fine := make([]bool, len(list))
	for ; len(good) > 0; good = good[1:] {
		if n := good[0]; !fine[n] {
			fine[n] = true
			good = append(good, back[n]...)
		}
	}
	if n := slices.Index(fine, false); n >= 0 {
		return len(list), "", fmt.Sprintf("%+v after\n%s", list[n], story(n))
	}
	return len(list), "", ""
}

var restarts = flag.Int("bootstrap.restarts", 0, "how often one of four instances restarts or aborts a bootstrap in TestDiscoveryModel: 1 takes minutes")

// Whatever happens, one ensemble forms, and all instances end up in it. Two can
// form only if one half discovers none of the other (P1, D26).
func TestDiscoveryModel(t *testing.T) {
	for name, m := range map[string]struct {
		discoveryModel
		two bool
	}{
		"three":                              {discoveryModel{discovered: []string{"bc", "ac", "ab"}, voters: 3, again: -1}, false},
		"three, one has a vote":              {discoveryModel{discovered: []string{"bc", "ac", "ab"}, voters: 1, again: -1}, false},
		"three, two have a vote":             {discoveryModel{discovered: []string{"bc", "ac", "ab"}, voters: 2, again: -1}, false},
		"four":                               {discoveryModel{discovered: []string{"bcd", "acd", "abd", "abc"}, voters: 3}, false},
		"four that each discover two others": {discoveryModel{discovered: []string{"bc", "cd", "ad", "ab"}, voters: 3}, false},
		"two halves that are apart":          {discoveryModel{discovered: []string{"b", "a", "d", "c"}, voters: 2}, true},
	} {
		t.Run(name, func(t *testing.T) {
			if m.voters < len(m.discovered) && !m.two && m.again == 0 {
				testsize.LongOnly(t, "it explores several hundred thousand states")
			}
			if m.again == 0 {
				m.again = int8(*restarts)
			}
			n, two, stuck := m.explore()
			if (two != "") != m.two {
				t.Errorf("two ensembles after\n%s\nwant two: %t", two, m.two)
			}
			if stuck != "" && m.again <= 0 { // else it may need one more
				t.Errorf("the instances can no longer form one ensemble: %s", stuck)
			}
			t.Logf("%d situations", n)
		})
	}
}

// TestDecideByProbes checks whom instance c endorses next. Of the tickets, a's
// is the oldest and c's the newest.
func TestDecideByProbes(t *testing.T) {
	claim := func(id string) Endorsement {
		return Endorsement{Ticket: Ticket(time.Unix(int64(id[0]), 0), "disk-"+id, true), Addr: id, MayVote: true}
	}
	endorses := func(id, whom string) Probe {
		return Probe{Addr: id, Instance: Instance{ID: id, Storage: "disk-" + id, Addr: id}, Endorses: claim(whom)}
	}
	silent := Probe{Addr: "a", Err: errors.New("timeout")}
	for _, tc := range []struct {
		name, own string
		probes    []Probe
		timedOut  bool
		want      Step
		oldest    string
	}{
		{"the oldest of two claims", "c", []Probe{endorses("b", "b"), endorses("a", "a")}, false, EndorseOldest, "a"},
		{"in either order", "c", []Probe{endorses("a", "a"), endorses("b", "b")}, false, EndorseOldest, "a"},
		{"not one that has stepped back", "c", []Probe{endorses("b", "b"), endorses("a", "b")}, false, EndorseOldest, "b"},
		{"all endorse this one", "c", []Probe{endorses("a", "c"), endorses("b", "c")}, false, Bootstrap, ""},
		{"the endorsed one stands", "a", []Probe{endorses("a", "a"), endorses("b", "a")}, true, Wait, "a"},
		{"it steps back", "b", []Probe{endorses("b", "a")}, false, EndorseSelf, ""},
		{"it is silent", "a", []Probe{silent, endorses("b", "a")}, false, Wait, ""},
		{"for too long", "a", []Probe{silent, endorses("b", "a")}, true, EndorseSelf, ""},
	} {
		v := Observe(claim(tc.own), tc.probes)
		if got := v.Decide(claim(tc.own), tc.own == "c", tc.timedOut, 3); got != tc.want || v.Oldest.Addr != tc.oldest {
			t.Errorf("%s: step %d and oldest %q, want %d and %q", tc.name, got, v.Oldest.Addr, tc.want, tc.oldest)
		}
	}
}

// The members may still name a leader whose address now belongs to a stranger.
func TestJoinGoesOnlyToAddressesThatHaveAnswered(t *testing.T) {
	for leader, want := range map[string][]string{"": {"b", "c"}, "c": {"c", "b"}, "a": {"b", "c"}} {
		var members []Probe
		for _, addr := range []string{"b", "c"} {
			members = append(members, Probe{Addr: addr, Report: Report{Prevails: true, Leader: leader}})
		}
		v := Observe(Endorsement{}, members)
		if got := v.JoinThrough(); !slices.Equal(got, want) {
			t.Errorf("with the leader at %q: got %q, want %q", leader, got, want)
		}
	}
}
