// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
)

// How instances without a list of members found an ensemble, exhausted: every order in which they ask each other, are paused or cut off, for any
// time, and start again with no memory of what they said. The decisions are those of the product. Logs are not lost (P1).

// claim names a Ticket: who that is, and how many began to wait before.
type claim struct{ who, age int8 }

// crowd is where all instances stand. Unused ones have no claim.
type crowd struct {
	backs [4]claim
	heard [4]uint8 // who has told each, while it backed itself, that it backs it: a bit for each
	lost  [4]uint8 // of these, who has started again since
	gave  [4]uint8 // whom each has given up last
	left  [4]uint8 // whom each has given up, and has backed others since
	with  [4]uint8 // with whom each has founded; 0 if it has not
	again int8     // how many have started again, if that is limited
	log   [4]int8  // who has founded the ensemble whose log it has, counted from 1; 0 for no log
}

type gatherModel struct {
	shown  []string // the others that each instance is shown, by letters
	voters int
	again  int8 // how often any of them may start again; -1 for any number
	names  [4]string
	claims [4][10]Endorsement
	heard  [4]Probe // what an instance hears: one at a time does
}

func (m *gatherModel) start() {
	for i := range m.shown {
		m.names[i] = string(rune('a' + i))
		for age := range m.claims[i] {
			m.claims[i][age] = Endorsement{Ticket: fmt.Sprint(age, m.names[i]), Addr: m.names[i], MayVote: true}
		}
	}
}

// tidy counts the claims anew, so that there are few, and forgets what has no meaning any more.
func (m *gatherModel) tidy(w crowd) crowd {
	var there [10]bool
	for i := range m.shown {
		if w.log[i] != 0 {
			w.backs[i], w.heard[i], w.gave[i], w.left[i] = claim{}, 0, 0, 0
		}
		if w.backs[i].who != int8(i) {
			w.heard[i] = 0
		}
		w.lost[i] &= w.heard[i]
		there[w.backs[i].age] = true
	}
	for i := range m.shown {
		n := int8(0)
		for age := int8(1); age <= w.backs[i].age; age++ {
			if there[age] {
				n++
			}
		}
		w.backs[i].age = n
	}
	return w
}

// voice is what i hears from j now; or, with said, that j backs i; or else nothing.
func (m *gatherModel) voice(w *crowd, i, j int, now, said bool) Probe {
	name := m.names[j]
	v := Probe{Addr: name, Instance: Instance{ID: name, Storage: name, Addr: name}, Err: state.ErrUnavailable}
	of := w.backs[j]
	switch {
	case now && w.log[j] != 0:
		v.Instance.Cluster, v.LastIndex, v.Err = m.names[w.log[j]-1], 2, nil
		return v
	case now && w.with[j] != 0:
		v.LastIndex, v.Err = 1, nil
	case now:
		v.Err = nil
	case said:
		v.Err, of = nil, w.backs[i]
	}
	if v.Err == nil {
		v.Endorses = m.backing(of)
	}
	return v
}

func (m *gatherModel) backing(c claim) Endorsement { return m.claims[c.who][c.age] }

// stand makes i a founder that has waited for less than anybody else.
func (m *gatherModel) stand(w *crowd, i int) {
	w.backs[i], w.heard[i] = claim{int8(i), 9}, 0
}

