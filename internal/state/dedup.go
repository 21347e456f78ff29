// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"
)

// origin is what the state remembers of the requests of one member, so that a
// batch that is sent again takes effect only once (D11).
type origin struct {
	member string
	// Joined is the zxid at which the member was added. It tells this record
	// from one that the state has dropped, whose batches may have been applied.
	// It is 0 for a member that was added before the state could forget.
	Joined      Zxid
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
	i, ok := s.findOrigin(member)
	if !ok {
		return nil
	}
	return &s.origins[i]
}

func (s *State) findOrigin(member string) (int, bool) {
	return slices.BinarySearchFunc(s.origins, member, func(o origin, id string) int {
		return cmp.Compare(o.member, id)
	})
}

func (s *State) dropOrigin(member string) {
	if i, ok := s.findOrigin(member); ok {
		s.origins = slices.Delete(s.origins, i, i+1)
	}
}

// lastWrite returns the zxid of the member's last request, or 0.
func (o *origin) lastWrite() (z Zxid) {
	for _, k := range o.Kept {
		if n := len(k.Outcomes); n > 0 {
			z = k.Outcomes[n-1].Zxid
		}
	}
	return z
}

// Joined returns what the batches of a member must have as Batch.Joined. ok is
// false if the configuration does not list the member.
func (s *State) Joined(id string) (at Zxid, ok bool) {
	if o := s.Origin(id); o != nil {
		at = o.Joined
	}
	return at, s.IsServer(id)
}

// Begin decides whether a batch is to be applied: each once, in order, and
// never one of an earlier incarnation, of an earlier stay in the ensemble, or of
// a member that was removed.
func (s *State) Begin(f *Batch) bool {
	if !s.IsServer(f.Origin) {
		return false
	}
	i, ok := s.findOrigin(f.Origin)
	if !ok {
		s.origins = slices.Insert(s.origins, i, origin{member: f.Origin})
	}
	o := &s.origins[i]
	if f.Joined != o.Joined {
		return false
	}
	if f.Incarnation > o.Incarnation {
		*o = origin{member: f.Origin, Joined: o.Joined, Incarnation: f.Incarnation}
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
