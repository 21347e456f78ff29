// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// This file implements asynchronous appends, which let the leader write its log
// in parallel with its followers. Appended entries are queued for a writer
// goroutine, and raft replicates them while that goroutine is still writing.
//
// Raft assumes that the leader has stored an entry as soon as the append
// returns, so it could commit an entry that is not yet on a quorum of disks. To
// prevent that, Store.Stored withholds each follower's acknowledgement from
// raft until the leader's disk has the entries too, or until the followers that
// have them form a quorum without the leader.
//
// A follower also appends asynchronously, so that it can apply entries that the
// others have committed without waiting for its own disk. Its responses to the
// leader still wait for the disk. docs/internals/ordering.md explains why
// asynchronous appends are safe.

const (
	// maxPendingBytes limits the payload of the entries that are queued for the
	// disk. While the queue is larger than this, appends are synchronous.
	maxPendingBytes = 8 << 20

	wholeLog = math.MaxUint64
)

// raftNode is the part of *raft.Raft that a Store uses.
type raftNode interface {
	State() raft.RaftState
	GetConfiguration() raft.ConfigurationFuture
}

// asyncAppend is the state of asynchronous appends: the entries that raft has
// appended but that may not be on disk yet, and what each follower has
// acknowledged.
type asyncAppend struct {
	raft    raftNode // nil until Store.Lead is called
	self    raft.ServerID
	pending []raft.Log // the newest entries of the log, which are not flushed yet
	size    int64      // the payload of pending, in bytes
	writing bool       // whether the writePending goroutine is running

	term   uint64                   // the term in which the acknowledgements in stored were made
	stored map[raft.ServerID]uint64 // the last index that each follower has on disk

	servers []raft.Server // the raft configuration from which voters was computed
	voters  []raft.ServerID
}

// currentVoters returns the voters of raft's newest configuration. The caller
// must hold Store.mu for writing.
//
// The list of voters is cached, because it is needed for every acknowledgement,
// even one from an observer. In a large ensemble, scanning all members each
// time would be too slow (D57). To detect a new configuration, currentVoters
// compares the address of raft's slice of servers with the cached one. This
// works because raft allocates a new slice for each configuration.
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

// Lead enables asynchronous appends. They are used while r, this member's raft,
// is a follower, or is the leader of an ensemble with other voters.
//
// After calling Lead, the caller has two duties. It must pass each follower's
// acknowledgement to [Store.Stored] before r sees the acknowledgement, and it
// must call [Store.Flushed] before it sends a response from r to a leader.
func (s *Store) Lead(self raft.ServerID, r raftNode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.async.self, s.async.raft = self, r
}

// followerQuorum reports whether the voting followers that have stored the log
// up to index form a quorum without the leader. The second result says whether
// the ensemble has any voter besides this member. The caller must hold s.mu.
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

// appendAsync queues entries for the writer goroutine. It returns false,
// without queuing anything, if the caller must write the entries synchronously
// instead.
//
// A configuration change is always written synchronously. This ensures that the
// leader's disk has the log up to the change before raft starts to count
// acknowledgements by the new configuration.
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
		s.Rounds.release(wholeLog) // stop holding entries from when this member was the leader
	}
	if !s.async.writing {
		s.async.writing = true
		s.calls++
		go s.writePending()
	}
	return true
}

// writePending is the writer goroutine. It writes the queued entries to disk,
// and returns when the queue is empty or a write fails. Entries that are queued
// during one write form the batch for the next write.
func (s *Store) writePending() {
	defer s.endCall()
	for {
		s.mu.RLock()
		first := s.async.pending[0].Index
		s.mu.RUnlock()
		s.Rounds.Await(first)
		s.mu.RLock()
		// Ask which entries are released while holding s.mu. Otherwise a newer
		// entry that Rounds is holding back could be appended in between, and
		// be written too early.
		released := s.Rounds.Await(0)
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

// Flushed blocks until the entries up to index are on disk. It returns an error
// if the store has failed or is closed.
func (s *Store) Flushed(index uint64) error { return s.awaitFlush(func() bool { return false }, index) }

// FlushedContext is like [Store.Flushed], but also fails once ctx is canceled.
// The first call with a given context starts to watch for its cancellation, and
// that watch stays in place after the call. Further calls with the same context
// reuse the watch, and so do not allocate.
func (s *Store) FlushedContext(ctx context.Context, index uint64) error {
	err := s.awaitFlush(func() bool {
		s.watchLocked(ctx)
		return ctx.Err() != nil
	}, index)
	return cmp.Or(err, ctx.Err())
}

// watchLocked arranges for the waiters on s.progress to be woken when ctx is
// done. The caller must hold s.mu.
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

// awaitFlush blocks until the entries up to index are on disk. It returns
// earlier if the enough callback returns true. That callback runs with s.mu
// held. awaitFlush returns an error if the store has failed or is closed.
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

// Stored is called on the leader, and records that the given follower has
// acknowledged the log up to index in the given term. It then blocks until it
// is safe for raft to count the acknowledgement. That is the case once the
// entries are on this member's disk, or on the disks of a quorum of followers.
// If Stored returns an error, raft must not see the acknowledgement.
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
		// Wake the waiters only for a voter's acknowledgement. An observer's
		// cannot complete a quorum, and the acknowledgements of hundreds of
		// observers may be waiting.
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

// forgetFormerFollowers removes the members that have left the ensemble from
// s.async.stored. The map would otherwise keep growing, because many followers
// can join and leave during one term. The caller must hold s.mu.
func (s *Store) forgetFormerFollowers() {
	if s.async.raft == nil {
		return
	}
	servers := s.async.raft.GetConfiguration().Configuration().Servers
	// Skip the cleanup while the map is still filling up, because a new leader
	// hears from all of its followers at the same time.
	if len(s.async.stored) < len(servers)-1 {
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
