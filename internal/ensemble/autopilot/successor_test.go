// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"
)

// topology has members whose ids are single letters. A link is the ids of its ends.
type topology struct {
	voters, observers string
	cut, far          string // links, with spaces between them
	stalled, tardy    string
	writes, delays    map[string]time.Duration
}

func (w topology) candidate(id string) Candidate {
	c := Candidate{ID: id, Trips: Trips{}, Write: w.writes[id], Delay: w.delays[id], Fit: true}
	for other := range strings.SplitSeq(w.voters+w.observers, "") {
		switch link := min(id, other) + max(id, other); {
		case other == id || strings.Contains(w.cut, link):
		case strings.Contains(w.far, link):
			c.Trips[other] = 400 * time.Millisecond
		default:
			c.Trips[other] = time.Millisecond
		}
	}
	return c
}

func (w topology) survey(leader string) *Survey {
	s := &Survey{
		Voters: strings.Split(w.voters, ""), Leader: w.candidate(leader),
		Stalled: strings.Split(w.stalled, ""), Tardy: strings.Split(w.tardy, ""),
	}
	for id := range strings.SplitSeq(w.voters+w.observers, "") {
		if !s.Leader.serves(id) {
			s.Lost = append(s.Lost, id)
		} else if id != leader && slices.Contains(s.Voters, id) {
			s.Others = append(s.Others, w.candidate(id))
		}
	}
	return s
}

