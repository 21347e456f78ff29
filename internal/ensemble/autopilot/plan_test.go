// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const pollEvery = 2 * time.Second

// Votes change one at a time, demotions come before promotions, and no change
// risks the quorum.
func TestPlanChangesOneVoteAtATime(t *testing.T) {
	for name, x := range map[string]struct {
		want                int
		voters, spare, away string
		steps               string // +x gets a vote, -x loses it
	}{
		"all are there":                {3, "abc", "de", "", ""},
		"one is replaced":              {3, "abc", "de", "b", "-b +d"},
		"no observer can take over":    {3, "abc", "", "b", ""},
		"the observer is away too":     {3, "abc", "d", "bd", ""},
		"two of five, and no observer": {5, "abcde", "", "bc", "-b -c"},
		"two of five are replaced":     {5, "abcde", "fg", "bc", "-b -c +f +g"},
		"it grows in pairs":            {5, "abc", "d", "", ""},
		"it grows":                     {5, "abc", "defg", "", "+d +e"},
		"there is one too many":        {3, "abcd", "", "c", "-c"},
		"there are too many":           {3, "abcde", "", "", ""},
		"no quorum":                    {3, "abc", "de", "bc", ""},
	} {
		if got := votes(t, x.want, x.voters, x.spare, x.away, ""); got != x.steps {
			t.Errorf("%s: %q, want %q", name, got, x.steps)
		}
	}
}

// Votes move one at a time to zones that have none, and stay put if moving
// would not help. The leader is a.
func TestPlanSpreadsVotesOverZones(t *testing.T) {
	for name, x := range map[string]struct {
		want                 int
		voters, spare, zones string // x1 is in zone 1
		away, steps          string
	}{
		"all in one":                       {3, "abc", "de", "a1 b1 c1 d2 e3", "", "+d -b +e -c"},
		"one zone has two":                 {3, "abc", "defg", "a1 b1 c2 d1 e2 f3 g3", "", "+f -b"},
		"nothing gets better":              {3, "abc", "de", "a1 b1 c2 d1 e2", "", ""},
		"one each":                         {3, "abc", "def", "a1 b2 c3 d1 e2 f3", "", ""},
		"five in three zones":              {5, "abcde", "fgh", "a1 b1 c1 d1 e2 f2 g3 h3", "", "+g -b +f -c"},
		"no member names a zone":           {3, "abc", "de", "", "", ""},
		"the others name none":             {3, "abc", "de", "d1 e2", "", ""},
		"a lost one is replaced in a zone": {3, "abc", "defg", "a1 b2 c3 d1 e1 f2 g3", "b", "-b +f"},
		"not while one is away":            {3, "abc", "d", "a1 b1 c1 d2", "cd", ""},
		"one too many in a zone":           {3, "abcd", "", "a1 b1 c2 d3", "", "-b"},
	} {
		if got := votes(t, x.want, x.voters, x.spare, x.away, x.zones); got != x.steps {
			t.Errorf("%s: %q, want %q", name, got, x.steps)
		}
	}
}

// fleet polls members that have one letter each. a leads.
type fleet struct {
	now     time.Time
	health  map[string]Contact
	servers []Server
}

func newFleet(voters, observers string) *fleet {
	f := &fleet{now: time.Unix(1000, 0), health: map[string]Contact{}}
	for _, id := range voters + observers {
		f.servers = append(f.servers, Server{ID: string(id), Voter: strings.ContainsRune(voters, id)})
	}
	return f
}

// poll runs one round, applies the plan, and returns it as +x, -x or "".
func (f *fleet) poll(want int, report func(id string) *Report) string {
	f.now = f.now.Add(pollEvery)
	for i, was := range f.servers {
		c := f.health[was.ID]
		s := c.Record(f.now, was.ID, report(was.ID))
		f.health[was.ID] = c
		s.Voter, s.Leader, s.CaughtUp = was.Voter, s.ID == "a", true
		f.servers[i] = s
	}
	a := Plan(f.servers, want)
	if a.Kind == None {
		return ""
	}
	i := slices.IndexFunc(f.servers, func(s Server) bool { return s.ID == a.ID })
	f.servers[i].Voter = a.Kind == Promote
	if a.Kind == Remove {
		f.servers = slices.Delete(f.servers, i, i+1)
	}
	return map[Kind]string{Promote: "+", Demote: "-", Remove: "x"}[a.Kind] + a.ID
}

func answersIf(does bool) *Report {
	if does {
		return new(Report)
	}
	return nil
}

// votes returns the changes of some minutes. x1 among zones puts x into zone 1.
func votes(t *testing.T, want int, voters, observers, away, zones string) string {
	t.Helper()
	f := newFleet(voters, observers)
	var steps []string
	for range 200 {
		step := f.poll(want, func(id string) *Report {
			r := answersIf(!strings.Contains(away, id))
			if _, zone, ok := strings.Cut(zones, id); ok && r != nil {
				r.Zone = zone[:1]
			}
			return r
		})
		if step == "" {
			continue
		}
		steps = append(steps, step)
		if !hasQuorum(f.servers, Server.Staying) {
			t.Errorf("%v leaves %+v, want a quorum of those that stay", steps, f.servers)
		}
	}
	return strings.Join(steps, " ")
}

