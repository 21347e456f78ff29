// SPDX-License-Identifier: Apache-2.0

package raftstore

import "github.com/hashicorp/raft"

// Usage is what a member takes of its volume, and what is left, in bytes.
type Usage struct {
	Free    int64
	Log     int64
	Newest  int64 // the newest snapshot
	Older   int64 // older snapshots that Prune can remove
	Partial int64 // snapshots that are being written or received
}

// Usage measures the volume of the snapshots. It is false if their store does
// not tell its free space.
func (s *Store) Usage() (u Usage, ok bool) {
	k := s.snapshots
	volume, is := k.under.(interface{ Free() (int64, bool) })
	if !is {
		return u, false
	}
	err := s.call("asking for free space", givesUp, func() error {
		free, known := volume.Free()
		k.mu.Lock()
		defer k.mu.Unlock()
		k.usage.Free, k.known = free, known
		return nil
	})
	log := s.LogBytes()
	k.mu.Lock()
	defer k.mu.Unlock()
	u = k.usage
	u.Log = log
	return u, err == nil && k.known
}

// MakeRoom has the log give up the files that it keeps for reuse, if its volume
// has fewer free bytes than need.
func (s *Store) MakeRoom(need int64) {
	if log, ok := s.log.(interface{ MakeRoom(need int64) }); ok {
		// The spares are only an economy, and a broken disk fails the next write.
		s.call("removing spare files", givesUp, func() error { log.MakeRoom(need); return nil })
	}
}

// pruner is a store of snapshots that can remove all but the newest.
type pruner interface{ Prune() error }

// Prune removes all snapshots but the newest, unless an older one stands in
// for a damaged one.
func (s *Store) Prune() error {
	k := s.snapshots
	p, ok := k.under.(pruner)
	if !ok {
		return nil
	}
	metas, err := k.list()
	if err != nil || len(metas) < 2 || k.isDamaged(metas[0].ID) {
		return err
	}
	if err := s.callOrFail("removing old snapshots", unlimited, p.Prune); err != nil {
		return err
	}
	_, err = k.list()
	return err
}

// noteSizes remembers what the listed snapshots take.
func (s *snapshots) noteSizes(metas []*raft.SnapshotMeta) {
	_, prunes := s.under.(pruner)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Newest, s.usage.Older = 0, 0
	for i, m := range metas {
		if i == 0 {
			s.usage.Newest = m.Size
		} else if prunes {
			s.usage.Older += m.Size
		}
	}
}

func (s *snapshots) addPartial(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Partial += bytes
}

// endPartial notes that a snapshot of so many bytes is complete, or dropped.
func (s *snapshots) endPartial(bytes int64, complete bool) {
	_, prunes := s.under.(pruner)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Partial -= bytes
	if !complete {
		return
	}
	if prunes {
		s.usage.Older = s.usage.Newest
	}
	s.usage.Newest = bytes
}

// Covered returns the index at which the newest snapshot ends, 0 without one.
func (s *Store) Covered() uint64 { return s.currentStatus().covered.index }

// AppendedAt returns what AppendedBytes was when the log ended at index. It is
// negative for an entry that was there before Open.
func (s *Store) AppendedAt(index uint64) int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	bytes := s.appended
	for i := s.last; i > index && i >= s.first; i-- {
		bytes -= s.metas[i-s.first].size()
	}
	return bytes
}

// Appends returns a channel that has a value after the log has grown. It is for
// one receiver.
func (s *Store) Appends() <-chan struct{} { return s.appends }

// Trim deletes the entries that the newest snapshot covers, except the newest
// of them that fit into keep bytes. Raft keeps a number of entries, whatever
// their size.
func (s *Store) Trim(keep int64) error {
	s.mu.RLock()
	to := min(s.covered.index, s.last)
	for ; to > 0 && to >= s.first; to-- {
		keep -= s.metas[to-s.first].size()
		if keep < 0 {
			break
		}
	}
	s.mu.RUnlock()
	return s.DeleteRange(0, to)
}
