// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/load"
)

// The voters probe only after a symptom in the messages that flow anyway. A false
// alarm costs a few probes, and decides nothing.

// maxMissed is how many of the observers that the leader misses are probed.
const maxMissed = 8

// symptoms are what one voter has noticed.
type symptoms struct {
	alarm  bool
	waits  bool     // see probeAnswer
	missed []string // likewise
}

// symptoms looks for them.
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
	recent := h.health.latency.median() // speed matters only while somebody writes
	for _, id := range n.otherVoters() {
		late := time.Since(net.Heard(id)) > overdue || net.RoundTrip(id) >= h.prober.lateAfter
		distant := recent > 0 && net.RoundTrip(id) >= rank.SluggishWait
		quicker := recent >= max(rank.SluggishWrite, rank.SpeedUp*h.health.roster.get(id).lastAnswer().write)
		s.alarm = s.alarm || late || distant || quicker || net.BrokeWithin(id, load.Every)
	}
	return s
}

// entriesWait reports whether a voter with a quick disk lacks an entry that is a second old.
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

// missedObservers returns some that accept no heartbeats, the most recently heard first.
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