func TestSuccessor(t *testing.T) {
	const ms = time.Millisecond
	type of = map[string]time.Duration
	for name, row := range map[string]struct {
		trouble Trouble
		topology
		want string
	}{
		"one more voter":                 {CutVoter, topology{cut: "ac"}, "b"},
		"a voter that is down":           {CutVoter, topology{cut: "ac bc"}, ""},
		"one more observer":              {CutObserver, topology{observers: "o", cut: "ao bo"}, "c"},
		"a stalled observer":             {CutObserver, topology{observers: "o", cut: "ao", stalled: "o"}, ""},
		"two observers for a voter":      {CutObserver, topology{observers: "op", cut: "ao ap bc"}, ""},
		"a voter for two observers":      {CutVoter, topology{observers: "op", cut: "ac bo bp"}, "b"},
		"a healthy voter for an ill one": {CutVoter, topology{voters: "abcde", cut: "ad be ce de"}, "b"},
		"closer to a quorum":             {SlowLinks, topology{far: "ab ac"}, "b"},
		"closer to an observer only":     {SlowLinks, topology{observers: "o", far: "ab ac bc ao"}, ""},
		"far closer, but misses one":     {FarLinks, topology{observers: "o", far: "ab ac", cut: "bo co"}, "b"},
		"one more observer, but far":     {CutObserver, topology{observers: "o", far: "ab bc", cut: "ao co"}, ""},
		"faster, but misses one":         {SlowDisk, topology{observers: "o", cut: "bo co", writes: of{"a": illWrite - 1}}, ""},
		"far faster, but misses one":     {SlowDisk, topology{observers: "o", cut: "bo co", writes: of{"a": illWrite}}, "b"},
		"closer, with a slower disk":     {SlowLinks, topology{far: "ab ac", writes: of{"b": 500 * ms, "c": 500 * ms}}, ""},
		"the fastest disk":               {SlowDisk, topology{writes: of{"a": 50 * ms, "b": 4 * ms, "c": 2 * ms}}, "c"},
		"a third of the time":            {SlowDisk, topology{writes: of{"a": 30 * ms, "b": 10 * ms, "c": 10 * ms}}, ""},
		"a difference of no matter":      {SlowDisk, topology{writes: of{"a": 5 * ms, "b": 1, "c": 1}}, ""},
		"every quorum needs the disk":    {StalledDisk, topology{stalled: "a", tardy: "c"}, ""},
		"stalled behind a cut link":      {StalledDisk, topology{observers: "o", stalled: "a", cut: "ac bo"}, "b"},
		"idle, with a slow disk":         {BusyHost, topology{delays: of{"a": 200 * ms}, writes: of{"b": 1000 * ms}}, "c"},
		"all are busy":                   {BusyHost, topology{delays: of{"a": 900 * ms, "b": BusyDelay, "c": BusyDelay}}, ""},
	} {
		row.voters = cmp.Or(row.voters, "abc")
		if got := row.survey("a").Successor(row.trouble); got != row.want {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

func TestUnsteadyLinksCountAsCutIfAMajorityDoesWithoutThem(t *testing.T) {
	for name, row := range map[string]struct {
		unsteady, cut, want string
		grave               bool
	}{
		"the leader's":                   {"ab ac", "", "b", true},
		"one of the leader's":            {"ab", "", "c", false}, // its other end might win an election
		"a follower's":                   {"ab bc", "", "", false},
		"all":                            {"ab ac bc", "", "", false},
		"all, and one of them cut":       {"ab ac bc", "ab", "c", false},
		"the leader's, but it is needed": {"ab ac", "bc", "", false},
	} {
		s := topology{voters: "abc", cut: row.cut}.survey("a")
		unsteady := func(id string) []string {
			return slices.DeleteFunc(slices.Clone(s.Voters), func(other string) bool {
				return other == "a" || !strings.Contains(row.unsteady, min(id, other)+max(id, other))
			})
		}
		s.Leader.Unsteady = unsteady("a")
		s.Lost = append(s.Lost, s.Leader.Unsteady...)
		for i, c := range s.Others {
			s.Others[i].Unsteady = unsteady(c.ID)
		}
		s.DropUnsteadyLinks()
		if got := s.Successor(CutVoter); got != row.want || s.OutOfTouch(CutVoter) {
			t.Errorf("%s: the successor is %q, want %q, by a transfer", name, got, row.want)
		}
		if got := s.Grave(CutVoter); got != row.grave {
			t.Errorf("%s: worth an election: %v, want %v", name, got, row.grave)
		}
	}
}

func TestLatePollsDecideOnlyBetweenSimilarSuccessors(t *testing.T) {
	for write, want := range map[time.Duration]string{time.Millisecond: "c", 60 * time.Millisecond: "b"} {
		s := topology{voters: "abc", observers: "o", cut: "ao", writes: map[string]time.Duration{"c": write}}.survey("a")
		for i, polls := range []TripHistory{{time.Millisecond, time.Second}, {time.Millisecond, time.Millisecond}} {
			s.Others[i].Quick = polls.Quick()
		}
		if got := s.Successor(CutObserver); got != want {
			t.Errorf("b has answered late, and c writes in %v: got %q, want %q", write, got, want)
		}
	}
}

func TestNarrowLinksEndOnlyAtAVoterThatServesMore(t *testing.T) {
	for narrow, want := range map[string]string{"ac": "b", "ab ac": "b", "ac bc": ""} {
		s := topology{voters: "abc", cut: narrow}.survey("a")
		s.Starved, s.Others = s.Lost, []Candidate{topology{voters: "abc", cut: narrow}.candidate("b")}
		if got := s.Successor(NarrowLinks); got != want {
			t.Errorf("with %s narrow: got %q, want %q", narrow, got, want)
		}
		s.Others[0].Fit = false
		if id, can := s.Successor(NarrowLinks), s.Replaceable(NarrowLinks); id != "" || can != (want != "") {
			t.Errorf("with %s narrow and b unfit: got %q and replaceable %v, want none and %v", narrow, id, can, want != "")
		}
	}
}

func TestStarvedVoterThatIsFarFromAllMovesNoLeadership(t *testing.T) {
	s := topology{voters: "abc", cut: "ac", far: "bc"}.survey("a")
	s.Starved = s.Lost
	if got := s.Successor(NarrowLinks); got != "" {
		t.Errorf("got %q, want none", got)
	}
}

func TestLongestLogSucceedsALeaderThatSendsNoMore(t *testing.T) {
	s := topology{voters: "abc", writes: map[string]time.Duration{"a": time.Second, "c": time.Millisecond}}.survey("a")
	s.Others[1].Has = 1
	if stalled, slow := s.Successor(StalledDisk), s.Successor(SlowDisk); stalled != "c" || slow != "b" {
		t.Errorf("got %q after a stall and %q for a slow disk, want c with its log and b with its disk", stalled, slow)
	}
}

// a, b and c are connected. However the links of the other two are cut, leadership
// comes to rest at a voter that reaches those three (P20).
func TestLeadershipSettlesWhereItServesTheHealthyMajority(t *testing.T) {
	links := strings.Fields("ad ae bd be cd ce de")
	for set := range 1 << len(links) {
		w := topology{voters: "abcde"}
		for i, link := range links {
			w.cut += strings.Repeat(link+" ", set>>i&1)
		}
		for next := range strings.SplitSeq(w.voters, "") {
			if len(w.candidate(next).Trips) < 2 {
				continue // it has no quorum
			}
			var leaders []string
			for ; next != "" && len(leaders) < 4; next = w.survey(next).Successor(CutVoter) {
				leaders = append(leaders, next)
			}
			last := w.candidate(leaders[len(leaders)-1])
			if len(leaders) > 3 || !last.serves("a") || !last.serves("b") || !last.serves("c") {
				t.Errorf("without %s the leaders are %v, want at most three, of which the last reaches a, b and c", w.cut, leaders)
			}
		}
	}
}

func TestOnlyAHealthyVoterEndsARest(t *testing.T) {
	for cut, want := range map[string]string{"ae": "b", "ae ce de": ""} {
		s := topology{voters: "abcde", cut: cut}.survey("a")
		rested := s.Successor(CutVoter)
		s.Resting = true
		if got := s.Successor(CutVoter); got != want || rested != "b" {
			t.Errorf("without %s: %q during a rest and %q after it, want %q and b", cut, got, rested, want)
		}
	}
}

func TestNewLeaderWaitsOnlyForAFarIllMember(t *testing.T) {
	for name, row := range map[string]struct {
		trouble Trouble
		topology
		want string
	}{
		"a healthy voter":   {CutVoter, topology{voters: "abc", cut: "ac"}, "b"},
		"a close observer":  {CutObserver, topology{voters: "abc", observers: "o", cut: "ao co"}, "b"},
		"all links are far": {CutVoter, topology{voters: "abc", cut: "ac", far: "ab bc"}, "b"},
		"a far voter":       {CutVoter, topology{voters: "abc", cut: "ac", far: "bc"}, ""},
		"a far observer":    {CutObserver, topology{voters: "abc", observers: "o", cut: "ao co", far: "bo"}, ""},
	} {
		s := row.survey("a")
		later := s.Successor(row.trouble)
		s.Expiring = true
		if got := s.Successor(row.trouble); got != row.want || later != "b" {
			t.Errorf("%s: %q for a new leader and %q later, want %q and b", name, got, later, row.want)
		}
	}
}

func TestOutOfTouch(t *testing.T) {
	for name, row := range map[string]struct {
		trouble Trouble
		heard   bool   // by a quorum
		last    uint64 // of the leader's log; the others are at 1
		want    bool
	}{
		"cut from a quorum":       {CutVoter, false, 1, true},
		"far from a quorum":       {FarLinks, false, 1, true},
		"far, with entries":       {FarLinks, true, 2, true},
		"far, nothing to send":    {FarLinks, true, 1, false},
		"narrow to one voter":     {NarrowLinks, true, 2, false},
		"narrow, with entries":    {NarrowLinks, false, 2, true},
		"narrow, nothing to send": {NarrowLinks, false, 1, false},
		"a stalled disk":          {StalledDisk, false, 2, false},
	} {
		s := topology{voters: "abc"}.survey("a")
		s.Leader.Has, s.Others[0].Has, s.Others[1].Has = row.last, 1, 1
		if !row.heard {
			clear(s.Leader.Trips)
		}
		if got := s.OutOfTouch(row.trouble); got != row.want {
			t.Errorf("%s: got %v, want %v", name, got, row.want)
		}
	}
}

// A leader that resigns refuses its vote to a shorter log.
func TestFarLeaderIsNotReplaceableIfItsVoteIsNeeded(t *testing.T) {
	s := topology{voters: "abc", far: "ab ac", tardy: "c"}.survey("a")
	if s.Successor(FarLinks) != "b" || s.Replaceable(FarLinks) {
		t.Errorf("got successor %q and replaceable %v, want b and false", s.Successor(FarLinks), s.Replaceable(FarLinks))
	}
}
