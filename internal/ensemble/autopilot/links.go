// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"slices"
	"time"
)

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

// TripHistory has the round trips of the last polls of one member.
type TripHistory [tripSamples]time.Duration

// Add takes the round trip of a poll.
func (h *TripHistory) Add(trip time.Duration) {
	copy(h[1:], h[:])
	h[0] = trip
}

// Median is 0 until there have been three polls.
func (h *TripHistory) Median() time.Duration {
	sorted := *h
	slices.Sort(sorted[:])
	return sorted[tripSamples/2]
}

// Quick counts the polls that were answered within SlowTrip. A missed poll clears the history.
func (h *TripHistory) Quick() (polls int) {
	for _, trip := range h {
		if trip > 0 && trip < SlowTrip {
			polls++
		}
	}
	return polls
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
