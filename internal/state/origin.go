// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"
)

// origin is what the state remembers of the requests of one member (docs/design.md, D11).
type origin struct {
	member      string
	Incarnation uint64
	Last        uint64 // number of the last batch applied
	Kept        []KeptBatch
}

// KeptBatch has the results of a batch whose origin may not have seen them: it
// could install a snapshot that jumps over the batch.
type KeptBatch struct {
	Number   uint64
	Outcomes []Outcome
}

// Origin finds what is remembered of a member's requests, nil if there is nothing.
func (s *State) Origin(member string) *origin {
	i, ok := slices.BinarySearchFunc(s.origins, member, func(o origin, id string) int {
		return cmp.Compare(o.member, id)
	})
	if !ok {
		return nil
	}
	return &s.origins[i]
}

// Begin decides whether a batch is to be applied: each once, in order, and
// never one of an earlier incarnation or of a member that was removed.
func (s *State) Begin(f *Batch) bool {
	if !s.IsServer(f.Origin) {
		return false
	}
	o := s.Origin(f.Origin)
	if o == nil {
		s.origins = append(s.origins, origin{member: f.Origin, Incarnation: f.Incarnation})
		slices.SortFunc(s.origins, func(a, b origin) int { return cmp.Compare(a.member, b.member) })
		o = s.Origin(f.Origin)
	}
	if f.Incarnation > o.Incarnation {
		*o = origin{member: f.Origin, Incarnation: f.Incarnation}
	}
	if f.Incarnation < o.Incarnation || f.Number != o.Last+1 {
		return false
	}
	o.Last = f.Number
	o.Kept = slices.DeleteFunc(slices.Clone(o.Kept), func(k KeptBatch) bool { return k.Number <= f.Acked })
	return true
}

// Keep remembers a batch's results until its origin has acknowledged them.
func (s *State) Keep(f *Batch, outcomes []Outcome) {
	o := s.Origin(f.Origin)
	o.Kept = append(o.Kept, KeptBatch{f.Number, outcomes})
}
