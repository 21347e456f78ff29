// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"strings"
	"testing"
)

// follow makes the changes that Follow asks for, and names them: +x gets a vote,
// -x loses it, and !x is removed. The first voter leads. lists has the words
// MEMBERS=VOTERS/OBSERVERS/DROPPED, or MEMBERS= without a list. Members that it
// does not name have been silent for long.
func follow(voters, observers, lagging, lists string) string {
	reported := map[string]*List{}
	for word := range strings.FieldsSeq(lists) {
		members, text, _ := strings.Cut(word, "=")
		var list *List
		if parts := strings.Split(text+"//", "/"); text != "" {
			list = &List{strings.Split(parts[0], ""), strings.Split(parts[1], ""), strings.Split(parts[2], "")}
		}
		for id := range strings.SplitSeq(members, "") {
			reported[id] = list
		}
	}
	var servers []Server
	for i, id := range strings.Split(voters+observers, "") {
		s := Server{ID: id, Voter: i < len(voters), CaughtUp: !strings.Contains(lagging, id)}
		_, s.Responsive = reported[id]
		if !s.Responsive {
			s.Silent = StableAfter
		}
		servers = append(servers, s)
	}
	var steps []string
	for range 20 {
		leader := slices.IndexFunc(servers, func(s Server) bool { return s.Voter && s.Responsive })
		for i := range servers {
			servers[i].Leader = i == leader
		}
		a := Follow(servers, reported)
		i := slices.IndexFunc(servers, func(s Server) bool { return s.ID == a.ID })
		switch a.Kind {
		case Promote:
			servers[i].Voter, steps = true, append(steps, "+"+a.ID)
		case Demote:
			servers[i].Voter, steps = false, append(steps, "-"+a.ID)
		case Remove:
			servers, steps = slices.Delete(servers, i, i+1), append(steps, "!"+a.ID)
		}
	}
	return strings.Join(steps, " ")
}

func TestFollowBringsTheEnsembleToTheAgreedList(t *testing.T) {
	for name, c := range map[string]struct{ voters, observers, lagging, lists, steps string }{
		"nothing was edited":             {"abc", "d", "", "abcd=abc/d", ""},
		"no lists":                       {"abc", "", "", "abc=", ""},
		"a dead one is replaced":         {"abc", "d", "", "ab=abd//c d=abd", "+d -c !c"},
		"its successor lags":             {"abc", "d", "d", "ab=abd//c d=abd", ""},
		"its successor has not come":     {"abc", "", "", "ab=abd//c", "-c !c"},
		"one was not restarted yet":      {"abcde", "", "", "ab=abc//de cde=abcde", ""},
		"one reports no list":            {"abcde", "", "", "ab=abc//de c= de=abcde", ""},
		"a minority of the new list":     {"abc", "", "", "a=ade//bc bc=abc", ""},
		"the silent first, leader last":  {"abcdefg", "", "", "ab=abcdefg cdfg=cdfg//abe", "-e -b -a !e"},
		"one file lists only itself":     {"abc", "", "", "ac=abc b=b//ac", ""},
		"and the others are away":        {"abc", "", "", "a=a//bc", ""},
		"observers make no majority":     {"abc", "de", "", "ade=ade//bc bc=abc", ""},
		"down to one":                    {"abc", "", "", "abc=b/ac", "-c -a"},
		"those with the list go last":    {"abc", "", "", "a=abc bc=b/c/a", "-a -c"},
		"of two lists the majority's":    {"abc", "", "", "a=a//bc bc=bc//a", "-a"},
		"a voter and an observer swap":   {"abc", "d", "", "abcd=abd/c", "+d -c"},
		"a listed observer may be away":  {"abc", "d", "", "abc=abc/d", ""},
		"a listed voter may be away":     {"ab", "c", "", "ab=abc", ""},
		"those never listed stay":        {"abcd", "e", "", "abc=abc", ""},
		"a stale list drops nobody else": {"abcd", "e", "", "abc=abc//e e=abce//d", ""},
	} {
		if got := follow(c.voters, c.observers, c.lagging, c.lists); got != c.steps {
			t.Errorf("%s: %q, want %q", name, got, c.steps)
		}
	}
}
