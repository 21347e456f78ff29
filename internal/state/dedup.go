// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"
)

// origin is the state's record of the batches that one member has submitted.
// The state uses it to recognize a batch that was resent, so that each batch
// takes effect only once (D11).
type origin struct {
	member string
	// Joined is the zxid at which the member was added to the ensemble. It is
	// needed because the state can drop the record of a member that has left,
	// and the member can then join again. The new record does not know which
	// batches from the earlier membership were applied. Those batches carry a
	// different Joined value, so the state can reject them instead of applying
	// them twice.
	//
	// Joined is 0 for a member that was added before formatForgetting, when
	// records were never dropped.
	Joined      Zxid
	Incarnation uint64
	Last        uint64 // the number of the last batch that was applied
	Kept        []KeptBatch
}

// KeptBatch holds the results of a batch until the member that submitted the
// batch is known to have them. That member normally gets the results when it
// applies the batch. If it catches up from a snapshot, it may never apply the
// batch, and must look the results up in the state.
type KeptBatch struct {
	Number   uint64
	Outcomes []Outcome
}

// Origin returns the record of the batches that a member has submitted, or nil
// if there is no such record.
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

// lastWrite returns the zxid of the member's last request, or 0 if no result of
// the member's requests is kept.
func (o *origin) lastWrite() (z Zxid) {
	for _, k := range o.Kept {
		if n := len(k.Outcomes); n > 0 {
			z = k.Outcomes[n-1].Zxid
		}
	}
	return z
}

// Joined returns the value that a member must put into Batch.Joined for its
// batches to be accepted. ok is false if the member is not in the
// configuration.
func (s *State) Joined(id string) (at Zxid, ok bool) {
	if o := s.Origin(id); o != nil {
		at = o.Joined
	}
	return at, s.IsServer(id)
}

// Begin reports whether the requests of a batch should be applied, and if so,
// records the batch as applied. It accepts each of a member's batches only
// once, and only in order.
//
// Begin rejects a batch from a member that is not in the configuration. It also
// rejects a batch that the member made before its latest restart, or during an
// earlier period of membership (see origin.Joined).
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

// Keep stores the results of a batch until the member that submitted the batch
// acknowledges them.
func (s *State) Keep(f *Batch, outcomes []Outcome) {
	o := s.Origin(f.Origin)
	o.Kept = append(o.Kept, KeptBatch{f.Number, outcomes})
}
