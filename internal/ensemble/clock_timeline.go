// SPDX-License-Identifier: Apache-2.0

package ensemble

import "slices"

// timeline steers a leader's timestamps towards the voters' clocks (D19). It is
// pure: the caller passes in a monotonic time, with any origin. All is in
// milliseconds.
//
// Invariant: timestamps never go back. If they are behind the clocks they jump
// ahead. If they are ahead they run a thousandth slower until the clocks have
// caught up. Until a quorum of clocks is known they continue from the last
// timestamp of the log.
type timeline struct {
	since int64 // the monotonic time at which stamp and goal were true
	stamp int64
	goal  int64 // the voters' time
	known bool  // whether goal is set

	gaps []gap // of this leadership

	// A leader that inherits timestamps from the future does not know when they
	// jumped. Znodes with an mtime before suspect may predate that jump.
	suspect int64
}

// gap is a jump of the timestamps. It does not count towards the age of a
// znode.
type gap struct{ from, by int64 }

const (
	// gapMillis is the smallest gap. A shorter jump only corrects drift.
	gapMillis = 1000

	// gapsKept bounds the list. The two oldest gaps merge, at the later position.
	gapsKept = 32

	// slewEvery is how often timestamps that are ahead lose a millisecond. All
	// delays, TTLs and rates are measured in them, so they must not slow down much.
	slewEvery = 1000
)

// median returns the median of the voters' clocks, the earlier of two, if more
// than half of them are known: a single fast clock cannot move it, and a slow
// one can only hold it back.
func median(clocks []int64, voters int) (goal int64, ok bool) {
	if len(clocks) <= voters/2 {
		return 0, false
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], true
}

// at returns the timestamp of what is written now.
func (t *timeline) at(now int64) int64 {
	passed := now - t.since
	if !t.known {
		return t.stamp + passed
	}
	lost := now/slewEvery - t.since/slewEvery
	return max(t.stamp+passed-lost, t.goal+passed)
}

// steer takes the voters' present time as the goal. It reports whether the
// timestamps have jumped.
func (t *timeline) steer(now, goal int64) (jumped bool) {
	t.raise(now, 0)
	t.skip(t.stamp, goal)
	if t.stamp-goal <= gapMillis {
		t.suspect = 0
	} else if !t.known {
		t.suspect = goal
	}
	t.goal, t.known = goal, true
	return goal-t.stamp > gapMillis
}

// restore continues with the znodes of a backup, which keep the age that they had
// when it was taken.
func (t *timeline) restore(now, taken, newest int64) {
	t.raise(now, newest)
	t.gaps, t.suspect = nil, 0
	t.skip(taken, t.stamp)
	if t.known && taken-t.goal > gapMillis {
		t.suspect = t.goal
	}
}

// raise keeps all later timestamps at or above newest.
func (t *timeline) raise(now, newest int64) {
	stamp := max(t.at(now), newest)
	t.goal += now - t.since
	t.stamp, t.since = stamp, now
}

// skip records a gap between two timestamps.
func (t *timeline) skip(from, to int64) {
	if to-from <= gapMillis {
		return
	}
	if t.gaps = append(t.gaps, gap{from, to - from}); len(t.gaps) > gapsKept {
		both := gap{t.gaps[1].from, t.gaps[0].by + t.gaps[1].by}
		// This builds a new slice, because copies of the timeline still read the old one.
		t.gaps = append([]gap{both}, t.gaps[2:]...)
	}
}

// effectiveNow returns the present time for the expiry of a znode that was
// written at mtime. It leaves out the gaps since then. For a znode that may
// predate an unknown gap, it is no later than the voters' clocks.
func (t *timeline) effectiveNow(now, mtime int64) int64 {
	stamp, goal := t.at(now), t.goal+now-t.since
	for _, g := range t.gaps {
		if mtime <= g.from {
			stamp -= g.by
		}
	}
	if t.suspect != 0 && mtime < t.suspect {
		stamp = min(stamp, goal)
	}
	return stamp
}
