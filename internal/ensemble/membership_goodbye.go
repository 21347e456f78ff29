// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// goodbyeTimeout bounds what a goodbye adds to a shutdown.
const goodbyeTimeout = time.Second

// SayGoodbye tells those that might wait for this member that it is about to stop. For an
// observer these are the voters, because the leader may be the next to shut down. For a
// voter they are all members, and it first waits for their jobs.
func (m *Membership) SayGoodbye(ctx context.Context) {
	n := m.node
	if !n.isServer(n.cfg.ID) {
		return
	}
	others := n.voters()
	if n.isVoter(n.cfg.ID) {
		others = m.peers.others()
	}
	// An observer that is still stopping must hear it: it may not know that it has lost its vote.
	others = slices.DeleteFunc(slices.Clone(others), m.isGone)
	silent := m.awaitJobs(ctx, others) // They must not cost a second timeout.
	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()
	// If a call fails, this member counts as unreachable.
	gather(slices.DeleteFunc(without(others, silent), m.isGone), func(id string) (codec.Reader, error) {
		return m.peers.call(ctx, id, kindGoodbye, nil)
	})
}

func (m *Membership) isGone(id string) bool { return m.health.hasLeft(id) && m.peers.saidGoodbye(id) }

func (p *peers) noteGoodbye(from raftnet.Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if inSorted(p.members, from.ID) {
		p.goodbyes[from.ID] = from.Incarnation
	}
}

// saidGoodbye reports whether the newest process of a member has said goodbye. Followers
// seldom meet, so the state may be the first to know of a restart.
func (p *peers) saidGoodbye(id string) bool {
	var recorded uint64
	p.node.machine.Read(func(st *state.State) {
		if o := st.Origin(id); o != nil {
			recorded = o.Incarnation
		}
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	incarnation, said := p.goodbyes[id]
	return said && incarnation == p.known[id].Incarnation && incarnation >= recorded
}

// countLeftAsGone changes the result of a poll, so that no shutdown waits to give its
// vote to a member that has left.
func (h *health) countLeftAsGone(servers []autopilot.Server) []autopilot.Server {
	for i, s := range servers {
		if !s.Responsive && h.hasLeft(s.ID) {
			servers[i].Silent = autopilot.DemoteAfter
		}
	}
	return servers
}

// quorumLeft reports whether so many voters have shut down that the rest are no quorum.
// A leader also reports voters that are only stopping, and may be staying for this member's
// jobs. So while it still leads, only their own goodbyes count.
func (t *RoleTracker) quorumLeft() bool {
	n, voters := t.node, t.node.voters()
	led := time.Since(t.peers.net.LeaderHeard()) < n.load.Stretch(n.cfg.Heartbeat) && !t.health.hasLeft(n.leader())
	rest := slices.DeleteFunc(slices.Clone(voters), func(id string) bool {
		return t.health.hasLeft(id) && (!led || t.peers.saidGoodbye(id))
	})
	return len(voters) > 0 && len(rest) <= len(voters)/2
}

// AwaitQuorumLeft returns once so many voters have shut down that the rest are no
// quorum. It reports false if ctx is canceled first. It polls, so it is for short waits.
func (t *RoleTracker) AwaitQuorumLeft(ctx context.Context) bool {
	for attempt := 0; !t.quorumLeft(); attempt++ {
		if !wait.Sleep(ctx, wait.Backoff(attempt)) {
			return false
		}
	}
	return true
}
