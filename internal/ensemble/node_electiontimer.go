// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// heldTimeout is raft's election timeout while the timer is suspended by
	// electionTimer.hold. The callers of hold decide when to stop waiting, so
	// this timeout is only a last resort.
	heldTimeout = time.Hour

	// holdGrace is how long the timer stays suspended after a hold is released.
	// It bridges the gap between consecutive holds, such as those for storing a
	// term and then a vote.
	holdGrace = 100 * time.Millisecond

	// nudge is the amount by which the heartbeat timeout is shortened in order
	// to wake raft, which reacts only to a shorter timeout.
	nudge = time.Nanosecond
)

// electionTimer controls raft's timeouts, and adjusts them in two situations:
//
//   - On busy hosts, electionTimer extends raft's timeouts (D73).
//   - While a disk is storing a term or a vote for this member's election,
//     electionTimer suspends the election timeout (D60). Otherwise every
//     election would fail on a disk whose writes take longer than the timeout.
//
// Invariant: on idle hosts, raft's election timeout is Config.Election. The
// exceptions are a candidate whose timer is suspended, and a member for which
// copiesFounder is true.
type electionTimer struct {
	node *node

	mu    sync.Mutex // guards the fields below, and raft's Config
	holds int
	since time.Time // when the first of the current holds began
	now   timing
}

// timing holds all the inputs from which raft's timeouts are computed.
type timing struct {
	allowance        time.Duration
	stopped, leading bool
}

// hold suspends the election timer until release is called. The timer restarts
// from zero shortly after the last hold has been released.
func (t *electionTimer) hold() (release func()) {
	t.add(1)
	return func() { time.AfterFunc(holdGrace, func() { t.add(-1) }) }
}

// refresh recomputes raft's timeouts. It must be called after each change of
// raft's role or of the host's load.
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
	if n.copiesFounder() { // every campaign would fail, but would raise this member's term above the leader's
		t.now.allowance = heldTimeout
	}
	if t.now == was {
		return
	}
	t.storeLocked()
	// A new timeout does not affect a timer that raft has already started,
	// unless raft is woken. Wake it only when necessary, because each wake-up
	// restarts a candidate's timeout, and makes a follower that has never had a
	// leader campaign early.
	calmed := was.allowance > 0 && t.now.allowance == 0 && n.hadLeader.Load()
	if calmed || was.allowance == heldTimeout || t.now.stopped != was.stopped && role == raft.Candidate {
		t.wakeLocked()
	}
}

// storeLocked sets raft's timeouts without waking raft.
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
	if t.now.leading { // a leader uses HeartbeatTimeout only to pace its heartbeats
		c.HeartbeatTimeout = n.cfg.Heartbeat
	}
	live.Store(c)
}

func (t *electionTimer) held() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holds > 0
}

// waitsForDisk reports whether the timer has been suspended for longer than a
// write to a healthy disk takes.
func (t *electionTimer) waitsForDisk() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holds > 0 && time.Since(t.since) > t.node.cfg.Election/4
}

// wake makes raft check its timeouts immediately. A candidate starts a new
// election timeout. A follower checks whether it has heard from a leader, and
// if it has not, it runs a pre-vote and then campaigns.
//
// A TimeoutNow request could start an election too, but the two differ if the
// member loses. After wake, the member becomes a follower of the winner. After
// TimeoutNow, it would remain a candidate until the election timed out.
func (t *electionTimer) wake() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wakeLocked()
}

func (t *electionTimer) wakeLocked() {
	if t.now.leading && t.now.allowance > 0 {
		return // raft would reject a leader lease that is longer than its heartbeat timeout
	}
	// Raft wakes up only when its heartbeat timeout becomes shorter. First set
	// the full timeout, and then a timeout that is shorter by nudge.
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

// timedVotes wraps raft's StableStore, and suspends the election timer while
// raft stores a term or a vote.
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
