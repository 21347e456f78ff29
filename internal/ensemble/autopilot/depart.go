// SPDX-License-Identifier: Apache-2.0

package autopilot

import "slices"

// minDurableVoters is how many voters an ensemble with disks keeps when it has
// no more members than that.
const minDurableVoters = 3

// Departure is a member that shuts down.
type Departure struct {
	ID      string
	Durable bool // it has a disk, so it may come back
}

// Depart returns the next step that lets a member shut down without costing the
// ensemble its quorum, or None when the member may go. want is the number of
// voters to aim for.
//
// A member cannot know whether it will come back, so it gives up its vote. The
// last three members with disks keep theirs: they could only hand them to each
// other, and then a restart would depend on the member that stopped last.
func Depart(servers []Server, d Departure, want int) Action {
	i := slices.IndexFunc(servers, func(s Server) bool { return s.ID == d.ID })
	if i < 0 || !servers[i].Voter {
		return Action{}
	}
	others := slices.Delete(slices.Clone(servers), i, i+1)
	voters := count(servers, func(s Server) bool { return s.Voter })
	staying := count(others, func(s Server) bool { return s.Voter && s.staying() })

	if id := Substitute(others); id != "" && (staying == 0 || staying < want && voters <= want) {
		return Action{Promote, id}
	}
	if d.mayKeepVote(servers) && (!d.Durable || voters <= minDurableVoters || staying == 0) {
		return Action{}
	}
	if staying == 0 {
		return Action{Kind: Wait}
	}
	// Voters that do not work go first, because each change needs a quorum.
	var goFirst []func(Server) bool
	if d.mayKeepVote(servers) { // the ensemble has a vote too many, so a member that has left loses it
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

// NeedsLeader reports whether a voter that knows no leader should wait for one:
// whether a leader would find somebody else for its vote.
func (d Departure) NeedsLeader(servers []Server) bool {
	remains := func(voter bool) bool {
		return slices.ContainsFunc(servers, func(s Server) bool { return d.leavesBehind(s) && s.Voter == voter })
	}
	return !d.mayKeepVote(servers) || remains(true) && remains(false)
}

// CanElect reports whether a majority of the voters answers, and is not stopping.
func CanElect(servers []Server) bool {
	return 2*count(servers, func(s Server) bool { return s.Voter && s.staying() }) >
		count(servers, func(s Server) bool { return s.Voter })
}

// mayKeepVote reports whether too few members remain for the vote to be worth
// handing over.
func (d Departure) mayKeepVote(servers []Server) bool {
	remaining := count(servers, d.leavesBehind)
	return remaining == 0 || d.Durable && remaining < minDurableVoters
}

// leavesBehind reports whether s remains after the departure, and votes or could.
// Members that are only silent count, since they may be back soon.
func (d Departure) leavesBehind(s Server) bool {
	return s.ID != d.ID && !s.Stopping && !s.gone() && (s.Voter || !s.Ineligible)
}

// Substitute picks the observer that is to take the vote of a member that
// leaves: one in the zone with the fewest voters, and of those the newest. The
// list must not have the member that leaves. It returns "" if there is none.
func Substitute(servers []Server) (id string) {
	fewest, voters := 0, votersOf(servers)
	for _, s := range servers {
		if n := votersIn(voters, s.Zone); s.promotable() && (id == "" || n <= fewest) {
			id, fewest = s.ID, n
		}
	}
	return id
}
