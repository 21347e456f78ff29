// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"slices"
)

// The list that maps keys changes in two writes. The first announces the next
// list, whereupon each instance stops serving the keys that move, saves the
// shards that have served hashed keys, and acknowledges the record in its seat.
// The second write puts the list into effect once every run that holds or waits
// for a lock has done so. An instance that is cut off therefore delays the change
// until it has lost its locks, and a newly elected instance continues from
// whichever record it finds.

// mapping returns how the stored record maps keys.
func (s *state) mapping() mapping {
	m := mapping{now: s.known[s.keys.list], next: s.known[s.keys.next], keys: s.keys, record: s.keysStat.Mzxid}
	if s.keys.next != 0 && m.next == nil {
		m.now = nil // any key may be moving
	}
	return m
}

// nextKeys returns the record that should be stored now. planned says whether
// the stored plan covers the lists that the members have, since a key should not
// move to a shard that has no owner.
func (s *state) nextKeys(planned bool) keyRecord {
	k := s.keys
	if k.next != 0 {
		if _, waiting := s.unacknowledged(); !waiting {
			return keyRecord{list: k.next}
		}
		return k
	}
	staying := slices.DeleteFunc(s.staying(), func(m member) bool { return s.known[m.list] == nil })
	if len(staying) == 0 {
		return k
	}
	oldest := slices.MinFunc(staying, func(a, b member) int { return cmp.Compare(a.token, b.token) }).list
	if s.known[k.list] == nil {
		return keyRecord{next: oldest}
	}
	disagrees := func(m member) bool { return m.list != oldest }
	if planned && oldest != k.list && !slices.ContainsFunc(s.staying(), disagrees) {
		k.next = oldest
	}
	return k
}

// unacknowledged returns a run that keeps the next list from taking effect. The
// run "" stands for the contenders that follow no plan. They cannot acknowledge
// anything, so it is worth waiting for them only if they have left the group.
func (s *state) unacknowledged() (run string, found bool) {
	want := digest(s.keysStat.Mzxid).String()
	for run := range s.locksOf {
		if run == "" && (s.legacy || s.keys.list == 0) {
			continue
		}
		if s.seats[run].Ack != want {
			return run, true
		}
	}
	return "", false
}
