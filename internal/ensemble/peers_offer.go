// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"time"

	"github.com/zk/zk/internal/wait"
)

// A program may close a member's listener before it stops the member, as
// http.Server.Shutdown does. The member cannot see that. It offers connections
// to those that may be failing to dial it (D38):
//
//   - to the voters, while it knows no leader or is slow to stop;
//   - as a voter that stops without a leader, to a member that others name as theirs;
//   - as the leader, to a member that says so in a poll.

// offerAfter is how long a handoff may take before the member offers
// connections. Where it can be dialed, most are over by then.
const offerAfter = 100 * time.Millisecond

// offerToVoters lets whichever voter leads reach this member. One that has never
// had a leader must be dialed: its address may be wrong, and that should show.
func (p *peers) offerToVoters() {
	n := p.node
	if !n.hadLeader.Load() || n.life.wasRemoved() {
		return
	}
	for _, id := range n.otherVoters() {
		p.net.Offer(id)
	}
}

// offerToLeaders lets the leader that others follow reach this member, if it knows none.
// It may have missed that this leader became a voter.
func (p *peers) offerToLeaders(answers map[string]serverStats) {
	for _, s := range answers {
		if n := p.node; n.leader() == "" && n.isServer(s.leader) && s.leader != n.cfg.ID {
			p.net.Offer(s.leader)
		}
	}
}

// offerInOutage is offerToVoters for a member without a leader. The offers of a
// whole fleet would keep the voters from their election. So an observer in a
// large fleet makes them only if its own address refuses it.
func (p *peers) offerInOutage() {
	if !p.inLargeFleet() {
		p.offerToVoters()
		return
	}
	n := p.node
	n.life.run(func() {
		ctx, cancel := context.WithTimeout(n.life.ctx, followTick)
		defer cancel()
		if _, _, err := p.net.CallAddr(ctx, n.cfg.Advertise, kindHello, nil); err != nil && ctx.Err() == nil {
			p.offerToVoters()
		}
	})
}

// offerWhile calls offerToVoters at intervals, for as long as needed is true.
func (p *peers) offerWhile(needed func() bool) {
	for wait.Sleep(p.node.life.ctx, offerAfter) && needed() {
		p.offerToVoters()
	}
}

// TransportNeverOpen reports whether the transport is closed, and has never accepted
// a connection. Offers do not help such a member.
func (e *Ensemble) TransportNeverOpen() bool { return e.peers.net.NeverOpen() }
