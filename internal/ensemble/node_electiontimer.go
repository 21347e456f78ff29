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

// electionTimer owns raft's timeouts. It stretches them on busy hosts (D73). And it stops a
// candidate's election timeout while a disk stores a term or a vote for that election (D60).
// Otherwise a disk that needs longer than the timeout would make every election fail.
//
// Invariant: on idle hosts raft has Config.Election, unless it is a candidate and the timer
// is held, or copiesFounder is true.
type electionTimer struct {
	node *node

	mu    sync.Mutex // guards the fields below, and raft's Config
	holds int
	since time.Time // when the first of the holds began
	now   timing
}

// timing is all that raft's timeouts depend on.
type timing struct {
	allowance        time.Duration
	stopped, leading bool
}

// hold stops the timer. It starts afresh soon after the last release.
func (t *electionTimer) hold() (release func()) {
	t.add(1)
	return func() { time.AfterFunc(holdGrace, func() { t.add(-1) }) }
}

// refresh must follow each change of raft's state, or of the load.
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
	n, was, role := t.node, t.now, t.node.raft.State()
	t.now = timing{n.load.Allowance(), t.holds > 0 && n.campaigning(), role == raft.Leader}
	if n.copiesFounder() { // each campaign would fail, but raise its term above the leader's
		t.now.allowance = heldTimeout
	}
	if t.now == was {
		return
	}
	t.storeLocked()
	// Raft's running timer keeps its length. But each wake begins a candidate's timeout
	// anew, and a follower that has had no leader yet would campaign early.
	calmed := was.allowance > 0 && t.now.allowance == 0 && n.hadLeader.Load()
	if calmed || was.allowance == heldTimeout || t.now.stopped != was.stopped && role == raft.Candidate {
		t.wakeLocked()
	}
}

// storeLocked sets raft's timeouts, and does not wake it.
func (t *electionTimer) storeLocked() {
	n, election := t.node, t.node.cfg.Election
	if t.now.stopped {
		election = max(election, heldTimeout)
	}
	live := liveConfig(n.raft)
	if live == nil {
		c := n.raft.ReloadableConfig()
		c.HeartbeatTimeout, c.ElectionTimeout = n.cfg.Heartbeat, election
		t.reloadLocked(c)
		return
	}
	c := live.Load().(raft.Config)
	c.HeartbeatTimeout, c.ElectionTimeout = n.cfg.Heartbeat+t.now.allowance, election+t.now.allowance
	c.LeaderLeaseTimeout = c.HeartbeatTimeout - nudge
	if t.now.leading { // a leader only paces its heartbeats by it
		c.HeartbeatTimeout = n.cfg.Heartbeat
	}
	live.Store(c)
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
	if t.now.leading && t.now.allowance > 0 {
		return // raft would reject a lease that is longer than its heartbeat timeout
	}
	// Raft wakes up only when the heartbeat timeout gets shorter. So this sets
	// the full timeout, and then one that is shorter by nudge.
	t.storeLocked()
	c := t.node.raft.ReloadableConfig()
	c.HeartbeatTimeout -= nudge
	t.reloadLocked(c)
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
