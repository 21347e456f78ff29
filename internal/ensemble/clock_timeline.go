// SPDX-License-Identifier: Apache-2.0

package ensemble

import "slices"

// timeline computes a leader's timestamps, and steers them towards the voters'
// clocks (D19). It reads no clock itself: the caller passes in a monotonic
// time, whose origin does not matter. All values are in milliseconds.
//
// Invariant: timestamps never decrease. They follow the voters' clocks like
// this:
//
//   - Timestamps that are behind the clocks jump forward.
//   - Timestamps that are ahead run 0.1% slower until the clocks have caught
//     up.
//   - Until the clocks of a quorum are known, the timestamps continue from the
//     last timestamp in the log.
type timeline struct {
	since int64 // the monotonic time at which stamp and goal were true
	stamp int64
	goal  int64 // the median of the voters' clocks
	known bool  // whether goal is set

	spread int64 // how far the fastest voter's clock is ahead of goal

	first int64 // gaps lists the jumps since this timestamp; the state records earlier jumps
	gaps  []gap // the jumps during this leadership
	last  gap   // the latest jump, which stamps pass on to the state
	seen  bool  // whether the latest jump happened after the voters' clocks were known

	// suspect is nonzero if the timestamps have jumped forward at an unknown
	// time. This happens when a new leader inherits timestamps that are ahead
	// of the voters' clocks, or when a backup with such timestamps is restored.
	// suspect is what the voters' clocks showed when the leader noticed the
	// jump. A znode with a lower mtime may have been written before the jump.
	suspect int64
}

// gap is a forward jump of the timestamps. The skipped time does not count
// towards the age of a znode.
type gap struct{ from, by int64 }

// pastGaps describes the jumps of the timestamps under earlier leaders.
// state.ClockSteps implements it.
type pastGaps interface {
	VoidBetween(from, to int64) int64
	Explain(since, ahead int64) bool
}

const (
	// gapMillis is the threshold above which a jump is recorded as a gap. A
	// shorter jump only corrects clock drift.
	gapMillis = 1000

	// gapsKept limits the length of timeline.gaps. Beyond the limit, the two
	// oldest gaps are merged into one, at the position of the later gap.
	gapsKept = 32

	// slewEvery sets how much timestamps slow down while they are ahead of the
	// voters' clocks: they lose one millisecond in every slewEvery
	// milliseconds. The slowdown must be small, because all delays, TTLs and
	// rates are measured with these timestamps.
	slewEvery = 1000
)

// median returns the median of the voters' clocks, or the earlier of the two
// middle values if their number is even. ok is false unless the clocks of more
// than half of the voters are known. A single fast clock therefore cannot move
// the result forward, and a slow clock can only hold it back.
func median(clocks []int64, voters int) (goal int64, ok bool) {
	if len(clocks) <= voters/2 {
		return 0, false
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], true
}

// at returns the timestamp for an entry that is written at the monotonic time
// now.
func (t *timeline) at(now int64) int64 {
	passed := now - t.since
	if !t.known {
		return t.stamp + passed
	}
	lost := now/slewEvery - t.since/slewEvery
	return max(t.stamp+passed-lost, t.goal+passed)
}

// steer sets the goal, which is the current time on the voters' clocks. It
// reports whether the timestamps jumped forward as a result.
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

// resume advances a new leader's timestamps by the time for which the ensemble
// had no leader. Normally the steer method adds that time, when it catches up
// with the voters' clocks. resume is needed if the timestamps were ahead of
// those clocks, so that steer has nothing to catch up with. It takes these
// values:
//
//   - goal: the median of the voters' clocks.
//   - ahead: how far the timestamps were ahead of the clocks.
//   - witnessed: the latest timestamp that any voter has reached by counting
//     the elapsed time itself.
//
// The time that no voter has counted shows only on the voters' clocks. To add
// that time too, resume puts the timestamps as far ahead of the clocks as they
// were before. It skips this step if the timestamps have lost half of their
// lead or more. In that case the clocks may have been slow before, and have
// been corrected since.
func (t *timeline) resume(now, goal, ahead, witnessed int64) {
	t.raise(now, min(witnessed, goal+ahead))
	if goal+ahead-t.stamp < ahead/2 {
		t.skip(t.stamp, goal+ahead)
		t.raise(now, goal+ahead)
	}
}

// ahead returns how far the timestamps are ahead of the fastest voter's clock.
// It returns 0 if the difference is small enough to be drift.
func (t *timeline) ahead(now int64) int64 {
	if by := t.at(now) - (t.goal + t.spread + now - t.since); t.known && by > gapMillis {
		return by
	}
	return 0
}

// restore adjusts the timeline after a backup has been restored, so that the
// backup's znodes keep the age that they had when the backup was taken.
func (t *timeline) restore(now, taken, newest int64) {
	if newest < t.first { // the restore is an entry from an earlier leadership
		return
	}
	t.raise(now, newest)
	t.first, t.gaps, t.suspect = taken, nil, 0
	t.skip(taken, t.stamp)
	t.last = gap{} // the state itself records the jump that a restore causes
	if t.known && taken-t.goal > gapMillis {
		t.suspect = t.goal
	}
}

// raise makes sure that all future timestamps are at least newest.
func (t *timeline) raise(now, newest int64) {
	stamp := max(t.at(now), newest)
	t.goal += now - t.since
	t.stamp, t.since = stamp, now
}

// skip records that the timestamps jumped between from and to, unless the jump
// is small enough to be drift.
func (t *timeline) skip(from, to int64) {
	if to-from <= gapMillis {
		return
	}
	t.last, t.seen = gap{from, to - from}, t.known
	t.gaps = append(t.gaps, t.last)
	if len(t.gaps) > gapsKept {
		both := gap{t.gaps[1].from, t.gaps[0].by + t.gaps[1].by}
		// This builds a new slice, because copies of the timeline still read the old one.
		t.gaps = append([]gap{both}, t.gaps[2:]...)
	}
}

// effectiveNow returns the time to use as the present when deciding whether a
// znode that was written at mtime has expired. A forward jump of the timestamps
// must not make a znode older. The result is therefore the current timestamp
// minus the jumps since mtime.
//
// Only recorded jumps can be subtracted. If an unrecorded jump may have
// happened since mtime, the result is capped at the time on the voters' clocks.
func (t *timeline) effectiveNow(now, mtime int64, past pastGaps) int64 {
	stamp, goal := t.at(now), t.goal+now-t.since
	recorded := past.Explain(mtime, stamp-goal)
	stamp -= past.VoidBetween(mtime, t.first)
	for _, g := range t.gaps {
		if mtime <= g.from {
			stamp -= g.by
		}
	}
	if t.suspect != 0 && mtime < t.suspect && !recorded {
		stamp = min(stamp, goal)
	}
	return stamp
}
