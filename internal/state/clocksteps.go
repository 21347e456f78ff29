// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"

	"github.com/zk/zk/internal/codec"
)

const (
	// driftMillis is the largest difference between two clocks that is treated
	// as ordinary drift rather than as a jump.
	driftMillis = 1000

	// clockStepsKept is the maximum number of clock steps that the state
	// remembers.
	clockStepsKept = 64
)

// ClockStep describes a forward jump of the log's timestamps, which began at
// the time From and covered By milliseconds. Void is the part of the jump that
// does not correspond to any real elapsed time. The rest of the jump may be
// real time that passed while no member was running.
type ClockStep struct{ From, By, Void int64 }

// ClockSteps records how the log's timestamps have jumped under earlier
// leaders. A new leader needs this record so that those jumps do not make TTL
// znodes expire early (DM-82). The record is empty in formats before
// FormatClockSteps.
//
// The list of steps is always replaced and never modified in place, so copies
// of a ClockSteps can share it.
type ClockSteps struct {
	Since int64 // when recording began; earlier clock steps are unknown
	Ahead int64 // the value of Ahead in the most recent Stamp
	list  []ClockStep
}

// VoidBetween returns how many milliseconds must not count towards a znode's
// age because the log's timestamps jumped forward. The result is the sum of the
// Void fields of the clock steps that began in [from, to).
//
// No part of the most recent clock step counts towards a znode's age, because
// the state cannot tell whether the ensemble was down for that long or the
// clocks are ahead. In older steps, the part that may have been downtime does
// count. If it did not, znodes would never expire in a program that only ever
// runs briefly.
func (l *ClockSteps) VoidBetween(from, to int64) (sum int64) {
	for i, step := range slices.Backward(l.list) {
		if step.From < from {
			break
		}
		if i == len(l.list)-1 {
			step.Void = step.By
		}
		if step.From < to {
			sum += step.Void
		}
	}
	return sum
}

// Explain reports whether the recorded clock steps can be trusted to compute
// the age of a znode. The since argument is the znode's mtime, and the ahead
// argument is the number of milliseconds by which the log's timestamps are now
// ahead of the voters' clocks.
//
// The record can be trusted if it began before the znode was written, and if it
// accounts for more than half of that distance.
func (l *ClockSteps) Explain(since, ahead int64) bool { return since > l.Since && l.Ahead > ahead/2 }

// note records the clock step and the Ahead value that a stamp carries. last is
// the state's time before this stamp. The leader may repeat the same clock step
// in several stamps, so the step is recorded only for the first stamp that
// takes the state's time past it.
func (l *ClockSteps) note(last int64, st Stamp) {
	if last < st.ClockStep.From+st.ClockStep.By {
		l.add(st.ClockStep)
	}
	l.setAhead(st.Ahead)
}

// setAhead records how far the timestamps are ahead of the voters' clocks. If
// that distance has grown by more than driftMillis, the clocks have been set
// back. Any recorded clock step may then have been caused by wrong clocks
// rather than by downtime. setAhead therefore marks part of each step as void,
// meaning that it does not count towards a znode's age. That part is at least
// ahead milliseconds long, or the whole step if the step is shorter.
func (l *ClockSteps) setAhead(ahead int64) {
	if ahead-l.Ahead > driftMillis {
		l.list = slices.Clone(l.list)
		for i, step := range l.list {
			l.list[i].Void = max(step.Void, min(step.By, ahead))
		}
	}
	l.Ahead = ahead
}

// add records a clock step, unless it is small enough to be drift. If the list
// is full, the smallest step is merged into the step after it. Merging in that
// direction never makes a znode seem older than before.
func (l *ClockSteps) add(step ClockStep) {
	if step.By <= driftMillis {
		return
	}
	l.list = append(slices.Clone(l.list), step)
	if len(l.list) <= clockStepsKept {
		return
	}
	least := 0
	for i := range clockStepsKept {
		if l.list[i].By < l.list[least].By {
			least = i
		}
	}
	l.list[least+1].By += l.list[least].By
	l.list[least+1].Void += l.list[least].Void
	l.list = slices.Delete(l.list, least, least+1)
}

// restore adjusts the clock steps of a backup that is being restored into the
// ensemble whose state is s. taken is the time at which the backup was made.
// The time since then is recorded as a void step, so that it does not count
// towards the age of the backup's znodes.
func (l *ClockSteps) restore(taken int64, s *State) {
	l.setAhead(s.ClockSteps.Ahead + max(taken-s.Now, 0))
	l.add(ClockStep{From: taken, By: s.Now - taken, Void: s.Now - taken})
}

func (l ClockStep) append(b []byte) []byte {
	return codec.AppendVarint(codec.AppendVarint(codec.AppendVarint(b, l.From), l.By), l.Void)
}

func readClockStep(r *codec.Reader) ClockStep { return ClockStep{r.Varint(), r.Varint(), r.Varint()} }

func (l *ClockSteps) append(b []byte, format uint64) []byte {
	if format < FormatClockSteps {
		return b
	}
	b = codec.AppendVarint(codec.AppendVarint(b, l.Since), l.Ahead)
	b = codec.AppendUvarint(b, uint64(len(l.list)))
	for _, step := range l.list {
		b = step.append(b)
	}
	return b
}

func (l *ClockSteps) read(r *codec.Reader, format uint64) {
	if format < FormatClockSteps {
		return
	}
	l.Since, l.Ahead = r.Varint(), r.Varint()
	for range r.Count(3) {
		l.list = append(l.list, readClockStep(r))
	}
}
