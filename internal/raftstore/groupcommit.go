// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/wait"
)

// A round is the entries that the leader flushes and replicates together. It
// costs the same messages and flushes however many entries it has.
//
// On short links each member has one entry in flight, and a busy member sends the
// next one as soon as that is applied. Left alone, busy members take turns, and each
// pays for rounds of its own. So the leader holds new entries back until the busy members
// of the last round have sent their next ones. From then on they share rounds.
//
// A lone write may also wait for a second one from another member: see wait.Pairing.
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

// Origin is what Rounds knows of an entry.
type Origin struct {
	Member string
	Busy   bool // the member will probably send another entry as soon as this one is applied
	Lone   bool // the entry has a single write
}

// Rounds decides when the leader's next round begins. The zero value holds nothing
// back. Its lock may be taken inside the store's.
//
// Invariant: while entries are held, the timer is set.
type Rounds struct {
	mu      sync.Mutex // guards the fields below
	origin  func(*raft.Log) Origin
	gather  wait.Optional
	pairing wait.Pairing
	timer   *time.Timer

	// Of the last round.
	began    time.Time
	end      uint64        // its last entry; 0 once that is applied
	awaited  []string      // its busy members that have not sent another entry
	deadline time.Time     // for them, or for a second write
	alone    bool          // it was lone, is not applied, and no entry has come since
	took     time.Duration // of the last round that was applied

	// Of the next round.
	first, last uint64 // its entries; first is 0 if it has none
	bytes       int64
	busy        []string
	lone        bool          // it has a single write, which came after the last round was applied
	pairs       bool          // its first write waits for a second one
	begun       chan struct{} // closed when it begins; nil until it has to wait
}

// Gather has the leader hold entries back by their origin. From then on the caller
// must call Await before it replicates entries.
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

// Await waits until the round of the entry at index has begun. It returns the
// index after which entries are held, or the largest index if none is.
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

// add puts the leader's newest entries into the next round.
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

// applied starts the wait for the busy members once their round is applied.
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

// endAloneLocked notes how long a lone write has stayed alone.
func (r *Rounds) endAloneLocked() {
	if r.alone {
		r.alone = false
		r.pairing.WentAlone(r.took, time.Since(r.began))
	}
}

// release begins the next round now if that has an entry up to index.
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