// A member that flaps is neither demoted nor promoted.
func TestFlappingMemberKeepsItsRole(t *testing.T) {
	f := newFleet("abc", "de")
	for i := range 300 {
		answers := map[string]bool{"a": true, "b": i%20 <= 4, "c": true, "d": i%5 != 4, "e": i%5 != 4}
		if step := f.poll(3, func(id string) *Report { return answersIf(answers[id]) }); step != "" {
			t.Fatalf("%d: got %s, want no step", i, step)
		}
	}
}

// An occasional late response does not keep an observer from being promoted.
func TestLateResponseDoesNotPreventPromotion(t *testing.T) {
	f := newFleet("abc", "d")
	for i := range 40 {
		step := f.poll(3, func(id string) *Report { return answersIf(id != "b" && (id != "d" || i%4 != 0)) })
		if step != "" {
			if step != "-b" || i != 30 {
				t.Errorf("%d: got %s, want -b at poll 30", i, step)
			}
			return
		}
	}
	t.Error("a lost voter keeps its vote")
}

func TestAbsentObserverIsRemoved(t *testing.T) {
	f := newFleet("abc", "d")
	first := f.now.Add(pollEvery)
	for f.poll(3, func(id string) *Report { return answersIf(id != "d") }) != "xd" && f.now.Sub(first) < 2*RemoveAfter {
	}
	if after := f.now.Sub(first); after != RemoveAfter {
		t.Errorf("after %v, want %v", after, RemoveAfter)
	}
}

// In every ensemble of up to five the plan ends, and each step can be committed.
// It leaves no lost voter that a ready observer could replace (D38).
func TestPlanModel(t *testing.T) {
	kinds := []string{"v/x", "v/y", "vq/x", "vg/y", "vs/y", "/x", "/z", "q", "l", "n"}
	for _, ids := range []string{"", "b", "bc", "bcd", "bcde"} {
		eachEnsemble(ids, kinds, "a:v/x", func(text string) {
			for _, want := range []int{1, 3, 5} {
				servers := parse(text)
				for i, s := range servers {
					if s.Stopping {
						servers[i].Silent = DemoteAfter // as Contact.Record has it
					}
				}
				for steps := 0; ; steps++ {
					a := Plan(servers, want)
					if a.Kind == None {
						break
					}
					servers[slices.IndexFunc(servers, func(s Server) bool { return s.ID == a.ID })].Voter = a.Kind == Promote
					if steps > 2*len(servers) || a.ID == "a" || !hasQuorum(servers, Server.Staying) {
						t.Fatalf("%s, %d voters: step %d is %v; want at most %d steps that spare a and keep a quorum", text, want, steps, a, 2*len(servers))
					}
				}
				lost := func(s Server) bool { return s.Voter && s.gone() }
				if CanElect(servers) && slices.ContainsFunc(servers, lost) && slices.ContainsFunc(servers, Server.promotable) && !strings.Contains(text, "vq") {
					t.Fatalf("%s, %d voters: it ends with %+v; want no lost voter while another can be promoted", text, want, servers)
				}
			}
		})
	}
}

// A voter that stops counts as gone at once, and one that has crashed only after a
// minute. Until then the quorum needs the first, which hands its vote over by itself.
func TestStoppingVoterKeepsAVoteThatTheQuorumNeeds(t *testing.T) {
	f := newFleet("abc", "d")
	for i := range 20 {
		reports := map[string]*Report{"a": {}, "b": {Stopping: i >= 10}, "d": {}}
		if step := f.poll(3, func(id string) *Report { return reports[id] }); step != "" {
			t.Fatalf("poll %d: got %s, want no step", i, step)
		}
	}
	play(f.servers, Departure{ID: "b", Durable: true}, 3, func(Action) {})
	if !hasQuorum(f.servers, Server.Staying) {
		t.Errorf("the departure leaves %+v, want a quorum of those that stay", f.servers)
	}
}

// No observer is promoted while a voter is silent. If that voter is lost, the
// ensemble would need the new one at once.
func TestNoPromotionWhileVoterIsSilent(t *testing.T) {
	f := newFleet("ab", "c")
	for i := range 20 {
		step := f.poll(3, func(id string) *Report { return answersIf(id != "b" || i < 10 || i > 15) })
		if want := i >= 5 && i < 10 || i > 15; (step == "+c") != want || !want && step != "" {
			t.Errorf("%d: got %q, want +c (%v) and no other step", i, step, want)
		}
		f.servers[2].Voter = false
	}
}

// An observer that was away has to answer for StableAfter anew.
func TestStableTimeRestartsAfterAGap(t *testing.T) {
	f := newFleet("ab", "c")
	f.poll(2, func(string) *Report { return new(Report) })
	for range 10 {
		f.poll(2, func(id string) *Report { return answersIf(id != "c") })
	}
	back := f.now.Add(pollEvery)
	for f.poll(3, func(string) *Report { return new(Report) }) == "" && f.now.Sub(back) < time.Hour {
	}
	if after := f.now.Sub(back); after != StableAfter {
		t.Errorf("it is promoted after %v, want %v", after, StableAfter)
	}
}
