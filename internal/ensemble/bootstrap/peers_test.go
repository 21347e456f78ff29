// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// The rules of founding and joining, exhausted: three first voters, and a newcomer whose Peers list itself beside them. Every
// order in which answers come, get lost or are late is gone through, and in which members decide, are patient, crash and start
// again. What a member acts on may be out of date by then. The decisions are those of the product. Disks are not lost (P1).

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// situation is where all members stand.
type situation struct {
	log   [4]logOf
	heard [4][4]logOf // what each was told by the others since it started
}

// logOf says what a log is: "" not known, otherwise one of these, or the name of an ensemble.
type logOf string

const (
	noLog    logOf = "none"
	founding logOf = "founding"
)

var modelNames = []string{"a", "b", "c", "newcomer"}

const newcomer = 3

func (l logOf) last() uint64 {
	return map[logOf]uint64{noLog: 0, founding: 1, "": 0}[l] + 2*min(1, uint64(len(l.ensemble())))
}

func (l logOf) ensemble() string {
	if l == "" || l == noLog || l == founding {
		return ""
	}
	return string(l)
}

// foundingModel has the rules by which one situation leads to another.
type foundingModel struct {
	lists [4]string // the members' Peers, a letter for each
}

func (m *foundingModel) peers(i int) (peers []Peer) {
	for _, r := range m.lists[i] {
		peers = append(peers, Peer{ID: modelNames[strings.IndexRune("abcn", r)], Voter: true})
	}
	return peers
}

// counts how many of the first voters have one of these logs.
func (w *situation) counts(logs ...logOf) (n int) {
	for _, l := range w.log[:newcomer] {
		if slices.Contains(logs, l) {
			n++
		}
	}
	return n
}

// next calls fn with every situation that can come next.
func (m *foundingModel) next(w situation, fn func(what string, w situation)) {
	for i, name := range modelNames {
		again := w
		again.heard[i] = [4]logOf{}
		fn(name+" starts again", again)
		switch mine := w.log[i]; {
		case mine == noLog:
			answers := map[string]Status{name: {Members: List(m.peers(i))}}
			for j, other := range modelNames {
				if h := w.heard[i][j]; h != "" {
					answers[other] = Status{LastIndex: h.last(), Members: List(m.peers(j))}
				}
			}
			c := Count(m.peers(i), answers)
			for _, patient := range []bool{false, true} {
				if c.MayBootstrap(patient) {
					founds := w
					founds.log[i], founds.heard[i] = founding, [4]logOf{}
					fn(fmt.Sprintf("%s founds with %q, without %q", name, c.Present, c.Silent), founds)
				}
			}
			for j, other := range modelNames {
				if now := w.log[j]; i != j && strings.ContainsRune(m.lists[i], rune("abcn"[j])) && w.heard[i][j] != now {
					hears := w
					hears.heard[i][j] = now
					fn(name+" hears "+other, hears)
				}
			}
		case i == newcomer:
		case mine == founding && w.counts(noLog, founding) >= 2:
			// It is elected: who has no ensemble's log votes for it. Its first entry gives the ensemble its name, once a majority has it.
			for j := range newcomer {
				if i != j && w.log[j].last() < 2 {
					leads := w
					leads.log[i] = logOf("of " + name)
					leads.log[j], leads.heard[j] = leads.log[i], [4]logOf{}
					fn(name+" leads, with "+modelNames[j], leads)
				}
			}
		case mine != founding && w.counts(mine) >= 2:
			for j, other := range modelNames { // also a newcomer that was added, which has no log of its own
				if l := w.log[j]; l == noLog || l == founding && j != newcomer {
					sends := w
					sends.log[j], sends.heard[j] = mine, [4]logOf{}
					fn(name+" sends its log to "+other, sends)
				}
			}
		}
	}
}

