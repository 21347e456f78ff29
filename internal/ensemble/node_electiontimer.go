// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// heldTimeout is raft's election timeout while the timer is held. The holders
	// decide when to give up, so it is only a last resort.
	heldTimeout = time.Hour

	// holdGrace bridges the gap between one hold and the next, such as those for a
	// term and for a vote.
	holdGrace = 100 * time.Millisecond

	// nudge is what the heartbeat timeout is shortened by to make raft check it.
	nudge = time.Nanosecond
)

// electionTimer stops a candidate's election timeout while a disk stores a term or
// a vote for that election (D60). Otherwise a disk that needs longer than the
// timeout would make every election fail.
//
// Invariant: raft has Config.Election unless it is a candidate and the timer is
// held.
type electionTimer struct {
	node *node

	mu    sync.Mutex // guards the fields below, and raft's ReloadableConfig
	holds int
	since time.Time // when the first of the holds began
}

// hold stops the timer. It starts afresh soon after the last release.
func (t *electionTimer) hold() (release func()) {
	t.add(1)
	return func() { time.AfterFunc(holdGrace, func() { t.add(-1) }) }
}

// refresh must follow each change of raft's state.
func (t *electionTimer) refresh() { t.add(0) }

func (t *electionTimer) add(holds int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.holds == 0 {
		t.since = time.Now()
	}
	t.holds += holds
	if !t.node.life.booting() {
		t.applyLocked()
	}
}

func (t *electionTimer) applyLocked() {
	n := t.node
	timeout := n.cfg.Election
	if t.holds > 0 && n.campaigning() {
		timeout = heldTimeout
	}
	c := n.raft.ReloadableConfig()
	if c.ElectionTimeout == timeout {
		return
	}
	c.ElectionTimeout = timeout
	t.reloadLocked(c)
	if n.raft.State() == raft.Candidate { // only a candidate is woken, because a follower would campaign early
		t.wakeLocked()
	}
}

func (t *electionTimer) held() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holds > 0
}

// waitsForDisk reports whether the timer has been held for longer than a healthy
// disk takes.
func (t *electionTimer) waitsForDisk() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holds > 0 && time.Since(t.since) > t.node.cfg.Election/4
}

// wake makes raft look at its timeouts. A candidate takes up a new election
// timeout. A follower checks at once whether it has heard from a leader, and
// campaigns after a pre-vote if it has not. A member that loses then follows the
// winner. After TimeoutNow it would stay a candidate until its election has timed
// out.
func (t *electionTimer) wake() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wakeLocked()
}

func (t *electionTimer) wakeLocked() {
	c, heartbeat := t.node.raft.ReloadableConfig(), t.node.cfg.Heartbeat
	// Raft wakes up only when the heartbeat timeout gets shorter. So this sets
	// the full timeout, and then one that is shorter by nudge.
	for _, c.HeartbeatTimeout = range [...]time.Duration{heartbeat, heartbeat - nudge} {
		t.reloadLocked(c)
	}
}

func (t *electionTimer) reloadLocked(c raft.ReloadableConfig) {
	if err := t.node.raft.ReloadConfig(c); err != nil {
		t.node.log.Warn("could not change raft's timeouts; elections may be slow", "err", err)
	}
}

// timedVotes holds the timer while raft stores a term or a vote.
type timedVotes struct {
	raft.StableStore
	timer *electionTimer
}

func (v timedVotes) Set(key, value []byte) error {
	defer v.timer.hold()()
	return v.StableStore.Set(key, value)
}

func (v timedVotes) SetUint64(key []byte, value uint64) error {
	defer v.timer.hold()()
	return v.StableStore.SetUint64(key, value)
}
