// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"slices"
	"time"
)

// A session on a member depends on that member's link to the leader, and every
// write on the leader's links to a quorum. So a leader hands over to a voter that
// reaches more members, or reaches a quorum much sooner (D62).

const (
	// SlowTrip is the round trip from which a link is slow.
	SlowTrip = 200 * time.Millisecond

	// farQuorum is the round trip to a quorum from which a leader looks for a
	// better one.
	farQuorum = 100 * time.Millisecond

	// tripSamples is how many polls count. Their median ignores one or two late
	// answers.
	tripSamples = 5
)

// Trips has the round trips from one member to those others that it reaches.
type Trips map[string]time.Duration

// TripHistory smooths the round trips of a leader's polls. The zero value is ready
// to use, by one goroutine at a time.
type TripHistory struct {
	recent map[string][tripSamples]time.Duration
	polls  int
}

// Add takes a poll, and returns the medians for the members in it.
func (h *TripHistory) Add(poll Trips) Trips {
	recent, medians := map[string][tripSamples]time.Duration{}, Trips{}
	for id, trip := range poll {
		samples := h.recent[id]
		samples[h.polls%tripSamples] = trip
		recent[id] = samples
		slices.Sort(samples[:])
		medians[id] = samples[tripSamples/2]
	}
	h.recent = recent
	h.polls++
	return medians
}

// Reaches reports whether a member has answered.
func (t Trips) Reaches(id string) bool {
	_, ok := t[id]
	return ok
}

// ToQuorum returns how long it takes to hear from enough voters for a quorum. ok is
// false if too few are reached. voters includes the member itself.
func (t Trips) ToQuorum(voters []string) (trip time.Duration, ok bool) {
	trips := []time.Duration{0}
	for _, id := range voters {
		if trip, reached := t[id]; reached {
			trips = append(trips, trip)
		}
	}
	if len(trips) <= len(voters)/2 {
		return 0, false
	}
	slices.Sort(trips)
	return trips[len(voters)/2], true
}

// FarFromQuorum reports whether a leader's links slow down every write.
func (t Trips) FarFromQuorum(voters []string) bool {
	trip, ok := t.ToQuorum(voters)
	return ok && trip >= farQuorum
}

// ReachesAsMany reports whether a voter with these trips would leave out no more
// members than the leader does, and no more voters.
func (t Trips) ReachesAsMany(leader Trips, voters []string) bool {
	return len(t) >= len(leader) && t.count(voters) >= leader.count(voters)
}

// ReachesMore reports whether a voter with these trips would leave out fewer members.
func (t Trips) ReachesMore(leader Trips, voters []string) bool {
	return t.ReachesAsMany(leader, voters) && len(t) > len(leader)
}

// MuchCloser reports whether a voter with these trips would commit much sooner.
func (t Trips) MuchCloser(leader Trips, voters []string) bool {
	own, ok := t.ToQuorum(voters)
	leaders, _ := leader.ToQuorum(voters)
	return ok && t.ReachesAsMany(leader, voters) && slowFactor*own < leaders
}

// CostsLess reports whether the links of a voter with these trips would add much less
// to a write than the leader's disk does.
func (t Trips) CostsLess(disk time.Duration, leader Trips, voters []string) bool {
	own, _ := t.ToQuorum(voters)
	leaders, _ := leader.ToQuorum(voters)
	return slowFactor*(own-leaders) < disk
}

// SlowLinks returns the members to blame for the leader's slow round trips. If all
// of several are slow, that is the leader.
func (t Trips) SlowLinks(leader string) Trips {
	slow := maps.Clone(t)
	maps.DeleteFunc(slow, func(_ string, trip time.Duration) bool { return trip < SlowTrip })
	if len(slow) > 1 && len(slow) == len(t) {
		return Trips{leader: slices.Min(slices.Collect(maps.Values(slow)))}
	}
	return slow
}

func (t Trips) count(ids []string) (reached int) {
	for _, id := range ids {
		if t.Reaches(id) {
			reached++
		}
	}
	return reached
}

// LinkTransfers spaces out the transfers that links cause. The member that takes
// over waits too, so a flapping link does not pass leadership round. The zero value
// is ready to use, by one goroutine at a time.
type LinkTransfers struct{ rest cooldown }

// Allowed reports whether the leader may hand over.
func (l *LinkTransfers) Allowed(now time.Time) bool { return l.rest.over(now) }

// Happened notes that this member has handed over, or taken over.
func (l *LinkTransfers) Happened(now time.Time) { l.rest.begin(now, time.Minute, time.Hour) }