// explore goes through all situations. It returns how many there are, and how one comes about that ok refuses, or from which no
// good end can be reached any more.
func (m *foundingModel) explore(ok, good func(w *situation) bool) (n int, bad, stuck string) {
	type step struct {
		from int
		what string
	}
	first := situation{log: [4]logOf{noLog, noLog, noLog, noLog}}
	list, seen, came, back := []situation{first}, map[situation]int{first: 0}, []step{{}}, [][]int{nil}
	story := func(n int) string {
		var lines []string
		for ; n != 0; n = came[n].from {
			lines = append(lines, came[n].what)
		}
		slices.Reverse(lines)
		return strings.Join(lines, "\n")
	}
	var queue []int
	for n := 0; n < len(list); n++ {
		if !ok(&list[n]) {
			return len(list), story(n), ""
		}
		if good(&list[n]) {
			queue = append(queue, n)
		}
		m.next(list[n], func(what string, next situation) {
			i, met := seen[next]
			if !met {
				i = len(list)
				seen[next] = i
				list, came, back = append(list, next), append(came, step{n, what}), append(back, nil)
			}
			back[i] = append(back[i], n)
		})
	}
	fine := make([]bool, len(list))
	for ; len(queue) > 0; queue = queue[1:] {
		if n := queue[0]; !fine[n] {
			fine[n] = true
			queue = append(queue, back[n]...)
		}
	}
	if n := slices.Index(fine, false); n >= 0 {
		stuck = fmt.Sprintf("%v after\n%s", list[n].log, story(n))
	}
	return len(list), "", stuck
}

// oneEnsemble tells whether all that belong to an ensemble belong to the same, and the newcomer to none that it founded.
func oneEnsemble(w *situation) bool {
	name := ""
	for _, l := range w.log {
		if e := l.ensemble(); e != "" && name != "" && e != name {
			return false
		} else if e != "" {
			name = e
		}
	}
	return w.log[newcomer] != founding
}

func together(w *situation) bool {
	return w.log[0].ensemble() != "" && w.log == [4]logOf{w.log[0], w.log[0], w.log[0], w.log[0]}
}

// P1, D26: one ensemble comes about, whatever happens, and all are in it in the end; with different Peers at most one does.
func TestFoundingModel(t *testing.T) {
	for name, m := range map[string]foundingModel{
		"three and a newcomer": {lists: [4]string{"abc", "abc", "abc", "abcn"}},
		"one list is shorter":  {lists: [4]string{"abc", "ab", "abc", "abcn"}},
		"one list is longer":   {lists: [4]string{"abc", "abcn", "abc", "abcn"}},
	} {
		t.Run(name, func(t *testing.T) {
			n, bad, stuck := m.explore(oneEnsemble, together)
			if bad != "" {
				t.Errorf("two ensembles after\n%s", bad)
			}
			if stuck != "" {
				t.Errorf("they cannot come together any more: %s", stuck)
			}
			t.Logf("%d situations", n)
		})
	}
}

// What the founders answer decides whether an ensemble is founded, at once or after a while, and whom there is to join (D26).
func TestCount(t *testing.T) {
	const list = "a, b, c, d, o (observer)"
	fresh, other := Status{Members: list, Peers: list}, Status{Members: "a, b", Peers: "a, b"}
	for name, c := range map[string]struct {
		answers map[string]Status
		want    string // present, silent, settled, inviting and differ
		founds  string
	}{
		"all are there":                {map[string]Status{"a": fresh, "b": {LastIndex: 1, Members: list}, "c": {}, "d": fresh}, "{[b a c d] [] [] 0 []}", "at once"},
		"one is silent":                {map[string]Status{"a": fresh, "b": fresh, "c": fresh, "o": fresh}, "{[b a c] [d] [] 0 []}", "later"},
		"half of them are":             {map[string]Status{"a": fresh, "b": fresh}, "{[b a] [c d] [] 0 []}", "never"},
		"one was given another list":   {map[string]Status{"a": fresh, "b": fresh, "c": other, "d": fresh}, "{[b a d] [] [] 0 [c: a, b]}", "never"},
		"an observer was":              {map[string]Status{"a": fresh, "b": fresh, "c": fresh, "d": fresh, "o": other}, "{[b a c d] [] [] 0 [o: a, b]}", "never"},
		"one has founded with others":  {map[string]Status{"a": fresh, "b": fresh, "c": {LastIndex: 1, Members: "c, x", Peers: list}, "d": fresh}, "{[b a d] [] [] 0 [c: c, x]}", "never"},
		"there is an ensemble already": {map[string]Status{"a": fresh, "b": fresh, "c": {LastIndex: 2, Members: "c"}, "d": {LastIndex: 9, Members: "d", Peers: list}}, "{[b a] [] [c d] 1 []}", "never"},
	} {
		got := Count([]Peer{{"b", "", true}, {"a", "", true}, {"c", "", true}, {"d", "", true}, {"o", "", false}}, c.answers)
		founds := "never"
		if got.MayBootstrap(false) {
			founds = "at once"
		} else if got.MayBootstrap(true) {
			founds = "later"
		}
		if fmt.Sprint(got) != c.want || founds != c.founds {
			t.Errorf("%s: %v, and they found %s", name, got, founds)
		}
	}
}
