// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"

	"github.com/zk/zk/internal/codec"
)

const (
	// driftMillis is the largest difference between two clocks that is only drift.
	driftMillis = 1000

	// leapsKept bounds the list of leaps.
	leapsKept = 64
)

// Leap is a jump of the timestamps, in milliseconds. Void is the part of it in which
// no time has passed. The rest may have passed while no member ran.
type Leap struct{ From, By, Void int64 }

// Leaps is what a leader must know of the clocks under earlier ones (DM-82). It is
// empty before FormatLeaps. Its list is replaced and never changed, so copies share it.
type Leaps struct {
	Since int64 // earlier leaps are unknown
	Ahead int64 // the last Stamp.Ahead
	list  []Leap
}

// VoidBetween sums up the void parts of the leaps that began in [from, to). The newest
// is void as a whole, because downtime looks the same as clocks that are ahead. Older
// downtime counts, or a program that runs only briefly would never expire a znode.
func (l *Leaps) VoidBetween(from, to int64) (sum int64) {
	for i, leap := range slices.Backward(l.list) {
		if leap.From < from {
			break
		}
		if i == len(l.list)-1 {
			leap.Void = leap.By
		}
		if leap.From < to {
			sum += leap.Void
		}
	}
	return sum
}

// Explain reports whether the leaps since a time are known, and account for timestamps
// that are so far ahead.
func (l *Leaps) Explain(since, ahead int64) bool { return since > l.Since && l.Ahead > ahead/2 }

// note takes over a stamp that follows the timestamp last. Several stamps may name
// one leap, and the first that is beyond it counts.
func (l *Leaps) note(last int64, st Stamp) {
	if last < st.Leap.From+st.Leap.By {
		l.add(st.Leap)
	}
	l.setAhead(st.Ahead)
}

// setAhead notices clocks that were set back. Any leap may then have been their error.
func (l *Leaps) setAhead(ahead int64) {
	if ahead-l.Ahead > driftMillis {
		l.list = slices.Clone(l.list)
		for i, leap := range l.list {
			l.list[i].Void = max(leap.Void, min(leap.By, ahead))
		}
	}
	l.Ahead = ahead
}

// add appends a leap. In a full list the smallest merges into its successor, which
// makes no znode older.
func (l *Leaps) add(leap Leap) {
	if leap.By <= driftMillis {
		return
	}
	l.list = append(slices.Clone(l.list), leap)
	if len(l.list) <= leapsKept {
		return
	}
	least := 0
	for i := range leapsKept {
		if l.list[i].By < l.list[least].By {
			least = i
		}
	}
	l.list[least+1].By += l.list[least].By
	l.list[least+1].Void += l.list[least].Void
	l.list = slices.Delete(l.list, least, least+1)
}

// restore continues the leaps of a backup in the ensemble s. The time since it was
// taken does not age its znodes.
func (l *Leaps) restore(taken int64, s *State) {
	l.setAhead(s.Leaps.Ahead + max(taken-s.Now, 0))
	l.add(Leap{From: taken, By: s.Now - taken, Void: s.Now - taken})
}

func (l Leap) append(b []byte) []byte {
	return codec.AppendVarint(codec.AppendVarint(codec.AppendVarint(b, l.From), l.By), l.Void)
}

func readLeap(r *codec.Reader) Leap { return Leap{r.Varint(), r.Varint(), r.Varint()} }

func (l *Leaps) append(b []byte, format uint64) []byte {
	if format < FormatLeaps {
		return b
	}
	b = codec.AppendVarint(codec.AppendVarint(b, l.Since), l.Ahead)
	b = codec.AppendUvarint(b, uint64(len(l.list)))
	for _, leap := range l.list {
		b = leap.append(b)
	}
	return b
}

func (l *Leaps) read(r *codec.Reader, format uint64) {
	if format < FormatLeaps {
		return
	}
	l.Since, l.Ahead = r.Varint(), r.Varint()
	for range r.Count(3) {
		l.list = append(l.list, readLeap(r))
	}
}
