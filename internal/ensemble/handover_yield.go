// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"slices"
	"time"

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

// yieldUnanswered follows a survey whose repeated calls have all broken. Then no lease is renewed
// either, so an election costs little.
func (h *handover) yieldUnanswered(l *leadership) {
	if n := h.node; l.current() && n.yield(l.term) {
		n.log.Warn("cut link: giving up leadership, because its connections keep breaking")
		n.resign(l.term)
		h.transfers.callAnyVoter(l)
	}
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
