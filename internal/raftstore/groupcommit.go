// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/wait"
)

// A round is the entries that the leader flushes and replicates together. It
// costs the same messages and flushes however many entries it has.
//
// Each member has one entry in flight, and a busy member sends the next one as
// soon as that is applied. Left alone, busy members take turns, and each pays for
// rounds of its own. So the leader holds new entries back until the busy members
// of the last round have sent their next ones. From then on they share rounds.
//
// Holding only delays an entry. What counts as committed does not depend on it.

const (
	// maxGather is how long the leader waits for the busy members once their round
	// is applied, or twice as long as that round took if that is less.
	maxGather = 2 * time.Millisecond

	// maxHold ends the wait if the round is not applied.
	maxHold = 50 * time.Millisecond

	// fullRound is the size from which a round costs more by its bytes than by its
	// messages. Then it is better to overlap rounds than to wait.
	fullRound = 32 << 10
)

// groupCommit decides when the leader's next round begins. The store's mu guards
// it.
type groupCommit struct {
	origin func(*raft.Log) (member string, busy bool) // nil holds nothing back
	timer  *time.Timer
	gather wait.Optional

	// Of the last round.
	began    time.Time
	end      uint64    // its last entry; 0 once that is applied
	awaited  []string  // its busy members that have not sent another entry
	deadline time.Time // for them

	// Of the next round.
	held    int // entries, at the end of the log
	bytes   int64
	busy    []string
	waiting bool // the timer is set
}

// GroupCommit has the leader gather the entries of busy members into one round.
// origin names the member that an entry is from, and reports whether that will
// probably send another one as soon as this one is applied. From then on the
// caller must replicate only what Released allows.
func (s *Store) GroupCommit(origin func(*raft.Log) (member string, busy bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.group.origin = origin
	s.group.timer = time.AfterFunc(maxHold, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.scheduleRound()
	})
	s.group.timer.Stop()
}

// Released waits until the leader may replicate the entry at index, and returns
// the last entry that it may replicate.
func (s *Store) Released(index uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.holds(index) {
		s.progress.Wait()
	}
	return s.last - uint64(s.group.held)
}

// holds reports whether an entry up to index waits for its round. The caller holds
// mu, as for all functions below.
func (s *Store) holds(index uint64) bool {
	return s.group.held > 0 && index > s.last-uint64(s.group.held)
}

// addToRound adds the leader's newest entries to the next round.
func (s *Store) addToRound(logs []*raft.Log) {
	g := &s.group
	for _, l := range logs {
		member, busy := g.origin(l)
		g.awaited = slices.DeleteFunc(g.awaited, func(m string) bool { return m == member })
		if busy {
			g.busy = append(g.busy, member)
		}
		g.held++
		g.bytes += metaOf(l).size()
	}
	s.scheduleRound()
}

// noteApplied starts the wait for the busy members once their round is applied.
func (s *Store) noteApplied(index uint64) {
	if g := &s.group; g.end > 0 && index >= g.end {
		now := time.Now()
		g.end, g.deadline = 0, now.Add(min(2*now.Sub(g.began), maxGather))
		s.scheduleRound()
	}
}

// scheduleRound begins the next round if it is due, and otherwise sets the timer.
func (s *Store) scheduleRound() {
	g := &s.group
	if g.held == 0 {
		return
	}
	if left := time.Until(g.deadline); left > 0 && len(g.awaited) > 0 && g.bytes < fullRound {
		g.waiting = true
		g.timer.Reset(left)
	} else {
		s.beginRound()
	}
}

// beginRound releases the held entries.
func (s *Store) beginRound() {
	g, now := &s.group, time.Now()
	if g.waiting {
		g.timer.Stop()
		g.gather.Record(now.Before(g.deadline))
	}
	g.awaited, g.busy = g.busy, g.awaited[:0]
	if g.bytes >= fullRound || g.gather.Skip() {
		g.awaited = g.awaited[:0]
	}
	g.began, g.end, g.deadline = now, s.last, now.Add(maxHold)
	g.held, g.bytes, g.waiting = 0, 0, false
	s.startWriter()
	s.progress.Broadcast()
}
