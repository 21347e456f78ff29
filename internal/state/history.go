// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"

	"github.com/zk/zk/internal/util/codec"
)

const (
	// maxRanges is the maximum number of past zxid ranges that the state
	// remembers. When there are more, the two oldest ranges are merged.
	maxRanges = 1024
)

// history records the ranges of zxids that an ensemble has used, so that a zxid
// from another ensemble or from lost data can be recognized (D10).
//
// Each new leader starts a new range of zxids, which begins at a zxid that is
// derived from the current time in microseconds. Suppose that an ensemble is
// rolled back to an older copy of its data. Because the time has moved on, the
// ensemble does not reuse the zxids of the lost writes.
//
// The zero value of this type treats every zxid up to the state's current zxid
// as used.
type history struct {
	past  []zxidRange // the earlier ranges, in order; never modified in place, because snapshots share it
	first Zxid        // the start of the current range, which ends at the state's zxid
	term  uint64      // the term of the leader to which the current range belongs
}

// zxidRange is a range of zxids that includes both ends. The lower end is not
// the zxid of any request. It only marks the position before the range's first
// request.
type zxidRange struct{ first, last Zxid }

// OtherHistory is an error that matches ErrOtherHistory, and whose text
// explains what happened.
type OtherHistory string

// Error returns the explanation.
func (e OtherHistory) Error() string { return string(e) }

// Unwrap returns ErrOtherHistory.
func (OtherHistory) Unwrap() error { return ErrOtherHistory }

// NotOurs returns the error to report for a zxid that this ensemble has not
// used.
func NotOurs(z Zxid) error {
	return OtherHistory("zxid " + z.String() +
		" is from another ensemble, or was lost when this one was put back to an older copy or recovered")
}

// Skipped reports whether the ensemble's zxids have passed z without z being
// used. Such a zxid comes from another ensemble, or from writes that were lost.
func (s *State) Skipped(z Zxid) bool {
	if z <= 0 || z >= s.history.first {
		return false
	}
	past := s.history.past
	i, _ := slices.BinarySearchFunc(past, z, func(r zxidRange, z Zxid) int { return cmp.Compare(r.last, z) })
	return i == len(past) || z < past[i].first
}

// Forgotten reports whether z lies in the oldest part of the history, where
// ranges may have been merged. For such a zxid, Skipped may wrongly return
// false.
func (s *State) Forgotten(z Zxid) bool {
	past := s.history.past
	return len(past) == maxRanges && z > 0 && z <= past[0].last
}

// Requests returns the number of applied requests whose zxids are in the
// interval (after, last]. Subtracting the two zxids would not give that number,
// because zxids jump forward with each new leader.
func (s *State) Requests(after, last Zxid) int64 {
	within := func(r zxidRange) int64 { return int64(max(min(r.last, last)-max(r.first, after), 0)) }
	n := within(zxidRange{s.history.first, s.Zxid})
	for _, r := range s.history.past {
		n += within(r)
	}
	return n
}

// beginHistory starts the history of a new ensemble at the current zxid. All
// lower zxids count as belonging to other ensembles.
func (s *State) beginHistory() {
	if s.Format >= formatRanges {
		s.history = history{first: s.Zxid, term: s.Term}
	}
}

// takeZxid advances s.Zxid to the zxid of the next request. For the first
// request under a new leader, it jumps to the zxid that corresponds to the
// current time, unless s.Zxid is already at least that high. Each jump adds a
// range to the history. Only requests cause jumps, so elections without writes
// do not make the history grow.
func (s *State) takeZxid() {
	if h := &s.history; h.term != s.Term && s.Format >= formatRanges {
		h.term = s.Term
		if first := zxidAt(s.Now); first > s.Zxid {
			h.past, h.first, s.Zxid = joinRanges(s.ranges()), first, first
		}
	}
	s.Zxid++
}

// ranges returns a new slice with all ranges of the history, ending with the
// current range.
func (s *State) ranges() []zxidRange {
	return append(slices.Clip(s.history.past), zxidRange{s.history.first, s.Zxid})
}

// historyWith returns the history of used zxids that the ensemble has after the
// backup b is restored. That history keeps the ranges of the current state s,
// because clients have seen those zxids. It also gets the ranges of b, because
// the restored znodes carry those zxids. Finally, a new range starts at the
// zxid first.
func (s *State) historyWith(b *State, first Zxid) history {
	if s.Format < formatRanges {
		return history{}
	}
	return history{joinRanges(append(s.ranges(), b.ranges()...)), first, s.Term}
}

// joinRanges sorts list and merges the ranges that overlap. If more than
// maxRanges remain, it also merges the oldest ranges into one.
func joinRanges(list []zxidRange) []zxidRange {
	slices.SortFunc(list, func(a, b zxidRange) int { return cmp.Compare(a.first, b.first) })
	joined := list[:1]
	for _, r := range list[1:] {
		if last := &joined[len(joined)-1].last; r.first <= *last {
			*last = max(*last, r.last)
		} else {
			joined = append(joined, r)
		}
	}
	if extra := len(joined) - maxRanges; extra > 0 {
		joined[extra].first = joined[0].first
		joined = joined[extra:]
	}
	return joined
}

// append encodes the history. It appends nothing in formats before
// formatRanges.
func (h *history) append(b []byte, format uint64) []byte {
	if format < formatRanges {
		return b
	}
	b = codec.AppendVarint(codec.AppendUvarint(b, h.term), int64(h.first))
	b = codec.AppendUvarint(b, uint64(len(h.past)))
	for _, r := range h.past {
		b = codec.AppendVarint(codec.AppendVarint(b, int64(r.first)), int64(r.last-r.first))
	}
	return b
}

func (h *history) read(r *codec.Reader, format uint64) {
	if format < formatRanges {
		return
	}
	h.term, h.first = r.Uvarint(), Zxid(r.Varint())
	for range r.Count(2) {
		first := Zxid(r.Varint())
		h.past = append(h.past, zxidRange{first, first + Zxid(r.Varint())})
	}
}
