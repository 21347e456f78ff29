// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// The leader writes its log in parallel with its followers: appended entries
// are queued for a writer goroutine, and replicated meanwhile. Raft counts the
// leader's copy at once, which is too early. So Stored holds back a follower's
// acknowledgement until the leader's disk has the entries too, or the followers
// form a quorum without it. A follower appends asynchronously too, so that it
// can apply what others have committed, but its responses wait for the disk.
// docs/internals/ordering.md has the argument.

const (
	// maxPendingBytes bounds the payload that waits for the disk. Beyond it,
	// appends are synchronous.
	maxPendingBytes = 8 << 20

	wholeLog = math.MaxUint64
)

// raftNode is what a Store needs from raft.
type raftNode interface {
	State() raft.RaftState
	GetConfiguration() raft.ConfigurationFuture
}

// asyncAppend holds the entries that raft has appended and the disk may not
// have yet.
type asyncAppend struct {
	raft    raftNode // nil before Lead
	self    raft.ServerID
	pending []raft.Log // the end of the log, not yet flushed
	size    int64      // of its payload
	writing bool       // writePending is running

	term   uint64                   // the term of stored
	stored map[raft.ServerID]uint64 // last index that each follower has on disk

	servers []raft.Server // the configuration that voters was taken from
	voters  []raft.ServerID
}

// currentVoters returns the voters of raft's newest configuration. Each observer's
// acknowledgement needs them, so it must not search all members (D57). Raft makes a
// new list for each configuration, and the list's address identifies it. The caller
// holds mu for writing.
func (a *asyncAppend) currentVoters() []raft.ServerID {
	if a.raft == nil {
		return nil
	}
	servers := a.raft.GetConfiguration().Configuration().Servers
	if len(servers) == len(a.servers) && (len(servers) == 0 || &servers[0] == &a.servers[0]) {
		return a.voters
	}
	a.servers, a.voters = servers, nil
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			a.voters = append(a.voters, server.ID)
		}
	}
	return a.voters
}

// Lead enables asynchronous appends while r, this member's raft, is a follower
// or leads other voters. From then on the caller must pass each follower's
// acknowledgement through Stored before r sees it, and call Flushed before it
// sends r's response to a leader.
func (s *Store) Lead(self raft.ServerID, r raftNode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.async.self, s.async.raft = self, r
}

// followerQuorum reports whether the followers that have the log up to index
// form a quorum without the leader, and whether there is any other voter. The
// caller holds mu.
func (s *Store) followerQuorum(index uint64) (have, others bool) {
	voters, without := s.async.currentVoters(), 0
	for _, id := range voters {
		if id != s.async.self {
			others = true
			if s.async.stored[id] >= index {
				without++
			}
		}
	}
	return without > len(voters)/2, others
}

// appendAsync queues entries for the writer goroutine, or reports false if they
// must be written synchronously. A configuration change always is, so that the
// leader's disk has the log up to it before raft counts by the new
// configuration.
func (s *Store) appendAsync(logs []*raft.Log) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.async.raft == nil || s.async.size > maxPendingBytes || s.err != nil || s.closed ||
		s.last > 0 && logs[0].Index != s.last+1 {
		return false
	}
	state := s.async.raft.State()
	switch state {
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
	if state == raft.Leader {
		s.Rounds.add(logs)
	} else {
		s.Rounds.release(wholeLog) // release the rounds that are left from when this member led
	}
	if !s.async.writing {
		s.async.writing = true
		s.calls++
		go s.writePending()
	}
	return true
}

// writePending writes the queued entries until none is left. Those that arrive
// during one write form the next batch.
func (s *Store) writePending() {
	defer s.endCall()
	for {
		s.mu.RLock()
		first := s.async.pending[0].Index
		s.mu.RUnlock()
		s.Rounds.Await(first)
		s.mu.RLock()
		released := s.Rounds.Await(0) // asked under the lock, or it could miss that a newer entry is held
		logs := s.async.pending[:min(released, s.last)-first+1]
		s.mu.RUnlock()
		stored := make([]*raft.Log, len(logs))
		for i := range logs {
			summed := checksumEntry(&logs[i])
			stored[i] = &summed
		}
		const op = "appending to the log"
		err := s.writes.do(op, func() error {
			return s.callHere(op, func() error { return s.put(stored) })
		})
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

// Flushed returns when the disk has the log up to index, and an error if the
// store has failed or is closed.
func (s *Store) Flushed(index uint64) error { return s.awaitFlush(func() bool { return false }, index) }

// FlushedContext is Flushed, but also fails once ctx is canceled. The store watches
// ctx until then, so that further calls with it allocate nothing.
func (s *Store) FlushedContext(ctx context.Context, index uint64) error {
	err := s.awaitFlush(func() bool {
		s.watchLocked(ctx)
		return ctx.Err() != nil
	}, index)
	return cmp.Or(err, ctx.Err())
}

// watchLocked has the end of ctx signal progress.
func (s *Store) watchLocked(ctx context.Context) {
	done := ctx.Done()
	if done == nil || s.watched[done] {
		return
	}
	if s.watched == nil {
		s.watched = map[<-chan struct{}]bool{}
	}
	s.watched[done] = true
	context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watched, done)
		s.progress.Broadcast()
	})
}

// awaitFlush returns when enough reports true or the disk has the log up to
// index. It fails if the store has failed or is closed.
func (s *Store) awaitFlush(enough func() bool, index uint64) error {
	s.Rounds.release(index)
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

// Stored records a follower's acknowledgement of index to the leader of term.
// It returns when raft may count the acknowledgement, or an error if raft must
// not.
func (s *Store) Stored(id raft.ServerID, term, index uint64) error {
	s.mu.Lock()
	if term > s.async.term {
		s.async.term, s.async.stored = term, map[raft.ServerID]uint64{}
	}
	if term == s.async.term {
		_, known := s.async.stored[id]
		if !known {
			s.forgetFormerFollowers()
		}
		s.async.stored[id] = max(s.async.stored[id], index)
		// Only a voter can complete a quorum, and hundreds of observers may wait.
		if slices.Contains(s.async.currentVoters(), id) {
			s.progress.Broadcast()
		}
	}
	s.mu.Unlock()
	return s.awaitFlush(func() bool {
		have := false
		if term == s.async.term {
			have, _ = s.followerQuorum(index)
		}
		return have
	}, index)
}

// forgetFormerFollowers bounds stored, because a term can outlast many
// followers. The caller holds mu.
func (s *Store) forgetFormerFollowers() {
	if s.async.raft == nil {
		return
	}
	servers := s.async.raft.GetConfiguration().Configuration().Servers
	if len(s.async.stored) < len(servers)-1 { // a new leader hears from all of them at once
		return
	}
	kept := make(map[raft.ServerID]uint64, len(servers))
	for _, server := range servers {
		index, ok := s.async.stored[server.ID]
		if ok {
			kept[server.ID] = index
		}
	}
	s.async.stored = kept
}
