// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"math"

	"github.com/hashicorp/raft"
)

// A leader's disk writes while those of its followers do: what it appends waits for a goroutine that writes it, and is on its way to
// the others meanwhile. Raft counts the leader as one that has the entries at once, which is too early. So raft learns that
// a follower has them only when the leader's disk has them too, or a majority does without it. A follower's raft does not wait either, so
// that it can apply what others have committed; its answers do. docs/ordering.md has the argument.

const (
	// maxPendingBytes bounds the payload that waits for the disk. A leader that is further behind waits itself.
	maxPendingBytes = 8 << 20

	wholeLog = math.MaxUint64
)

// raftNode is what a Store asks raft.
type raftNode interface {
	State() raft.RaftState
	GetConfiguration() raft.ConfigurationFuture
}

// asyncAppend is what a member has appended while its disk writes.
type asyncAppend struct {
	raft    raftNode // nil before Lead
	self    raft.ServerID
	pending []raft.Log // the end of the log that the disk may not have
	size    int64      // of its payload
	writing bool       // a goroutine writes it

	term   uint64                   // in which others have said
	stored map[raft.ServerID]uint64 // up to where they have the log
}

// Lead lets appends of r, which is this member's raft, wait for the disk while r leads others or follows. From then on every answer by which a
// follower has taken entries goes through Stored before r sees it, and no answer of r's to a leader leaves before Flushed has returned.
func (s *Store) Lead(self raft.ServerID, r raftNode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.async.self, s.async.raft = self, r
}

// followerQuorum reports whether so many voters have the log up to index that the leader's own disk does not matter, and whether there is
// another voter at all. Its caller has mu.
func (s *Store) followerQuorum(index uint64) (have, others bool) {
	voters, without := 0, 0
	for _, server := range s.async.raft.GetConfiguration().Configuration().Servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID != s.async.self {
			others = true
			if s.async.stored[server.ID] >= index {
				without++
			}
		}
	}
	return without > voters/2, others
}

// appendAsync takes entries that raft appends, if they may wait for the disk. Those that change the configuration may not: what raft counts by
// the new one is on the leader's disk up to there.
func (s *Store) appendAsync(logs []*raft.Log) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.async.raft == nil || s.async.size > maxPendingBytes || s.err != nil || s.closed || s.last > 0 && logs[0].Index != s.last+1 {
		return false
	}
	switch s.async.raft.State() {
	case raft.Leader:
		if _, others := s.followerQuorum(0); !others {
			return false
		}
	case raft.Follower:
	default:
		return false
	}
	for i, l := range logs {
		if l.Type == raft.LogConfiguration || l.Index != logs[0].Index+uint64(i) {
			return false
		}
	}
	for _, l := range logs {
		s.extend(l)
		s.async.pending = append(s.async.pending, bareEntry(l))
		s.async.size += metaOf(l).size()
	}
	if !s.async.writing {
		s.async.writing = true
		s.calls++
		go s.writePending()
	}
	return true
}

// writePending writes what waits until nothing does: all at once that has come together during the last write.
func (s *Store) writePending() {
	defer s.endCall()
	for {
		s.mu.RLock()
		logs := s.async.pending
		s.mu.RUnlock()
		stored := make([]*raft.Log, len(logs))
		for i := range logs {
			summed := checksumEntry(&logs[i])
			stored[i] = &summed
		}
		err := s.write("appending to the log", func() error { return s.log.StoreLogs(stored) })
		s.mu.Lock()
		if err == nil {
			s.async.pending = s.async.pending[len(logs):]
			for i := range logs {
				s.async.size -= metaOf(&logs[i]).size()
			}
			s.progress.Broadcast()
		}
		if err != nil || len(s.async.pending) == 0 {
			s.async.writing = false
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
	}
}

// Flushed returns when the disk has the log up to index, and an error if the store has failed or is closed.
func (s *Store) Flushed(index uint64) error { return s.awaitFlush(func() bool { return false }, index) }

// awaitFlush returns when enough is true or the disk has the log up to index, and an error if the store has failed or is closed.
func (s *Store) awaitFlush(enough func() bool, index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		switch {
		case s.err != nil:
			return s.err
		case s.closed:
			return ErrClosed
		case len(s.async.pending) == 0 || s.async.pending[0].Index > index || enough():
			return nil
		}
		s.progress.Wait()
	}
}

// Stored is told that a follower has the log up to index on its disk, as it has answered to the leader of a term. It returns when raft may count
// that answer, and an error if it must not.
func (s *Store) Stored(id raft.ServerID, term, index uint64) error {
	s.mu.Lock()
	if term > s.async.term {
		s.async.term, s.async.stored = term, map[raft.ServerID]uint64{}
	}
	if term == s.async.term {
		s.async.stored[id] = max(s.async.stored[id], index)
		s.progress.Broadcast()
	}
	s.mu.Unlock()
	return s.awaitFlush(func() bool {
		have := false
		if term == s.async.term && s.async.raft != nil {
			have, _ = s.followerQuorum(index)
		}
		return have
	}, index)
}
