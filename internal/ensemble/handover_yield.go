// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/wait"
)

// A leader that misses a voter may never finish a survey, because it keeps pausing, or its
// streams keep breaking. It then yields: it has another voter campaign, and does not
// campaign itself meanwhile. It may be needed, so that must be brief and rare (D17).

// callsPerHeartbeat is how often such a leader repeats a failed call.
const callsPerHeartbeat = 20

// yielded says how long a former leader leaves elections to the others.
type yielded struct {
	at, until time.Time
	term      uint64 // the last one in which it does
}

// yield keeps this member from campaigning until another one has ended a term. It reports
// false if this member has yielded lately.
func (n *node) yield(term uint64) bool {
	if last := n.yielded.Load(); last != nil && time.Since(last.at) < regainEvery || n.store.Term() != term {
		return false
	}
	n.yielded.Store(&yielded{time.Now(), time.Now().Add(n.standBackFor()), term})
	return true
}

func (n *node) hasYielded() bool {
	last := n.yielded.Load()
	return last != nil && n.store.Term() <= last.term && time.Now().Before(last.until)
}

// yieldForCutVoter follows a survey that has got no answer. The leader stays unless it has
// proof that it holds up a healthy majority, because an election over such links may take long.
func (h *handover) yieldForCutVoter(l *leadership, lost []string) {
	n := h.node
	if !l.current() || h.isFarFromQuorum() { // over slow links, more questions would only delay the next survey
		return
	}
	if !h.holdsUpMajority(l, lost) || !l.current() || !n.yield(l.term) {
		return
	}
	n.log.Warn("cut link: giving up leadership, because the other voters reach one that it misses", "lost", lost)
	n.resign(l.term)
	h.transfers.callAnyVoter(l)
}

// holdsUpMajority reports whether the voters behind cut links, and those that reach them, are a
// quorum. Unlike a survey, it asks about one at a time, so that no answer waits for a dead one.
func (h *handover) holdsUpMajority(l *leadership, lost []string) bool {
	ctx, cancel := context.WithTimeout(l.ctx, 3*pollTimeout)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex // guards connected
	var connected []string
	voters := h.node.voters()
	ask := func(voter, id string) {
		if !h.confirmsCut(ctx, voter, id) {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		connected = union(connected, []string{voter, id})
		if len(connected) > len(voters)/2 {
			cancel()
		}
	}
	for _, voter := range h.heardVoters() {
		for _, id := range lost {
			if id != voter && slices.Contains(voters, id) {
				asking.Go(func() { ask(voter, id) })
			}
		}
	}
	asking.Wait()
	return len(connected) > len(voters)/2
}

// confirmsCut reports whether a voter reaches a member both before and after the leader fails
// to. The member may just have returned, or may run only for moments.
func (h *handover) confirmsCut(ctx context.Context, voter, id string) bool {
	if !h.isCloseTo(ctx, voter, id) {
		return false
	}
	_, err := h.health.probeWithin(ctx, id, pollTimeout/4)
	return err != nil && h.isCloseTo(ctx, voter, id) && !h.serves(id)
}

// isCloseTo reports whether a voter has a quick disk, and a good link to a member that works. It
// repeats a call that fails.
func (h *handover) isCloseTo(ctx context.Context, voter, id string) bool {
	q := question{members: []string{id}, diskLimit: autopilot.SlowTrip}
	r, err := h.askVoter(ctx, voter, q)
	for err != nil && wait.Sleep(ctx, h.node.cfg.Heartbeat/callsPerHeartbeat) {
		r, err = h.askVoter(ctx, voter, q)
	}
	return err == nil && r.isIdeal(q.members) && len(r.stalled) == 0
}

// callAnyVoter follows a yield. This member's links may work only for moments, so it keeps
// trying while raft would not campaign anyway. Then it takes the yield back.
func (t *transferer) callAnyVoter(l *leadership) {
	n := t.node
	for range callsPerHeartbeat {
		ids := t.longestLogsFirst(l)
		for _, id := range ids {
			if !n.hasYielded() {
				return
			}
			if t.call(id) {
				t.yieldToLongerLog(l, id, ids)
				return
			}
		}
		if !wait.Sleep(n.life.ctx, n.cfg.Heartbeat/callsPerHeartbeat) {
			return
		}
	}
	n.yielded.Store(nil)
}

// longestLogsFirst returns the voters that have heard a leader. Each refuses a candidate
// that lacks its entries.
func (t *transferer) longestLogsFirst(l *leadership) []string {
	net := t.peers.net
	ids := slices.DeleteFunc(t.node.otherVoters(), func(id string) bool { return net.Heard(id).Before(l.began) })
	slices.SortStableFunc(ids, func(a, b string) int {
		return cmp.Or(cmp.Compare(net.Sent(b), net.Sent(a)), cmp.Compare(net.RoundTrip(a), net.RoundTrip(b)))
	})
	return ids
}

// yieldToLongerLog extends a yield if the called voter may lose to another one's log. Raft
// has that one campaign within three timeouts. Otherwise a loss shows that this member is needed.
func (t *transferer) yieldToLongerLog(l *leadership, called string, voters []string) {
	n, net := t.node, t.peers.net
	if slices.ContainsFunc(voters, func(id string) bool { return id != called && net.Sent(id) > net.Matched(called) }) {
		n.yielded.Store(&yielded{time.Now(), time.Now().Add(3 * n.cfg.Heartbeat), l.term + 1})
	}
}
