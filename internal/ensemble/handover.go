// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/load"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// These count rounds of probes, and not time, so a voter's own pause counts for nothing.
const (
	patience     = 8  // until a leader steps down, or a veto holds; twice that for speed alone
	replaceAfter = 12 // until the healthy voters replace a leader that has not stepped down
	alarmLasts   = 20
	vetoLasts    = 24 // without a leader; after that any is better than none
)

// cooldown is how long it counts against a voter that it was a poor leader. Sessions
// can expire in between, also with the longest timeout that is allowed by default.
const cooldown = 5 * time.Minute

var errVetoed = errors.New("a healthy majority can elect a better leader")

var stepDownWarnings = map[rank.Reason]string{
	rank.SlowDisk: "slow disk: transferring leadership to a member with a faster one",
	rank.BusyHost: "busy host: transferring leadership to a less busy member",
	rank.CutLink:  "cut link: transferring leadership to a voter that reaches more members",
	rank.SlowLink: "slow link: transferring leadership to a voter with better links",
}

// handover keeps leadership inside a healthy majority (D36). The voters probe each other, and
// rank themselves. A leader steps down for a better voter. If a degraded one cannot, the
// healthy voters replace it as if it were silent.
//
// Invariant: it only begins elections and refuses pre-votes, so safety is raft's alone.
type handover struct {
	node      *node
	peers     *peers
	health    *health
	reads     *ReadIndex
	transfers *transferer
	failover  *failover
	prober    *prober

	alarmed atomic.Int32  // for so many more rounds
	wake    chan struct{} // capacity 1: another voter has raised the alarm
	acting  atomic.Bool   // a transfer or a campaign runs

	// Only run uses these. The numbers are rounds in a row.
	sent     awaitedEntry   // see entriesWait
	leader   string         // the last one that was known
	better   map[string]int // each voter is better than the leader
	degraded int            // the leader is outside the healthy majority
	unled    int            // there is no leader
	impaired int            // see tryLegacyVoters
	cutFor   int            // a link is cut

	mu        sync.Mutex // guards the fields below
	seen      symptoms
	vetoed    map[string]int       // for how many rounds in a row
	stepDowns map[uint64]time.Time // by term; see rank.Report
}

// run probes while there is an alarm, until the member stops.
func (h *handover) run() {
	for pause := wait.UntilTick(load.Every); ; {
		select {
		case <-time.After(pause):
		case <-h.wake:
		case <-h.node.life.done():
			return
		}
		alarm := h.probe()
		v := h.view()
		shared := v.QuorumDelay()
		h.node.load.Raise(shared)
		h.prober.busyAlone.Store(v.Own.Delay >= load.Busy && shared < load.Busy)
		pause = wait.UntilTick(load.Every)
		if alarm { // busy voters learn of each other late, so their patience lasts longer
			pause = wait.UntilTick(roundEvery) + load.Allowance(shared)/patience
		}
		h.publish(v)
		if l := h.node.leadership.Load(); l != nil {
			h.lead(l, v)
		} else {
			h.follow(v)
		}
	}
}

// probe begins a round if there is an alarm, and reports whether there is.
func (h *handover) probe() bool {
	n := h.node
	if !n.isVoter(n.cfg.ID) || len(n.voters()) < 2 {
		h.prober.round(nil, false, false)
		return false
	}
	s := h.symptoms()
	h.mu.Lock()
	h.seen = s
	h.mu.Unlock()
	// All voters probe the observers that any of them misses, or their ranks would not compare.
	cut := h.health.cutLinks()
	ids, alarm, test := union(n.otherVoters(), s.missed, cut), s.alarm || len(cut) > 0, s.waits
	reached, _ := h.prober.results()
	for _, k := range reached {
		ids = union(ids, k.answer.missed, k.answer.Cut)
		alarm, test = alarm || h.prober.grade(k).Link != rank.Good, test || k.answer.waits
	}
	if alarm {
		h.alarmed.Store(alarmLasts)
	}
	if h.alarmed.Load() == 0 {
		h.prober.round(nil, false, false)
		return false
	}
	h.alarmed.Add(-1)
	ids = slices.DeleteFunc(ids, func(id string) bool { return id == n.cfg.ID || !n.isServer(id) })
	h.prober.round(ids, alarm, test)
	return true
}

// handleProbe answers with this member's report, and returns the padding.
func (h *handover) handleProbe(r *codec.Reader) []byte {
	q := readRankProbe(r)
	if r.Err() != nil {
		return response(state.ErrMarshalling, nil)
	}
	if q.alarm && h.alarmed.Swap(alarmLasts) == 0 {
		wait.Signal(h.wake)
	}
	answer := probeAnswer{Report: h.view().Own}
	answer.Delay = h.node.load.LastingDelay() // the caller may raise its own timeouts by it
	h.mu.Lock()
	answer.waits, answer.missed = h.seen.waits, h.seen.missed
	h.mu.Unlock()
	return response(nil, appendProbeAnswer(nil, answer, q.padding))
}

// view returns what this voter knows now.
func (h *handover) view() rank.View {
	reached, silent := h.prober.results()
	v := rank.View{Self: h.node.cfg.ID, Voters: h.node.voters(), Peers: map[string]rank.Peer{}, Silent: silent}
	for id, k := range reached {
		v.Peers[id] = h.prober.grade(k)
	}
	v.Own.Write, v.Own.Delay = h.writeTime(), h.node.load.Delay()
	h.mu.Lock()
	maps.DeleteFunc(h.stepDowns, func(_ uint64, at time.Time) bool { return time.Since(at) >= cooldown })
	v.Own.StepDowns, v.Own.Stopping = len(h.stepDowns), h.health.stopping.Load()
	h.mu.Unlock()
	v.Own = v.Rank()
	return v
}

