// SPDX-License-Identifier: Apache-2.0

package autopilot

import "slices"

// List is the list of peers with which one member was started. The IDs in
// Voters and Observers are sorted.
type List struct {
	Voters, Observers []string
	Dropped           []string // IDs that were on an earlier list of the same member, but are not on this one
}

func (l *List) equal(o *List) bool {
	return o != nil && slices.Equal(l.Voters, o.Voters) && slices.Equal(l.Observers, o.Observers)
}

func has(sorted []string, id string) bool {
	_, ok := slices.BinarySearch(sorted, id)
	return ok
}

// Follow returns the next change that makes the ensemble match the list of
// peers on which its members agree (D58). The second argument maps the ID of
// each member that answers to that member's list of peers.
//
// Follow first promotes the observers that the agreed list names as voters. It
// then demotes the voters that the list no longer names as voters, in this
// order:
//
//  1. First it demotes the voters that don't answer, so that the voters that do
//     answer keep a quorum.
//  2. Next it demotes the voters that have a different list, so that the agreed
//     list keeps its majority.
//  3. Finally it demotes the rest.
//
// If the leader is among the voters that a step demotes, it is demoted last in
// that step.
//
// A member that was dropped from the list of peers remains an observer for as
// long as it runs, and is then removed. A member that was never on a list has
// joined in another way, so Follow leaves it alone.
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
			if !s.Voter && s.Staying() && s.CaughtUp {
				return Action{Promote, s.ID}
			}
			behind = behind || !s.Voter && s.Responsive
		case !dropped[s.ID] && !has(want.Observers, s.ID):
		case s.Leader && !want.equal(lists[s.ID]):
			dissentingLeader = s.ID
		case s.Leader:
			leader = s.ID
		case s.Voter && s.Staying() && !want.equal(lists[s.ID]):
			dissenting = s.ID
		case s.Voter && s.Staying():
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

// agreed returns the list of peers that the ensemble should follow, or nil if
// the members don't agree on one. Every member that is named on the list and
// answers must have that same list. Those members must also be a majority both
// of the list's voters and of the current voters. Without the last condition, a
// single member that lists only itself would overrule all others.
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
		votes := count(servers, func(s Server) bool { return s.Staying() && has(l.Voters, s.ID) })
		present := count(servers, func(s Server) bool { return s.Voter && l.equal(lists[s.ID]) })
		if against == 0 && votes > len(l.Voters)/2 && present > voters/2 {
			return l
		}
	}
	return nil
}
