// SPDX-License-Identifier: Apache-2.0

package autopilot

import "slices"

// minDurableVoters is the number of members with disks that keep their votes in
// a shutdown when no other members remain to take the votes over.
const minDurableVoters = 3

// Departure describes a member that is shutting down.
type Departure struct {
	ID      string
	Durable bool // the member's data outlives its process, so it may come back
}

// Depart returns the next change that is needed before a member can shut down
// without costing the ensemble its quorum. It returns an Action of kind None
// once the member may stop. The last argument is the desired number of voters.
//
// A voter that shuts down normally gives up its vote, because it cannot know
// whether it will come back. The exception is the last three members that store
// their data on disk, which keep their votes. If they handed their votes to
// each other, the member that stopped last would end up as the only voter, and
// the ensemble could not restart without it.
func Depart(servers []Server, d Departure, want int) Action {
	i := slices.IndexFunc(servers, func(s Server) bool { return s.ID == d.ID })
	if i < 0 || !servers[i].Voter {
		return Action{}
	}
	others := slices.Delete(slices.Clone(servers), i, i+1)
	voters := count(servers, func(s Server) bool { return s.Voter })
	staying := count(others, func(s Server) bool { return s.Voter && s.Staying() })

	if id := Substitute(others); id != "" && (staying == 0 || staying < want && voters <= want) {
		return Action{Promote, id}
	}
	if d.mayKeepVote(servers) && (!d.Durable || voters <= minDurableVoters || staying == 0) {
		return Action{}
	}
	if staying == 0 {
		return Action{Kind: Wait}
	}
	// Some other voters may have to be demoted before the departing member,
	// starting with those that don't work, because each change needs a quorum.
	// goFirst selects those voters, in order of priority.
	var goFirst []func(Server) bool
	// The member may keep its vote, but the ensemble has too many voters. Take
	// the vote from a member that is already gone instead.
	if d.mayKeepVote(servers) {
		goFirst = append(goFirst, func(s Server) bool { return s.gone() && !s.works() })
	}
	if staying <= (voters-1)/2 {
		goFirst = append(goFirst,
			func(s Server) bool { return !s.works() },
			func(s Server) bool { return s.Stopping })
	}
	for _, goes := range goFirst {
		if j := slices.IndexFunc(others, func(s Server) bool { return s.Voter && goes(s) }); j >= 0 {
			return Action{Demote, others[j].ID}
		}
	}
	return Action{Demote, d.ID}
}

// NeedsLeader reports whether a departing voter that knows no leader should
// wait for one to be elected. It should if a leader could hand its vote to
// another member.
func (d Departure) NeedsLeader(servers []Server) bool {
	remains := func(voter bool) bool {
		return slices.ContainsFunc(servers, func(s Server) bool { return d.leavesBehind(s) && s.Voter == voter })
	}
	return !d.mayKeepVote(servers) || remains(true) && remains(false)
}

// CanElect reports whether a majority of the voters is working and not
// stopping, and so could elect a leader.
func CanElect(servers []Server) bool {
	return 2*count(servers, func(s Server) bool { return s.Voter && s.Staying() }) >
		count(servers, func(s Server) bool { return s.Voter })
}

// HasQuorum reports whether a majority of the voters is working. Unlike
// CanElect, it also counts the voters that are stopping.
func HasQuorum(servers []Server) bool {
	voters := votersOf(servers)
	return 2*count(voters, Server.works) > len(voters)
}

// mayKeepVote reports whether the departing member may keep its vote, because
// too few members remain for a handover to be useful.
func (d Departure) mayKeepVote(servers []Server) bool {
	remaining := count(servers, d.leavesBehind)
	return remaining == 0 || d.Durable && remaining < minDurableVoters
}

// leavesBehind reports whether s remains in the ensemble after the departure,
// and either is a voter or could become one. A member that has only recently
// stopped answering still counts, because it may be back soon.
func (d Departure) leavesBehind(s Server) bool {
	return s.ID != d.ID && !s.Stopping && !s.gone() && (s.Voter || !s.Ineligible)
}

// Substitute returns the ID of the observer that should take over the vote of a
// departing member, or "" if no observer can be promoted. It picks an observer
// in the zone with the fewest voters, and among those the one that was added
// last. servers must not include the departing member.
func Substitute(servers []Server) (id string) {
	fewest, voters := 0, votersOf(servers)
	for _, s := range servers {
		if n := votersIn(voters, s.Zone); s.promotable() && (id == "" || n <= fewest) {
			id, fewest = s.ID, n
		}
	}
	return id
}
