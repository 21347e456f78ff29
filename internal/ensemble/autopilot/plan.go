// SPDX-License-Identifier: Apache-2.0

package autopilot

// Plan returns the next change that brings the ensemble to want voters that
// work (D38).
//
// It demotes a lost voter before it promotes an observer. In the other order the
// ensemble would stop if the new voter failed at once. If no observer can take
// over, a single lost voter keeps its vote, because an even number of voters is
// no better. Of two lost voters both are demoted. A voter that is stopping counts as
// lost, but it keeps its vote while the others that work are no quorum.
//
// It promotes in the zone that has the fewest voters. While all voters answer, a
// zone that has two more than an observer's gives up one. Then it promotes first,
// since both members are there. The leader keeps its own vote.
func Plan(servers []Server, want int) Action {
	var lost, crowded, candidate, stale Server
	voting := votersOf(servers)
	voters, staying, gone, ready := len(voting), count(voting, Server.staying), 0, 0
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
