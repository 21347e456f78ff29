// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"

	"github.com/zk/zk/internal/util/codec"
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
// formatClockSteps.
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
// A jump can mean either that the ensemble was down for that long, or that the
// clocks are ahead. The state cannot tell which is true of the most recent
// jump, so VoidBetween excludes all of that jump from a znode's age. For older
// jumps, the part that may have been downtime does count towards the age. If
// downtime never counted, znodes would never expire in a program that only ever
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
// the age of a znode. since is the znode's mtime, and ahead is the distance in
// milliseconds by which the log's timestamps are now ahead of the voters'
// clocks.
//
// The record can be trusted if it began before the znode was written, and if it
// accounts for more than half of that distance.
func (l *ClockSteps) Explain(since, ahead int64) bool { return since > l.Since && l.Ahead > ahead/2 }

// note records the clock step and the Ahead value that a stamp carries. last is
// the state's time before this stamp.
//
// The leader may repeat the same clock step in several stamps, but the step
// must be recorded only once. The method therefore ignores a step if the
// state's time had already reached the end of that step.
func (l *ClockSteps) note(last int64, st Stamp) {
	if last < st.ClockStep.From+st.ClockStep.By {
		l.add(st.ClockStep)
	}
	l.setAhead(st.Ahead)
}

// setAhead records how many milliseconds the log's timestamps are ahead of the
// voters' clocks.
//
// If that distance has grown by more than driftMillis, the clocks have been set
// back. The forward jumps that were recorded earlier may then have come from
// wrong clocks rather than from downtime, and should not age a znode. setAhead
// therefore raises the Void field of each recorded step to at least the new
// distance, but never above the length of the step.
func (l *ClockSteps) setAhead(ahead int64) {
	if ahead-l.Ahead > driftMillis {
		l.list = slices.Clone(l.list)
		for i, step := range l.list {
			l.list[i].Void = max(step.Void, min(step.By, ahead))
		}
	}
	l.Ahead = ahead
}

// add records a clock step, unless the step is small enough to be drift.
//
// The list has a limited length. If it is full, add makes room by merging the
// smallest of the earlier steps into the step that follows it. This treats the
// small step as if it had happened later, which never makes a znode seem older
// than before.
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

// restore keeps the znodes of a backup from aging between the time at which the
// backup was taken and the time at which it is restored. It records that whole
// period as a clock step that does not count towards a znode's age (see
// ClockStep.Void).
//
// The receiver holds the backup's clock steps. The arguments are the time at
// which the backup was taken, and the state of the ensemble into which it is
// being restored.
func (l *ClockSteps) restore(taken int64, s *State) {
	l.setAhead(s.ClockSteps.Ahead + max(taken-s.Now, 0))
	l.add(ClockStep{From: taken, By: s.Now - taken, Void: s.Now - taken})
}

func (l ClockStep) append(b []byte) []byte {
	return codec.AppendVarint(codec.AppendVarint(codec.AppendVarint(b, l.From), l.By), l.Void)
}

func readClockStep(r *codec.Reader) ClockStep { return ClockStep{r.Varint(), r.Varint(), r.Varint()} }

func (l *ClockSteps) append(b []byte, format uint64) []byte {
	if format < formatClockSteps {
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
	if format < formatClockSteps {
		return
	}
	l.Since, l.Ahead = r.Varint(), r.Varint()
	for range r.Count(3) {
		l.list = append(l.list, readClockStep(r))
	}
}
