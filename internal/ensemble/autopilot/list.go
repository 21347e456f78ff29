// SPDX-License-Identifier: Apache-2.0

package autopilot

import "slices"

// List is the list of members that one of them was started with. Its ids are
// sorted.
type List struct {
	Voters, Observers []string
	Dropped           []string // the ids that were on an earlier list of that member, and are not on this one
}

func (l *List) equal(o *List) bool {
	return o != nil && slices.Equal(l.Voters, o.Voters) && slices.Equal(l.Observers, o.Observers)
}

func has(sorted []string, id string) bool {
	_, ok := slices.BinarySearch(sorted, id)
	return ok
}

// Follow returns the next change that brings the ensemble to the list that its
// members agree on (D58). lists has those of the members that answer, by id.
//
// It promotes first. Then it demotes those that do not answer, so that the voters that
// answer keep a quorum. Those with another list come next, so that the list keeps its
// majority. Among equals the leader comes last. A dropped member observes for as long as it
// runs. One that was never on a list has joined in another way, and stays.
func Follow(servers []Server, lists map[string]*List) Action {
	want := agreed(servers, lists)
	if want == nil {
		return Action{}
	}
	dropped := map[string]bool{}
	for _, l := range lists {
		if want.equal(l) {
			for _, id := range l.Dropped {
				dropped[id] = true
			}
		}
	}
	var silent, dissenting, dissentingLeader, running, leader, gone string
	behind := false
	for _, s := range servers {
		switch {
		case has(want.Voters, s.ID):
			if !s.Voter && s.staying() && s.CaughtUp {
				return Action{Promote, s.ID}
			}
			behind = behind || !s.Voter && s.Responsive
		case !dropped[s.ID] && !has(want.Observers, s.ID):
		case s.Leader && !want.equal(lists[s.ID]):
			dissentingLeader = s.ID
		case s.Leader:
			leader = s.ID
		case s.Voter && s.staying() && !want.equal(lists[s.ID]):
			dissenting = s.ID
		case s.Voter && s.staying():
			running = s.ID
		case s.Voter:
			silent = s.ID
		case dropped[s.ID] && !s.Responsive && s.Silent >= StableAfter:
			gone = s.ID
		}
	}
	for _, id := range [...]string{silent, dissenting, dissentingLeader, running, leader} {
		if id != "" && !behind {
			return Action{Demote, id}
		}
	}
	if gone != "" {
		return Action{Remove, gone}
	}
	return Action{}
}

// agreed returns the list that counts, or nil. Every member on that list that
// answers must have it. Those members must be a majority of the list's voters,
// and also of the present voters. Otherwise one member that lists only itself
// would outvote all others.
func agreed(servers []Server, lists map[string]*List) *List {
	voters := len(votersOf(servers))
	var tried []*List
	for _, l := range lists {
		if l == nil || slices.ContainsFunc(tried, l.equal) {
			continue
		}
		tried = append(tried, l)
		against := count(servers, func(s Server) bool {
			return s.Responsive && (has(l.Voters, s.ID) || has(l.Observers, s.ID)) && !l.equal(lists[s.ID])
		})
		votes := count(servers, func(s Server) bool { return s.staying() && has(l.Voters, s.ID) })
		present := count(servers, func(s Server) bool { return s.Voter && l.equal(lists[s.ID]) })
		if against == 0 && votes > len(l.Voters)/2 && present > voters/2 {
			return l
		}
	}
	return nil
}
