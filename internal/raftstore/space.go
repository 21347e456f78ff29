// SPDX-License-Identifier: Apache-2.0

package raftstore

import "github.com/hashicorp/raft"

// Usage reports how many bytes a member's log and snapshots occupy, and how
// many bytes are still free on the volume.
type Usage struct {
	Free    int64
	Log     int64
	Newest  int64 // the newest snapshot
	Older   int64 // older snapshots that Prune can remove
	Partial int64 // snapshots that are being written or received
}

// Usage returns the member's disk usage, and the free space on the volume that
// holds its snapshots. ok is false if the snapshot store does not report its
// free space.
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

// MakeRoom deletes the spare files that the log keeps for reuse, if the log's
// volume has fewer than need bytes free.
func (s *Store) MakeRoom(need int64) {
	if log, ok := s.log.(interface{ MakeRoom(need int64) }); ok {
		// The error is ignored. The spare files are only an optimization, and
		// if the disk is broken, the next write will fail anyway.
		s.call("removing spare files", givesUp, func() error { log.MakeRoom(need); return nil })
	}
}

// pruner is implemented by snapshot stores that can remove all snapshots except
// the newest.
type pruner interface{ Prune() error }

// Prune removes all snapshots except the newest. It removes nothing if the
// newest snapshot is known to be damaged, because an older one is then being
// used in its place.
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

// noteSizes updates s.usage with the sizes of the given snapshots, which are
// ordered newest first.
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

// endPartial updates s.usage when a snapshot, of which the given number of
// bytes had been written, is completed or discarded.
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

// Covered returns the index of the last entry that the newest snapshot
// includes, or 0 if there is no snapshot.
func (s *Store) Covered() uint64 { return s.currentStatus().covered.index }

// AppendedAt returns the value that the counter [Store.AppendedBytes] had just
// after the entry at index was appended. The counter starts at 0 when the store
// is opened. The result is therefore negative if the log already extended
// beyond index at that time.
func (s *Store) AppendedAt(index uint64) int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	bytes := s.appended
	for i := s.last; i > index && i >= s.first; i-- {
		bytes -= s.metas[i-s.first].size()
	}
	return bytes
}

// Appends returns a channel that is signaled whenever the log has grown. Only
// one goroutine may receive from it.
func (s *Store) Appends() <-chan struct{} { return s.appends }

// Trim compacts the log by size, whereas raft's own compaction retains a fixed
// number of entries regardless of their size. Trim deletes the entries that the
// newest snapshot covers, except for the most recent of them. The keep argument
// is the maximum total payload, in bytes, of the covered entries that remain.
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
