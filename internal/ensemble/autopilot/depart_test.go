// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// parse reads members as "ID:FLAGS/ZONE". By default a member answers and is
// caught up. The flags are v for a voter, s stopping, q silent, g gone, l
// lagging, and n for one that takes no vote.
func parse(text string) (servers []Server) {
	for word := range strings.FieldsSeq(text) {
		word, zone, _ := strings.Cut(word, "/")
		id, flags, _ := strings.Cut(word, ":")
		has := func(f string) bool { return strings.ContainsAny(flags, f) }
		s := Server{
			ID: id, Zone: zone, Voter: has("v"), Leader: id == "a", Responsive: !has("qg"), CaughtUp: !has("l"),
			Ineligible: has("n"), Stopping: has("s"), Stable: time.Hour,
		}
		if has("g") {
			s.Silent = DemoteAfter
		}
		servers = append(servers, s)
	}
	return servers
}

// play applies the steps of a departure, and calls each after every change.
func play(servers []Server, d Departure, want int, each func(Action)) Kind {
	for range 2*len(servers) + 1 {
		a := Depart(servers, d, want)
		if a.Kind == None || a.Kind == Wait {
			return a.Kind
		}
		servers[slices.IndexFunc(servers, func(s Server) bool { return s.ID == a.ID })].Voter = a.Kind == Promote
		each(a)
	}
	panic("the steps do not end")
}

func TestDepart(t *testing.T) {
	for _, tc := range []struct {
		name, servers string
		durable       bool
		want          string
	}{
		{"an observer just goes", "a:s b:v c:v d:v", true, ""},
		{"an observer takes the vote", "a:vs b:v c:v d", true, "+d -a"},
		{"in the emptiest zone", "a:vs/x b:v/y c:v/z d/x e/y", true, "+d -a"},
		{"the last three with disks keep their votes", "a:vs b:v c:v", true, ""},
		{"also when others have left", "a:vs b:v c:vg d:g e:n", true, ""},
		{"a member that has left loses its vote first", "a:vs b:v c:vg d", true, "+d -c"},
		{"silent observers will take it later", "a:vs b:v c:v d:q e:l", true, "-a"},
		{"without a disk the vote always goes", "a:vs b:v c:v", false, "-a"},
		{"a silent voter keeps its vote if the quorum holds", "a:vs b:v c:vq d", false, "+d -a"},
		{"and loses it otherwise", "a:vs b:v c:vq", false, "-c -a"},
		{"so does one that stops too", "a:vs b:v c:vs", false, "-c -a"},
		{"the last voter waits for an observer", "a:vs b:l", false, "wait"},
		{"and hands over to it", "a:vs b", false, "+b -a"},
		{"everybody stops", "a:vs b:vs c:vs d:s", false, ""},
	} {
		var steps []string
		end := play(parse(tc.servers), Departure{"a", tc.durable}, 3, func(a Action) {
			steps = append(steps, map[Kind]string{Promote: "+", Demote: "-"}[a.Kind]+a.ID)
		})
		if end == Wait {
			steps = append(steps, "wait")
		}
		if got := strings.Join(steps, " "); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

// eachEnsemble calls fn with every list of these members that has a leader.
func eachEnsemble(ids string, kinds []string, first string, fn func(text string)) {
	if ids == "" {
		if hasQuorum(parse(first), func(s Server) bool { return s.Responsive }) {
			fn(first)
		}
		return
	}
	for _, kind := range kinds {
		eachEnsemble(ids[1:], kinds, first+" "+ids[:1]+":"+kind, fn)
	}
}

func hasQuorum(servers []Server, counts func(Server) bool) bool {
	voters := count(servers, func(s Server) bool { return s.Voter })
	return count(servers, func(s Server) bool { return s.Voter && counts(s) }) > voters/2
}

// In every ensemble of up to five members, each step can be committed. In the
// end the remaining members have a quorum, unless too few of them are left
// (P20).
func TestDepartModel(t *testing.T) {
	kinds := []string{"v", "vs", "vq", "vg", "", "s", "q", "g", "l", "n"}
	for _, ids := range []string{"", "b", "bc", "bcd", "bcde"} {
		eachEnsemble(ids, kinds, "a:vs", func(text string) {
			for _, d := range []Departure{{"a", false}, {"a", true}} {
				for _, want := range []int{1, 3, 5} {
					servers := parse(text)
					end := play(servers, d, want, func(a Action) {
						if !hasQuorum(servers, func(s Server) bool { return s.Responsive }) {
							t.Fatalf("%s, %+v: %v costs the quorum", text, d, a)
						}
					})
					switch {
					case end == Wait && slices.ContainsFunc(servers, func(s Server) bool { return s.promotable() || s.Voter && s.Staying() }):
						t.Fatalf("%s, %+v: it waits for nothing", text, d)
					case end == None && !d.mayKeepVote(servers) && (servers[0].Voter || !hasQuorum(servers, Server.Staying)):
						t.Fatalf("%s, %+v: it ends with %+v; want its vote gone and a quorum of those that stay", text, d, servers)
					}
				}
			}
		})
	}
}

func TestNeedsLeader(t *testing.T) {
	for servers, want := range map[string]bool{
		"a:vs b:vq c:v":       false, // the last three
		"a:vs b:vq c:v d":     true,
		"a:vs b:vq c:vg d":    true,  // the observer can take the vote
		"a:vs b:vq c:vg d:n":  false, // but not this one
		"a:vs b:vg c:vg d":    false, // no member is left to lead
		"a:vs b:vs c:vs d:s":  false,
		"a:vs b:vq c:vq d:vq": true,
	} {
		if got := (Departure{"a", true}).NeedsLeader(parse(servers)); got != want {
			t.Errorf("%s: %t, want %t", servers, got, want)
		}
	}
}
