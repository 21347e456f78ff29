// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"

	"github.com/zk/zk/internal/codec"
)

const (
	// maxRanges bounds the ranges that the state remembers. The two oldest merge.
	maxRanges = 1024
)

// history says which zxids an ensemble has used (D10). A leadership begins its
// range at the clock, so an ensemble that was put back to an older copy does not
// use the lost zxids again. The zero value has all zxids up to the state's.
type history struct {
	past  []zxidRange // in order; snapshots share it, so it never changes in place
	first Zxid        // of the present range, which ends at the state's zxid
	term  uint64      // of the leadership that has the present range
}

// zxidRange includes both ends. No request has its first zxid: that is the
// cursor before its first request.
type zxidRange struct{ first, last Zxid }

// OtherHistory is an ErrOtherHistory that explains itself.
type OtherHistory string

// Error returns the explanation.
func (e OtherHistory) Error() string { return string(e) }

// Unwrap returns ErrOtherHistory.
func (OtherHistory) Unwrap() error { return ErrOtherHistory }

// NotOurs is the error for a zxid that the ensemble has not used.
func NotOurs(z Zxid) error {
	return OtherHistory("zxid " + z.String() +
		" is from another ensemble, or was lost when this one was put back to an older copy or recovered")
}

// Skipped reports whether the ensemble has gone past z without using it.
func (s *State) Skipped(z Zxid) bool {
	if z <= 0 || z >= s.history.first {
		return false
	}
	past := s.history.past
	i, _ := slices.BinarySearchFunc(past, z, func(r zxidRange, z Zxid) int { return cmp.Compare(r.last, z) })
	return i == len(past) || z < past[i].first
}

// Forgotten reports whether z is so old that Skipped may be false by mistake.
func (s *State) Forgotten(z Zxid) bool {
	past := s.history.past
	return len(past) == maxRanges && z > 0 && z <= past[0].last
}

// Requests counts the applied requests whose zxids are above after, and at most last.
// A difference of zxids is no such count, because they jump with each leader.
func (s *State) Requests(after, last Zxid) int64 {
	within := func(r zxidRange) int64 { return int64(max(min(r.last, last)-max(r.first, after), 0)) }
	n := within(zxidRange{s.history.first, s.Zxid})
	for _, r := range s.history.past {
		n += within(r)
	}
	return n
}

// beginHistory leaves all earlier zxids to the predecessors of a new ensemble.
func (s *State) beginHistory() {
	if s.Format >= FormatRanges {
		s.history = history{first: s.Zxid, term: s.Term}
	}
}

// takeZxid moves on to the zxid of the next request. A range begins only with a
// request, so elections alone use up no ranges.
func (s *State) takeZxid() {
	if h := &s.history; h.term != s.Term && s.Format >= FormatRanges {
		h.term = s.Term
		if first := zxidAt(s.Now); first > s.Zxid {
			h.past, h.first, s.Zxid = joinRanges(s.ranges()), first, first
		}
	}
	s.Zxid++
}

// ranges returns a new list of all ranges, the present one last.
func (s *State) ranges() []zxidRange {
	return append(slices.Clip(s.history.past), zxidRange{s.history.first, s.Zxid})
}

// historyWith returns the history once the backup b is restored at zxid first.
// Clients have seen the zxids of s, and the znodes have those of b.
func (s *State) historyWith(b *State, first Zxid) history {
	if s.Format < FormatRanges {
		return history{}
	}
	return history{joinRanges(append(s.ranges(), b.ranges()...)), first, s.Term}
}

// joinRanges sorts list, joins the ranges that overlap, and bounds their number.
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

// append encodes the history, in the formats that have one.
func (h *history) append(b []byte, format uint64) []byte {
	if format < FormatRanges {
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
	if format < FormatRanges {
		return
	}
	h.term, h.first = r.Uvarint(), Zxid(r.Varint())
	for range r.Count(2) {
		first := Zxid(r.Varint())
		h.past = append(h.past, zxidRange{first, first + Zxid(r.Varint())})
	}
}