func (m *gatherModel) next(w crowd, to func(w crowd, i int, does string, j int)) {
	for i := range m.shown {
		me := m.names[i]
		switch {
		case w.log[i] != 0:
			for j := range m.shown {
				if w.log[j] == 0 && strings.Contains(m.shown[j], me) {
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
			back.with[i] = 0 // nobody else has the entry that it wrote
			m.stand(&back, i)
			if m.again > 0 {
				back.again++
			}
			if m.again < 0 || back.again <= m.again {
				to(back, i, "takes back what it has founded", i)
			}
		}
		again := w
		again.with[i] = 0
		m.stand(&again, i)
		again.gave[i], again.left[i] = 0, 0
		if m.again >= 0 {
			again.again++
		}
		for j := range m.shown { // it has another storage now, and whoever means the old one does not reach it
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

		self := w.backs[i].who == int8(i)
		for j := -1; j < len(m.shown); j++ { // whom it hears now: one that it is shown, or backs, or that has asked it; nobody at first
			if j == i || j >= 0 && !strings.Contains(m.shown[i]+string('a'+rune(w.backs[i].who)), m.names[j]) && !strings.Contains(m.shown[j], me) || j >= 0 && w.log[j] != 0 {
				continue
			}
			voices := m.heard[:0]
			heard := w.heard[i]
			for k := range m.shown {
				if k == i || k != j && !strings.Contains(m.shown[i], m.names[k]) && int8(k) != w.backs[i].who {
					continue
				}
				v := m.voice(&w, i, k, k == j, self && heard&(1<<k) != 0)
				if voices = append(voices, v); k == j {
					heard &^= 1 << k
					if self && v.LastIndex == 0 && w.backs[k] == w.backs[i] {
						heard |= 1 << k
					}
				}
			}
			v := Observe(m.backing(w.backs[i]), voices)
			for _, patient := range []bool{false, true} {
				then := w
				then.heard[i] = heard
				if j >= 0 {
					then.lost[i] &^= 1 << j
				}
				switch v.Decide(m.backing(w.backs[i]), self, patient, m.voters) {
				case Wait, Join:
					if j >= 0 {
						to(then, i, "hears", j)
					}
				case EndorseOldest:
					then.backs[i] = w.backs[j]
					then.gave[i], then.left[i] = 0, (w.left[i]|w.gave[i])&^(1<<w.backs[j].who)
					to(then, i, "backs", j)
				case EndorseSelf:
					rose := "leaves, because it stands no more,"
					then.gave[i] = 1 << w.backs[i].who
					if !v.EndorsedAnswers {
						rose = "gives up"
						then.heard, then.lost = [4]uint8{}, [4]uint8{} // that took long, and nobody goes by what it has heard long ago
					}
					m.stand(&then, i)
					to(then, i, rose, int(w.backs[i].who))
				case Bootstrap:
					then.with[i] = 1 << i
					for _, p := range v.Agreeing[:min(len(v.Agreeing), m.voters-1)] {
						then.with[i] |= 1 << (p.ID[0] - 'a')
					}
					then.with[i] &^= w.lost[i]
					to(then, i, "founds", i)
				}
			}
		}
	}
}

// elect has a founder elected by a majority of those with whom it has founded: who has no log, and has not given it up.
func (m *gatherModel) elect(w *crowd, i int, to func(w crowd, i int, does string, j int)) {
	leads, votes := *w, 1
	for j := range m.shown {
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

// explore goes through all that can come about. It returns how two ensembles do, if they can.
func (m *gatherModel) explore() (n int, two, stuck string) {
	type step struct {
		from int
		i, j int
		does string
	}
	m.start()
	var first crowd
	for i := range m.shown {
		first.backs[i] = claim{int8(i), int8(i) + 1}
	}
	list, seen, came, back := []crowd{first}, map[crowd]int{first: 0}, []step{{}}, [][]int{nil}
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
		logs := slices.Clone(list[n].log[:len(m.shown)])
		slices.Sort(logs)
		logs = slices.Compact(logs)
		takesBack := m.again == 0 && list[n].with != [4]uint8{} // which this model has no steps for
		if len(logs) == 1 && logs[0] != 0 || takesBack {
			good = append(good, n)
		}
		if len(logs) > 2 || len(logs) == 2 && logs[0] != 0 {
			return len(list), story(n), ""
		}
		m.next(list[n], func(next crowd, i int, does string, j int) {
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

var restarts = flag.Int("gather.again", 0, "how often one of four instances starts again in TestGatherModel, or takes a founding back: 1 takes minutes")

// P1, D42: one ensemble comes about, whatever happens, and all are in it in the end. There can be two only if one half is shown nothing of the other.
func TestGatherModel(t *testing.T) {
	for name, m := range map[string]struct {
		gatherModel
		two bool
	}{
		"three":                     {gatherModel{shown: []string{"bc", "ac", "ab"}, voters: 3, again: -1}, false},
		"three, one has a vote":     {gatherModel{shown: []string{"bc", "ac", "ab"}, voters: 1, again: -1}, false},
		"three, two have a vote":    {gatherModel{shown: []string{"bc", "ac", "ab"}, voters: 2, again: -1}, false},
		"four":                      {gatherModel{shown: []string{"bcd", "acd", "abd", "abc"}, voters: 3}, false},
		"four, shown two others":    {gatherModel{shown: []string{"bc", "cd", "ad", "ab"}, voters: 3}, false},
		"two halves that are apart": {gatherModel{shown: []string{"b", "a", "d", "c"}, voters: 2}, true},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && m.voters < len(m.shown) && !m.two && m.again == 0 {
				t.Skip("some hundred thousand situations")
			}
			if m.again == 0 {
				m.again = int8(*restarts)
			}
			n, two, stuck := m.explore()
			if (two != "") != m.two {
				t.Errorf("two ensembles after\n%s", two)
			}
			if stuck != "" && m.again <= 0 { // else it may need one more
				t.Errorf("they cannot come together any more: %s", stuck)
			}
			t.Logf("%d situations", n)
		})
	}
}
