// SPDX-License-Identifier: Apache-2.0

package autopilot

// Plan returns the next change that moves the ensemble towards having want
// working voters (D38). It also removes observers that have been silent for
// RemoveAfter.
//
// # Lost voters
//
// A voter is lost if it has been silent or degraded for DemoteAfter. Plan
// demotes a lost voter before it promotes an observer. In the opposite order,
// the ensemble would lose its quorum if the new voter failed right after its
// promotion.
//
// If the number of voters is odd, a single lost voter keeps its vote unless an
// observer can take it over. Demoting it would gain nothing: the resulting even
// number of voters could not tolerate any more failures than the ensemble can
// now. If two voters are lost, both are demoted.
//
// A voter that is shutting down also counts as lost. It is demoted only once
// the other working voters can form a quorum without it.
//
// # Zones
//
// Plan promotes an observer in the zone that has the fewest voters. While all
// voters are working, it also moves a vote out of any zone that has at least
// two more voters than an observer's zone. For such a move it promotes first
// and demotes afterwards, because both members are running. The leader is never
// demoted to balance the zones.
func Plan(servers []Server, want int) Action {
	var lost, crowded, candidate, stale Server
	voting := votersOf(servers)
	voters, staying, gone, ready := len(voting), count(voting, Server.Staying), 0, 0
	mostInZone, fewestInZone := 1, 0
	for _, s := range servers {
		n := votersIn(voting, s.Zone)
		switch {
		case s.Voter:
			if s.gone() {
				gone++
				if gone == 1 || s.ID < lost.ID {
					lost = s
				}
			}
			if !s.Leader && (n > mostInZone || n == mostInZone && s.ID < crowded.ID) {
				crowded, mostInZone = s, n
			}
		case s.promotable() && s.Stable >= StableAfter:
			ready++
			if ready == 1 || n < fewestInZone {
				candidate, fewestInZone = s, n
			}
		case s.Silent >= RemoveAfter:
			stale = s
		}
	}
	even, silent := voters%2 == 0, staying < voters
	rebalance := !silent && mostInZone > 1
	switch {
	case gone > 0 && (even || gone > 1 || ready > 0) && staying > (voters-1)/2:
		return Action{Demote, lost.ID}
	case voters < want && !silent && (even && ready > 0 || ready > 1):
		return Action{Promote, candidate.ID}
	case rebalance && voters == want+1:
		return Action{Demote, crowded.ID}
	case rebalance && voters == want && candidate.Zone != "" &&
		mostInZone >= fewestInZone+2 && candidate.Stable >= DemoteAfter:
		return Action{Promote, candidate.ID}
	case stale.ID != "":
		return Action{Remove, stale.ID}
	}
	return Action{}
}
