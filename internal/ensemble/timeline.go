// SPDX-License-Identifier: Apache-2.0

package ensemble

import "slices"

// timeline is the time of a leader's stamps, and how it is steered towards that of the clocks (D19). All is in milliseconds;
// the steady clock, by which the caller says when something is, may begin anywhere.
//
// Stamps never go back. Where they are behind the clocks they step forward; where they are ahead they go on at half speed
// until the clocks have caught up. Before a majority of clocks is known they go on from the last stamp of the log.
type timeline struct {
	since int64 // by the steady clock: when the two below were so
	stamp int64
	goal  int64 // what the clocks say
	known bool  // goal is

	gaps []gap // of this leadership
}

// gap is time in which nothing has happened.
type gap struct{ from, by int64 }

const (
	// gapMillis is what counts as a gap. Whatever is less makes up for clocks that run at different speeds.
	gapMillis = 1000

	// gapsKept bounds how many are told apart: two old ones become one at the place of the later.
	gapsKept = 32
)

// median returns the median of the voters' clocks, the earlier of two, if more than half of them are known: no single
// clock that is ahead moves it, and one that is behind slows it at most.
func median(clocks []int64, voters int) (goal int64, ok bool) {
	if len(clocks) <= voters/2 {
		return 0, false
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], true
}

// at returns the stamp of what is written now.
func (t *timeline) at(now int64) int64 {
	passed := now - t.since
	if !t.known {
		return t.stamp + passed
	}
	return max(t.stamp+passed/2, t.goal+passed)
}

// steer takes over what the clocks say now.
func (t *timeline) steer(now, goal int64) {
	t.raise(now, 0)
	t.skip(t.stamp, goal)
	t.goal, t.known = goal, true
}

// raise lets no stamp from now on be older than one that there is.
func (t *timeline) raise(now, newest int64) {
	stamp := max(t.at(now), newest)
	t.goal += now - t.since
	t.stamp, t.since = stamp, now
}

// skip notes that nothing has happened between two stamps.
func (t *timeline) skip(from, to int64) {
	if to-from <= gapMillis {
		return
	}
	if t.gaps = append(t.gaps, gap{from, to - from}); len(t.gaps) > gapsKept {
		both := gap{t.gaps[1].from, t.gaps[0].by + t.gaps[1].by}
		t.gaps = append([]gap{both}, t.gaps[2:]...) // copies of the timeline have the others
	}
}

// lived returns what the time is for a znode that was last written at mtime, when it comes to its end: not what time has
// leapt over since then in this leadership, and not more than the clocks say. A clock that was wrong when the znode was
// written says nothing.
func (t *timeline) lived(now, mtime int64) int64 {
	stamp, goal := t.at(now), t.goal+now-t.since
	for _, g := range t.gaps {
		if mtime <= g.from {
			stamp -= g.by
		}
	}
	if t.known && mtime <= goal {
		stamp = min(stamp, goal)
	}
	return stamp
}
