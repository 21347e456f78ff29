// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// diskEvery is how often a leader looks at its own disk.
const diskEvery = time.Second

// watchDisk hands over if the leader's disk is slow or stalled, until the leadership
// ends (D36, D61). It does not run with the polls, because a change of the
// configuration would hold those up for as long as the disk hangs.
func (p *pilot) watchDisk(l *leadership) {
	n := p.node
	for wait.Sleep(l.ctx, diskEvery) {
		own := max(p.health.latency.median(), p.health.overdueWrite())
		p.mu.Lock()
		slow := p.slowDisk.Transferee(time.Now(), own, p.readyVoters(*l.lastPoll.Load())) != ""
		p.mu.Unlock()
		stalled := n.store.Stalled()
		if !stalled {
			l.givesUp.Store(false)
		}
		if (slow || stalled) && !l.givesUp.Load() {
			p.leaveSlowDisk(l, own)
		}
	}
}

// readyVoters returns the write latencies of those that could take over.
func (p *pilot) readyVoters(answers map[string]serverStats) map[string]time.Duration {
	ready := map[string]time.Duration{}
	for _, id := range p.node.voters() {
		if s, ok := answers[id]; ok && s.idle() && p.peers.caughtUp(id) {
			ready[id] = s.write
		}
	}
	return ready
}

// leaveSlowDisk transfers leadership to the voter with the fastest disk that can do
// without this one. Cloud volumes stall together, and a voter that has nothing to
// write does not know it. So the voters' disks must take a write first.
func (p *pilot) leaveSlowDisk(l *leadership, own time.Duration) {
	n, voters := p.node, p.node.voters()
	working := p.checkDisks(l, without(voters, []string{n.cfg.ID}), autopilot.CheckTimeout(own))
	if len(working) <= len(voters)/2 { // every quorum needs this disk, whoever leads
		return
	}
	answers, _ := p.health.probeAll(l.ctx, working)
	ready := p.readyVoters(answers)
	id := p.bestConnected(l, autopilot.FasterDisks(own, ready), own)
	if id == "" {
		return
	}
	n.log.Warn("slow disk: transferring leadership to a member with a faster one",
		"write", own, "to", id, "its write", ready[id])
	if err := p.transfers.transfer(l.ctx, l, id); err != nil && l.ctx.Err() == nil {
		n.log.Warn("slow disk: leadership transfer failed", "err", err)
		l.givesUp.Store(n.store.Stalled())
	}
}

// bestConnected returns the first of some voters that is near a quorum, and not known
// to reach fewer members than the leader does. Failing that, it returns the first
// whose links cost much less than the leader's disk, or "".
func (p *pilot) bestConnected(l *leadership, candidates []string, disk time.Duration) (fallback string) {
	own, voters := p.reached(p.lostMembers(l)), p.node.voters()
	for id := range own {
		own[id] = p.peers.net.RoundTrip(id)
	}
	members := append(slices.Collect(maps.Keys(own)), p.node.cfg.ID)
	for _, id := range candidates {
		trips, answered := p.askVoters(l, []string{id}, members)[id]
		switch {
		case answered && !trips.ReachesAsMany(own, voters):
		case !trips.FarFromQuorum(voters):
			return id
		case fallback == "" && trips.CostsLess(disk, own, voters):
			fallback = id
		}
	}
	return fallback
}

// checkDisks returns those of some voters whose disks take a write within limit. A
// voter of an earlier release cannot tell, and counts if it answers: it stops by
// itself if its disk hangs.
func (p *pilot) checkDisks(l *leadership, voters []string, limit time.Duration) (working []string) {
	ctx, cancel := context.WithTimeout(l.ctx, limit)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, id := range voters {
		all.Go(func() {
			_, err := p.peers.call(ctx, id, kindCheckDisk, nil)
			mu.Lock()
			defer mu.Unlock()
			if err == nil || state.CodeOf(err) == state.ErrUnimplemented {
				working = append(working, id)
			}
		})
	}
	all.Wait()
	return working
}

// handleCheckDisk is a voter's side of checkDisks.
func (p *pilot) handleCheckDisk(fromLeader bool) []byte {
	store := p.node.store
	if !fromLeader || store.Writing() >= autopilot.MaxCheckTimeout || store.CheckDisk() != nil {
		return response(state.ErrUnavailable, nil)
	}
	return response(nil, nil)
}
