// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"slices"
	"time"
)

const (
	// SlowTrip is the round-trip time from which a link counts as slow.
	SlowTrip = 200 * time.Millisecond

	// tripSamples is the number of polls that a TripHistory remembers. The
	// median of five samples is not affected by one or two late answers.
	tripSamples = 5
)

// Trips holds the round-trip times from one member to each member that it can
// reach, by member ID.
type Trips map[string]time.Duration

// TripHistory holds the round-trip times of the latest health polls of one
// member.
type TripHistory [tripSamples]time.Duration

// Add records the round-trip time of a poll, and drops the oldest sample.
func (h *TripHistory) Add(trip time.Duration) {
	copy(h[1:], h[:])
	h[0] = trip
}

// Median returns the median of the recorded round-trip times. It is 0 until
// three polls have been recorded.
func (h *TripHistory) Median() time.Duration {
	sorted := *h
	slices.Sort(sorted[:])
	return sorted[tripSamples/2]
}

// Reaches reports whether t has a round-trip time for the member id.
func (t Trips) Reaches(id string) bool {
	_, ok := t[id]
	return ok
}

// SlowLinks returns the members whose links are slow, with their round-trip
// times. The times in t must have been measured by the leader. If t has several
// members and all of them are slow, the leader's own link is the likely cause,
// so SlowLinks returns only the leader.
func (t Trips) SlowLinks(leader string) Trips {
	slow := maps.Clone(t)
	maps.DeleteFunc(slow, func(_ string, trip time.Duration) bool { return trip < SlowTrip })
	if len(slow) > 1 && len(slow) == len(t) {
		return Trips{leader: slices.Min(slices.Collect(maps.Values(slow)))}
	}
	return slow
}
