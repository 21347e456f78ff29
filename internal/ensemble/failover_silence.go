// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/wait"
)

// silence measures for how long the leader has sent nothing.
//
// Invariant: it counts only time in which this member ran. After a pause of its
// own, the leader's requests may be waiting unread, or the leader was paused too.
type silence struct {
	slack time.Duration // a timer that is later than this shows a pause
	load  *load.Meter

	mu      sync.Mutex // guards the fields below
	due     time.Time  // a member that runs calls measure by then
	resumed time.Time  // when this member's last pause ended
}

// measure returns the length of a silence that began at heard.
func (s *silence) measure(heard time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.due) > s.slack+s.load.Lasting() {
		s.resumed, s.due = now, now
	}
	return min(now.Sub(heard), now.Sub(s.resumed))
}

// sleep is wait.Sleep, and lets measure notice if that takes too long.
func (s *silence) sleep(ctx context.Context, d time.Duration) bool {
	s.mu.Lock()
	s.due = time.Now().Add(d)
	s.mu.Unlock()
	return wait.Sleep(ctx, d)
}

// silenceLeft returns how much longer the leader must stay silent before a voter
// may replace it. votes is false for a member that has no vote.
//
// The silence must outlast raft's leader lease, which is Config.Heartbeat on idle hosts. So a
// leader for which a quorum confirms it has lost that quorum, and steps down anyway
// if it runs. A fifth is added, because the last heartbeat came before the fault.
//
// The voter's delay is part of the silence, also for those that confirm it. That
// keeps the voters apart even if they last heard the leader at different times.
func (f *failover) silenceLeft(voter, leader string) (left time.Duration, votes bool) {
	allowance := f.silenceAllowance(voter, leader)
	delay, votes := f.campaignDelay(voter, leader, allowance)
	return f.node.cfg.Heartbeat*6/5 + allowance + delay - f.silence.measure(f.peers.net.LeaderHeard()), votes
}

// silenceAllowance returns how much of a silence busy hosts may explain (D73). Only this host
// and the leader's can delay a heartbeat, so a third voter's load does not count.
//
// A voter that only confirms a silence allows just for reading a heartbeat late. The voter
// that asks has already waited as long as its own host needs. So an idle voter goes first.
func (f *failover) silenceAllowance(voter, leader string) time.Duration {
	n := f.node
	if n.load.Allowance() == 0 { // as at nearly every call, which then needs no view
		return 0
	}
	own := load.Allowance(n.load.Delay())
	if voter != n.cfg.ID {
		own /= 4
	}
	// Idle voters do not wait for a leader that alone is busy.
	return min(max(own, load.Allowance(f.view().Peers[leader].Delay)), n.load.Allowance())
}

// silentFor reports whether the leader has been silent for long enough that a voter
// may replace it.
func (f *failover) silentFor(voter, leader string) bool {
	left, votes := f.silenceLeft(voter, leader)
	return votes && left <= 0
}

// watchLeader notices a leader that falls silent, until the member stops. When a
// host vanishes, no connection breaks. A voter tries once in each silence, and leaves
// the rest to raft: after a partition, voters that kept trying would all campaign
// at the same moment. It tries once more if it turns out to be the only one that can
// win, because a cut link may have made its silence begin before the others'.
func (f *failover) watchLeader() {
	n, net := f.node, f.peers.net
	var tried time.Time // the beginning of the last silence that was acted on
	var triedAhead bool
	for {
		// A pause that could pass for a silence makes even the longer sleep end late.
		heard := net.LeaderHeard()
		pause := max(wait.UntilTick(n.cfg.tick()), time.Until(heard.Add(3*n.cfg.tick())))
		leader, incarnation, term := net.Leader()
		ahead := f.ahead.Load() == term
		switch left, votes := f.silenceLeft(n.cfg.ID, leader); {
		case !votes || heard.Equal(tried) && ahead == triedAhead:
		case left > 0:
			pause = min(pause, left)
		default:
			tried, triedAhead = heard, ahead
			n.life.run(func() { f.replaceSilentLeader(leader, incarnation, term) })
		}
		if !f.silence.sleep(n.life.ctx, pause) {
			return
		}
	}
}

// replaceSilentLeader campaigns if a quorum confirms that the leader is silent.
func (f *failover) replaceSilentLeader(leader string, incarnation, term uint64) {
	n, net := f.node, f.peers.net
	silent := func() bool { return f.follows(leader, term) && !net.Installing() && f.silentFor(n.cfg.ID, leader) }
	if !f.yieldToFasterDisks() {
		return
	}
	if silent() && f.confirmLeaderDown(n.life.ctx, leader, incarnation, term) && f.campaign(n.life.ctx, term, silent) {
		n.log.Info("the leader is silent", "leader", leader, "term", term)
	}
}
