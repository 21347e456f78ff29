// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/util/wait"
)

// This file implements group commit. A round is a group of entries that the
// leader flushes and replicates together. A round takes the same number of
// messages and flushes no matter how many entries it has, so fewer and larger
// rounds are cheaper.
//
// On a low-latency network, each member has one entry in flight at a time, and
// a busy member sends its next entry as soon as the previous one has been
// applied. Suppose that two members are busy. If the leader flushed each entry
// immediately, the two would take turns, and each entry would get a round of
// its own. To avoid that, the leader holds back new entries until every busy
// member of the last round has sent its next entry. From then on, the entries
// of those members share their rounds.
//
// An entry with a single write may also be held back to wait for a second write
// from another member (see wait.Pairing).
//
// Holding back an entry only delays it. It has no effect on the rules by which
// entries count as committed.

const (
	// maxGather limits how long the leader waits, after a round has been
	// applied, for the busy members of that round to send their next entries.
	// The wait is also limited to twice the time that the round took.
	maxGather = 2 * time.Millisecond

	// maxHold limits how long after the start of a round the leader holds back
	// new entries if that round has still not been applied.
	maxHold = 50 * time.Millisecond

	// fullRound is a threshold for the payload of the entries that are held
	// back. Once they reach it, their round starts without waiting for more
	// entries. Making such a round larger would save little, because its bytes
	// already cost more than its messages. It is faster to let it overlap with
	// other rounds.
	fullRound = 32 << 10
)

// Origin describes where a log entry came from, so that [Rounds] can decide
// whether to wait for more entries.
type Origin struct {
	Member string
	Busy   bool // the member will probably send another entry as soon as this one is applied
	Lone   bool // the entry contains a single write
}

// Rounds implements group commit on the leader: it holds back new entries
// briefly, and decides when they are flushed and replicated together as the
// next round. The zero value holds nothing back.
//
// Rounds.mu may be acquired while Store.mu is held.
//
// Invariant: whenever entries are being held back, the timer is running.
//
// Because the leader waits for particular members and not for a fixed time, a
// single writer is not delayed.
type Rounds struct {
	mu      sync.Mutex // guards the fields below
	origin  func(*raft.Log) Origin
	gather  wait.Optional
	pairing wait.Pairing
	timer   *time.Timer

	// These fields describe the last round that has begun.
	began    time.Time
	end      uint64        // the index of its last entry, or 0 once that has been applied
	awaited  []string      // its busy members that have not sent their next entry yet
	deadline time.Time     // when to stop waiting for those members, or for a second write
	alone    bool          // it has a lone write, is not applied yet, and no entry has arrived since
	took     time.Duration // the duration of the last round that was applied

	// These fields describe the next round, whose entries are being held back.
	first, last uint64 // the range of its entries; first is 0 if it has none
	bytes       int64
	busy        []string
	lone        bool          // it has a single write, which arrived after the last round was applied
	pairs       bool          // its first write is waiting for a second write
	begun       chan struct{} // closed when the round begins; nil until the round has to wait
}

// Gather enables group commit. The origin callback reports which member sent a
// log entry, and that information is used to decide whether to hold the entry
// back. After calling Gather, the caller must call [Rounds.Await] before it
// replicates entries.
func (r *Rounds) Gather(origin func(*raft.Log) Origin) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.origin = origin
	r.timer = time.AfterFunc(maxHold, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.scheduleLocked()
	})
	r.timer.Stop()
}

// Await blocks until the entry at index is no longer held back, because its
// round has begun. It returns the highest index that may now be flushed and
// replicated. That is math.MaxUint64 if no entries are being held back.
func (r *Rounds) Await(index uint64) uint64 {
	for {
		r.mu.Lock()
		first, begun := r.first, r.begun
		r.mu.Unlock()
		switch {
		case first == 0:
			return wholeLog
		case index < first:
			return first - 1
		}
		<-begun
	}
}

// add adds entries that the leader has just appended to the next round, and
// begins that round if it is due.
func (r *Rounds) add(logs []*raft.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.origin == nil {
		return
	}
	r.endAloneLocked()
	for _, l := range logs {
		o := r.origin(l)
		r.awaited = slices.DeleteFunc(r.awaited, func(m string) bool { return m == o.Member })
		if o.Busy {
			r.busy = append(r.busy, o.Member)
		}
		r.lone = o.Lone && r.first == 0 && r.end == 0
		r.first, r.last, r.bytes = cmp.Or(r.first, l.Index), l.Index, r.bytes+metaOf(l).size()
	}
	if r.lone && len(r.awaited) == 0 {
		patience := r.pairing.Patience()
		r.pairs, r.deadline = patience > 0, time.Now().Add(patience)
	}
	r.scheduleLocked()
}

// applied records that the log has been applied up to index. If that includes
// all entries of the last round, the busy members of that round are about to
// send their next entries. This method then sets a short deadline, until which
// the next round waits for those entries.
func (r *Rounds) applied(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end == 0 || index < r.end {
		return
	}
	now := time.Now()
	r.took = now.Sub(r.began)
	r.endAloneLocked()
	r.end, r.deadline = 0, now.Add(min(2*r.took, maxGather))
	r.scheduleLocked()
}

// endAloneLocked finishes a measurement for r.pairing, which decides whether a
// single write should wait for a second write to share its round. If the last
// round consisted of a single write, endAloneLocked tells r.pairing how much
// time has passed since that round began without another write arriving. It is
// called when another entry arrives, or when the round has been applied.
func (r *Rounds) endAloneLocked() {
	if r.alone {
		r.alone = false
		r.pairing.WentAlone(r.took, time.Since(r.began))
	}
}

// release begins the next round immediately if that round is holding back an
// entry at or before index.
func (r *Rounds) release(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first > 0 && r.first <= index {
		r.beginLocked()
	}
}

// scheduleLocked begins the next round if it is due, and otherwise sets the timer.
func (r *Rounds) scheduleLocked() {
	complete := len(r.awaited) == 0 && (!r.pairs || !r.lone)
	switch left := time.Until(r.deadline); {
	case r.first == 0:
	case left <= 0 || complete || r.bytes >= fullRound:
		r.beginLocked()
	default:
		if r.begun == nil {
			r.begun = make(chan struct{})
		}
		r.timer.Reset(left)
	}
}

func (r *Rounds) beginLocked() {
	now := time.Now()
	if r.begun != nil {
		close(r.begun)
		r.timer.Stop()
		if r.pairs {
			r.pairing.Waited(!r.lone)
		} else {
			r.gather.Record(now.Before(r.deadline))
		}
	}
	r.awaited, r.busy = r.busy, r.awaited[:0]
	if r.bytes >= fullRound || r.gather.Skip() {
		r.awaited = r.awaited[:0]
	}
	r.began, r.end, r.deadline = now, r.last, now.Add(maxHold)
	r.alone, r.lone, r.pairs = r.lone, false, false
	r.first, r.bytes, r.begun = 0, 0, nil
}
