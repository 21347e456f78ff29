// SPDX-License-Identifier: Apache-2.0

package raftstore

import "github.com/hashicorp/raft"

// Retention groups the operations with which a member decides how much of its
// log to keep, both in the store and in the cache.
type Retention struct{ Store *Store }

const (
	// entryMemory is roughly how many bytes an entry needs in addition to its
	// payload, when it is held both in an in-memory log and in the cache.
	entryMemory = 256

	growthStep = 1 << 20
)

// Grown returns a channel that is signaled each time the log has grown by
// another MiB. Only one goroutine may receive from it.
func (r Retention) Grown() <-chan struct{} { return r.Store.grown }

// Tail returns the index at which the newest part of the log begins. That part
// has as many entries as fit into the given number of bytes in memory. The from
// argument is a lower bound on the result.
func (r Retention) Tail(from uint64, bytes int64) uint64 {
	s := r.Store
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := s.last; i > 0 && i >= max(from, s.first); i-- {
		bytes -= entryMemory + s.metas[i-s.first].size()
		if bytes < 0 {
			return i + 1
		}
	}
	return from
}

// Uncache evicts the entries up to index from the cache, but stops when about
// 1 MiB of entries is left. If this member becomes the leader, it can then send
// those newest entries to slightly lagging followers without reading the disk.
func (r Retention) Uncache(index uint64) {
	s := r.Store
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := &s.cache; c.size > growthStep && c.first <= index && c.len() > 1; {
		c.shift()
	}
}

// Replicated returns the index up to which all other members have acknowledged
// the log. On a member that is not the leader, it returns the last index of the
// log.
func (r Retention) Replicated() uint64 {
	s := r.Store
	s.mu.RLock()
	defer s.mu.RUnlock()
	index, a := s.last, &s.async
	if a.raft == nil || a.raft.State() != raft.Leader {
		return index
	}
	for _, server := range a.raft.GetConfiguration().Configuration().Servers {
		switch {
		case server.ID == a.self:
		case a.term != s.term:
			return 0
		default:
			index = min(index, a.stored[server.ID])
		}
	}
	return index
}
