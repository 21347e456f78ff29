// SPDX-License-Identifier: Apache-2.0

package raftstore

import "github.com/hashicorp/raft"

// This file implements read-ahead for the log. Raft reads the log one entry at
// a time, twice when the member starts and again for each member that catches
// up. Reading each entry from disk separately would cost more than applying it.

// maxRunEntries and maxRunBytes limit how much of the log is fetched by a
// single read.
const (
	maxRunEntries = 256
	maxRunBytes   = 256 << 10
)

// storedRun holds consecutive entries that were read from the underlying log
// together. Their checksums have not been verified yet.
type storedRun struct {
	first   uint64
	logs    []raft.Log
	deletes int // Store.deletes at the time of the read; logs is stale once that changes
}

// readStored returns the entry at index from the underlying log, without
// verifying it. All calls to the log go through the function via.
//
// As long as entries are requested in order, each read from the log fetches
// twice as many entries as the previous one, up to maxRunEntries. Any other
// read from the log resets that number to one. The read-ahead thus grows only
// as its entries are used, so concurrent readers that keep replacing each
// other's read-ahead waste no more entries than they use.
//
// The arguments last and deletes are the store's last index and the value of
// s.deletes, which the caller must have read together. readStored does not read
// beyond that last index, because the store counts a deletion in s.deletes
// before it removes the entries from the underlying log. Entries beyond the
// last index may therefore still be there, although they count as deleted.
func (s *Store) readStored(index, last uint64, deletes int, via func(func() error) error) (*raft.Log, error) {
	count := uint64(1)
	if r := s.ahead.Load(); r != nil && r.deletes == deletes && index >= r.first {
		switch i := index - r.first; {
		case i < uint64(len(r.logs)):
			return &r.logs[i], nil
		case i == uint64(len(r.logs)):
			count = min(2*i, maxRunEntries, last-index+1)
		}
	}
	r := &storedRun{first: index, deletes: deletes}
	segments, readsRuns := s.log.(*Segments)
	err := via(func() (err error) {
		if readsRuns {
			r.logs, err = segments.readRun(index, int(count))
			return err
		}
		r.logs = make([]raft.Log, 1)
		return s.log.GetLog(index, &r.logs[0])
	})
	if err != nil {
		return nil, err
	}
	if readsRuns {
		s.ahead.Store(r)
	}
	return &r.logs[0], nil
}
