// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/util/wait"
)

// A newcomer is an instance that has found this ensemble through
// Config.Discover, but is not a member yet. It has met the ensemble, so it will
// never bootstrap another one (D26). If the last voters stopped before it had
// joined, and their data was deleted with them, the newcomer would wait for
// them forever.
//
// A newcomer can still be left waiting. It may arrive when a majority of the
// voters has already decided to stop, it may have probed only a minority of
// them, or it may take too long to copy the tree. An operator must then restart
// the newcomer with an empty directory. A stopping member cannot tell the
// newcomer to bootstrap a new ensemble, because the member does not know
// whether it will be restarted with its data. After such a restart, there would
// be an empty ensemble beside the one that has the data.

// handOverToAnyone calls handOverVote, which lets this member keep its vote if
// all members are stopping. If this member has kept its vote, and its data will
// be deleted with it, handOverToAnyone waits for a newcomer to join, and then
// tries again.
//
// A newcomer may be unable to join, so the wait for newcomers ends after
// callerTTL, and uses at most half of ctx's time.
func (s *Stopper) handOverToAnyone(ctx context.Context, d autopilot.Departure) error {
	waiting, cancel := withHalfOfTime(ctx, callerTTL)
	defer cancel()
	for {
		// Read the members first, because a newcomer may join just after the
		// leader has decided that nobody can take the vote.
		members := s.node.serverIDs()
		if err := s.handOverVote(ctx, d); err != nil || d.Durable || !s.awaitNewcomer(waiting, d, members) {
			return err
		}
	}
}

// awaitNewcomer waits for a newcomer to join, and reports whether that has
// happened. members has the IDs of the members from before the wait. The wait
// ends early in three cases:
//
//   - No newcomer is running.
//   - A leader could hand the vote to one of the earlier members instead.
//   - Too few voters are still running to add a member.
func (s *Stopper) awaitNewcomer(ctx context.Context, d autopilot.Departure, members []string) bool {
	n := s.node
	isNew := func(server autopilot.Server) bool { return !slices.Contains(members, server.ID) }
	for attempt := 0; s.discovery != nil && n.isVoter(d.ID) && ctx.Err() == nil; attempt++ {
		newcomers := s.discovery.probeNewcomers(ctx, members)
		// A newcomer counts as joined only once its own raft configuration
		// lists it. If the newcomer shut down before then, it would send no
		// goodbye, and the leader would keep waiting to give it this member's
		// vote.
		if slices.ContainsFunc(newcomers, func(p bootstrap.Probe) bool { return p.IsMember() }) {
			return true
		}
		if len(newcomers) == 0 {
			break
		}
		servers := s.pollServers(ctx, d)
		if !autopilot.HasQuorum(servers) || d.NeedsLeader(slices.DeleteFunc(servers, isNew)) {
			break
		}
		if n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			break
		}
	}
	return false
}

// withoutNewObservers removes from servers the observers that have joined since
// the handover began. earlier has the IDs of the members at that time. Raft's
// configuration lists a newcomer while it is still copying the tree, so a
// newcomer that was too slow to take the vote would otherwise seem able to take
// it.
func withoutNewObservers(servers []autopilot.Server, earlier []string) []autopilot.Server {
	return slices.DeleteFunc(servers, func(s autopilot.Server) bool {
		return !s.Voter && !slices.Contains(earlier, s.ID)
	})
}

// probeNewcomers probes the instances that have recently probed this member,
// except for the given members. It returns the probes of the instances that
// still answer, and do not belong to another ensemble.
func (d *discovery) probeNewcomers(ctx context.Context, members []string) []bootstrap.Probe {
	d.mu.Lock()
	callers := maps.Clone(d.callers)
	d.mu.Unlock()
	maps.DeleteFunc(callers, func(_ string, c caller) bool {
		return time.Since(c.last) > callerTTL || slices.Contains(members, c.id)
	})
	ctx, cancel := d.node.load.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probes, _ := gather(slices.Collect(maps.Keys(callers)), func(addr string) (bootstrap.Probe, error) {
		p := d.peers.probe(ctx, addr, []byte{onlyLooks})
		return p, p.Err
	})
	return slices.DeleteFunc(slices.Collect(maps.Values(probes)), func(p bootstrap.Probe) bool {
		of := p.Instance.Cluster
		return p.Instance.ID != callers[p.Addr].id || of != "" && of != d.peers.cluster()
	})
}
