// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/internal/util/wait"
)

// silence measures how long this member has received nothing from the leader.
//
// Invariant: only time in which this member was running counts. If the member's
// own process was paused, the leader's requests may be waiting unread, or the
// leader may have been paused as well.
type silence struct {
	slack time.Duration // if a timer fires more than this late, the process was paused
	load  *load.Meter

	mu      sync.Mutex // guards the fields below
	due     time.Time  // when measure will next be called, unless the process is paused
	resumed time.Time  // when this member's last pause ended
}

// measure returns how long the leader has been silent, given the time at which
// it was last heard from. If this process has been paused since then, only the
// time after the pause counts.
func (s *silence) measure(heard time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.due) > s.slack+s.load.Lasting() {
		s.resumed, s.due = now, now
	}
	return min(now.Sub(heard), now.Sub(s.resumed))
}

// sleep is like wait.Sleep, but records when the sleep should end, so that
// measure can detect a pause of the process.
func (s *silence) sleep(ctx context.Context, d time.Duration) bool {
	s.mu.Lock()
	s.due = time.Now().Add(d)
	s.mu.Unlock()
	return wait.Sleep(ctx, d)
}

// silenceLeft returns how much longer the leader must remain silent before the
// given voter may try to replace it. The second result is false if that member
// is not a voter.
//
// The leader must be silent for longer than raft's leader lease, which is how
// long a leader stays in office without hearing from a quorum. If a quorum
// confirms such a silence, the leader has lost its quorum, and will step down
// anyway if it is still running.
//
// On idle hosts, the lease is Config.Heartbeat, and the required silence is 1.2
// times as long. The margin is needed because the silence is counted from the
// last heartbeat, which arrived some time before the fault.
//
// Each voter must wait for a different length of silence, because its
// campaignDelay is added. When the other voters confirm the silence for it,
// they add that same delay. The voters therefore campaign one after another,
// even if they last heard from the leader at different times.
func (f *failover) silenceLeft(voter, leader string) (left time.Duration, votes bool) {
	allowance := f.silenceAllowance(voter, leader)
	delay, votes := f.campaignDelay(voter, leader, allowance)
	return f.node.cfg.Heartbeat*6/5 + allowance + delay - f.silence.measure(f.peers.net.LeaderHeard()), votes
}

// silenceAllowance returns how much of the leader's silence may be due to busy
// hosts rather than to a failure (D73). Only this host and the leader's host
// can delay a heartbeat, so the load of other voters is ignored.
//
// When this member only confirms the silence for another voter, it allows less
// time for the load on its own host: just enough to read a heartbeat that has
// already arrived. The other voter has already waited as long as the load on
// its own host requires. This way, a busy member does not delay the campaign of
// an idle voter.
func (f *failover) silenceAllowance(voter, leader string) time.Duration {
	n := f.node
	if n.load.Allowance() == 0 { // the usual case, which avoids the cost of building a view
		return 0
	}
	own := load.Allowance(n.load.Delay())
	if voter != n.cfg.ID {
		own /= 4
	}
	// The result is capped at the member's general allowance, so that idle
	// voters do not wait longer for a leader whose host is the only busy one.
	return min(max(own, load.Allowance(f.view().Peers[leader].Delay)), n.load.Allowance())
}

// silentFor reports whether the leader has been silent for so long that the
// given voter may try to replace it.
func (f *failover) silentFor(voter, leader string) bool {
	left, votes := f.silenceLeft(voter, leader)
	return votes && left <= 0
}

// watchLeader tries to replace a leader that has stopped sending. This covers
// the loss of the leader's machine, which breaks no connection. It runs until
// the member stops.
//
// A voter tries to replace the leader once in each period of silence, and then
// leaves the election to raft. If the voters kept trying, they would all
// campaign at the same moment when a partition heals.
//
// A voter gets a second attempt if it learns that its log makes it the only
// voter that can win. Its first attempt may have failed only because it came
// too early. For example, a broken link may have made it notice the silence
// before the other voters did.
func (f *failover) watchLeader() {
	n, net := f.node, f.peers.net
	var tried time.Time // the start of the last silence during which this voter made an attempt
	var triedAhead bool
	for {
		// If the leader was heard recently, sleep for longer than the usual
		// tick. These sleeps also serve to detect a pause of this process:
		// silence.measure assumes a pause if a sleep ends late. The longer
		// sleep does not defeat that check. Any pause that is long enough to be
		// mistaken for a silent leader makes the longer sleep end late too.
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