// writeTime returns how long this voter's disk takes. One slow write does not count once it
// has ended. While it runs, it counts sooner against a successor than against the leader.
func (h *handover) writeTime() time.Duration {
	if h.health.diskStalled() {
		return rank.StalledWrite
	}
	write := min(h.health.latency.newest(), h.health.latency.medianOf(3, cooldown))
	if running := h.health.overdueWrite(); running >= shortLag || !h.node.leading() {
		write = max(write, running)
	}
	return write
}

// vetoes reports whether this voter has found another one degraded for long enough.
func (h *handover) vetoes(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.vetoed[id] >= patience
}

// streak counts the rounds in a row in which something holds.
func streak(rounds int, holds bool) int {
	if holds {
		return rounds + 1
	}
	return 0
}

func streaks(rounds map[string]int, ids []string, holds func(id string) bool) map[string]int {
	next := map[string]int{}
	for _, id := range ids {
		next[id] = streak(rounds[id], holds(id))
	}
	return next
}

// publish tells the other parts whom this voter vetoes, and which links are cut.
func (h *handover) publish(v rank.View) {
	h.unled = streak(h.unled, h.node.leader() == "")
	h.cutFor = streak(h.cutFor, len(v.Own.Cut) > 0)
	// One voter notices a crash or a restart a moment before another. And only a leader may blame
	// the other end, because it reaches a quorum.
	cut := v.Own.Cut
	if h.cutFor < patience/2 || !h.node.leading() {
		cut = without(cut, without(cut, h.health.cutLinks()))
	}
	h.health.cut.Store(&cut)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.vetoed = streaks(h.vetoed, v.Voters, func(id string) bool { return v.Vetoes(id) && h.unled < vetoLasts })
}

// testDisk writes something, because an idle disk does not show how it is doing. A quick one
// is tested before a move, since cloud volumes stall together. A slow one may have recovered.
func (h *handover) testDisk(v rank.View, beforeMove bool) {
	due := beforeMove
	if v.Own.Write >= slowWrite {
		due = len(v.Peers) > 0 && h.health.latency.median() == 0 && h.node.leader() != "" // see health.refresh
	}
	if due {
		h.health.startWrite()
	}
}

// judge counts one round for a leader, and returns its best successor.
func (h *handover) judge(v rank.View, leader string, degraded bool, candidates []string) rank.Move {
	if leader != h.leader {
		h.leader, h.better, h.degraded = leader, nil, 0
	}
	h.degraded = streak(h.degraded, degraded)
	h.better = streaks(h.better, v.Voters, func(id string) bool { return v.Successor(leader, id).To != "" })
	return v.Successor(leader, candidates...)
}

// lead steps down for a voter that has been better for long enough.
func (h *handover) lead(l *leadership, v rank.View) {
	caughtUp := slices.DeleteFunc(h.node.otherVoters(), func(id string) bool {
		return h.peers.net.Matched(id)+maxAppendSmall < h.node.raft.CommitIndex()
	})
	move := h.judge(v, v.Self, !v.Own.Healthy && len(v.Peers)+len(v.Silent) > 0, caughtUp)
	rounds := h.better[move.To]
	h.testDisk(v, rounds >= patience/2)
	due := rounds >= 2*patience || rounds >= patience && !move.OnlySpeed
	if due || h.degraded >= patience {
		h.mu.Lock()
		h.stepDowns[l.term] = time.Now()
		h.mu.Unlock()
	}
	if due {
		h.better = nil
		h.act(func() { h.stepDown(l, v, move) })
	} else if move.To == "" {
		h.tryLegacyVoters(l, v, caughtUp)
	}
}

// follow replaces a degraded leader that has not stepped down.
func (h *handover) follow(v rank.View) {
	leader, incarnation, term := h.peers.net.Leader() // raft gives up on a leader behind a slow link
	move := h.judge(v, leader, v.Vetoes(leader) && v.Own.Available(), v.Voters)
	h.testDisk(v, max(h.better[move.To], h.degraded) >= patience/2)
	if h.degraded >= replaceAfter {
		h.act(func() {
			if h.failover.replaceVetoedLeader(leader, incarnation, term) {
				h.node.log.Warn(string(v.Blame(leader, rank.Move{}))+": replacing a degraded leader", "leader", leader)
			}
		})
	}
}

// act runs one action at a time, beside the probes.
func (h *handover) act(action func()) {
	if h.acting.CompareAndSwap(false, true) {
		h.node.life.run(func() {
			defer h.acting.Store(false)
			action()
		})
	}
}

// stepDown transfers leadership.
func (h *handover) stepDown(l *leadership, v rank.View, move rank.Move) {
	n := h.node
	n.log.Warn(stepDownWarnings[v.Blame(v.Self, move)], "write", v.Own.Write, "to", move.To,
		"delay", v.Own.Delay, "quorum", v.Own.Quorum, "unreached", v.Own.Cut, "good links", v.Own.Good)
	if err := h.transfers.handTo(n.life.ctx, l, move.To); err != nil {
		n.log.Warn("leadership transfer failed", "to", move.To, "err", err)
	}
}
