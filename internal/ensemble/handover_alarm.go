// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/platform/load"
)

// The voters do not probe each other all the time. They start only when one of
// them raises an alarm, because it has noticed a symptom in the regular
// traffic, such as a late heartbeat. An alarm decides nothing by itself, so a
// false alarm only costs a few probes.

// maxMissed limits how many observers the voters probe when the leader cannot
// reach those observers.
const maxMissed = 8

// symptoms are the signs of a degraded leader that one voter has noticed.
type symptoms struct {
	alarm  bool
	waits  bool     // see probeAnswer.waits
	missed []string // see probeAnswer.missed
}

// symptoms checks for signs of a degraded leader, such as late heartbeats,
// waiting writes, a slow disk or a busy host.
func (h *handover) symptoms() (s symptoms) {
	n, net, write := h.node, h.peers.net, h.writeTime()
	overdue := n.cfg.tick() + h.prober.lateAfter
	s.waits = h.health.writesWaited() >= n.load.Stretch(shortLag) && write < rank.DegradedWrite && n.leader() != ""
	if !n.leading() {
		neglected := time.Since(net.LeaderHeard()) > overdue || h.reads.Age() > 2*n.cfg.Heartbeat
		s.alarm = s.waits || neglected && n.hadLeader.Load()
		return s
	}
	s.waits, s.missed = h.entriesWait() || s.waits, h.missedObservers()
	s.alarm = s.waits || len(s.missed) > 0 || write >= rank.DegradedWrite || n.load.BusyFor() > 0
	recent := h.health.latency.median() // 0 without recent writes, when speed does not matter
	for _, id := range n.otherVoters() {
		late := time.Since(net.Heard(id)) > overdue || net.RoundTrip(id) >= h.prober.lateAfter
		distant := recent > 0 && net.RoundTrip(id) >= rank.SluggishWait
		quicker := recent >= max(rank.SluggishWrite, rank.SpeedUp*h.health.roster.get(id).lastAnswer().write)
		s.alarm = s.alarm || late || distant || quicker || net.BrokeWithin(id, load.Every)
	}
	return s
}

// entriesWait reports whether some voter still lacks an entry that the leader
// appended a second ago, although that voter responds and has a fast disk. This
// suggests that its link is short of bandwidth.
func (h *handover) entriesWait() bool {
	n, net := h.node, h.peers.net
	lacks := func(id string) bool {
		heard := time.Since(net.Heard(id)) < n.cfg.Heartbeat
		quick := h.health.roster.get(id).lastAnswer().write < rank.DegradedWrite
		return heard && quick && net.Matched(id) < h.sent.index
	}
	if !slices.ContainsFunc(n.otherVoters(), lacks) || h.sent.index > n.raft.LastIndex() {
		h.sent = awaitedEntry{n.raft.LastIndex(), time.Now()}
	}
	return time.Since(h.sent.since) >= n.load.Stretch(shortLag)
}

// missedObservers returns up to maxMissed observers that are not accepting the
// leader's heartbeats. The observer that was heard from most recently comes
// first.
func (h *handover) missedObservers() (ids []string) {
	n, net := h.node, h.peers.net
	overdue := n.load.Stretch(n.cfg.Heartbeat)
	for _, s := range n.servers() {
		id := string(s.ID)
		if !hasVote(s) && time.Since(net.Heard(id)) >= overdue && h.health.roster.get(id).departed == nil {
			ids = append(ids, id)
		}
	}
	slices.SortStableFunc(ids, func(a, b string) int { return net.Heard(b).Compare(net.Heard(a)) })
	return ids[:min(len(ids), maxMissed)]
}
