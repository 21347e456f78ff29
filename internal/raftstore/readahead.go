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
// verifying it. It makes all calls to the log through the via callback.
//
// As long as entries are requested in order, each read from the log fetches
// twice as many entries as the previous one, up to maxRunEntries. If a request
// is out of order and its entry has not been prefetched, readStored starts
// again with one entry. This limits the waste when concurrent readers keep
// replacing each other's prefetched entries: no more entries are wasted than
// are used.
//
// The caller must read the store's last index and s.deletes together, and pass
// them as the arguments last and deletes. readStored never prefetches beyond
// that last index, because it might find deleted entries there. The store
// increments s.deletes first, and removes the entries from the underlying log
// only afterwards.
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
