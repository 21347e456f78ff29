// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"
)

// fleetPollEvery is how often an observer in a large fleet polls the voters
// while it has no leader.
const fleetPollEvery = 30 * time.Second

// outage holds what a member without a leader has found out about the cause.
// The next field is used only by the goroutine of Ensemble.follow.
type outage struct {
	next   time.Time                  // when the voters may be polled again
	voters atomic.Pointer[votersPoll] // nil before the first poll
	advice atomic.Pointer[string]     // the advice for the operator; nil if there is none
}

// votersPoll is the result of one poll of the voters.
type votersPoll struct {
	answered  int      // how many voters have answered, including this member if it votes
	leader    string   // a leader that some voter follows, but this member cannot reach; or ""
	displaced []string // the voters whose addresses are now used by other instances
}

// endOutage discards the findings about an outage. It is called once a leader
// is known again.
func (t *RoleTracker) endOutage() {
	t.outage.voters.Store(nil)
	t.outage.advice.Store(nil)
	t.outage.next = time.Time{}
}

// explainOutage investigates why this member has no leader, and logs a warning
// with advice. The argument is how long the outage has lasted. explainOutage
// does nothing on a member that has no ensemble yet.
func (t *RoleTracker) explainOutage(length time.Duration) {
	n := t.node
	if n.lastIndex() == 0 {
		return
	}
	// Poll later on busy hosts, where another voter may still report a leader
	// that has already crashed.
	t.pollInOutage(n.load.Discount(length))
	if length < warnAfter {
		return
	}
	voters := n.voters()
	attrs := []any{"voters", voters, "unreached", t.peers.net.Unreached()}
	if slow := t.health.slowMembers(); len(slow) > 0 {
		attrs = append(attrs, "slow", describeSlow(slow))
	}
	text := diagnoseQuorum(voters, t.peers.replacedAmong(voters), t.outage.voters.Load(), length)
	if n.superseded() {
		text = supersededEnsemble
	} else if n.awaitsRecovery() {
		text = interruptedRecovery
	}
	t.outage.advice.Store(&text)
	if text != "" {
		attrs = append(attrs, "advice", text)
	}
	if more, ok := t.warnedOutage.Allow(); ok {
		n.log.Warn("no leader is known, so calls wait: "+
			"a majority of the voters must be running and able to reach each other", append(attrs, "more", more)...)
	}
}

// pollInOutage polls the voters if a poll is due. Observers in a large fleet
// poll rarely, because so many incoming connections could keep the voters from
// completing their election.
func (t *RoleTracker) pollInOutage(length time.Duration) {
	first, every := pollEvery, pollEvery
	if t.peers.inLargeFleet() {
		first, every = quorumLostAfter, fleetPollEvery
	}
	if length >= first && !time.Now().Before(t.outage.next) {
		t.outage.next = time.Now().Add(every)
		t.node.life.run(t.pollVoters)
	}
}

func (t *RoleTracker) pollVoters() {
	n, voters := t.node, t.node.voters()
	others := without(voters, []string{n.cfg.ID})
	answers, failures := t.health.pollAll(n.life.ctx, others)
	poll := votersPoll{answered: len(voters) - len(others)}
	for _, id := range others {
		if displaced(failures[id], n.isServer) {
			poll.displaced = append(poll.displaced, id)
		}
	}
	var slow []Slow
	for _, id := range without(slices.Sorted(maps.Keys(answers)), t.peers.replacedAmong(others)) {
		stats := answers[id]
		poll.answered++
		slow = append(slow, stats.findings(id)...)
		if failures[stats.leader] != nil {
			poll.leader = stats.leader
			slow = append(slow, cutLink(n.cfg.ID, stats.leader))
		}
	}
	if n.leader() == "" {
		t.outage.voters.Store(&poll)
		t.health.reportSlow(slow)
	}
}

// diagnoseQuorum returns advice for the operator about an outage, or "" if it
// has none. Recovering the quorum can lose writes, so the advice mentions a
// recovery only if too many voters run with a new data directory, or a poll has
// shown that no quorum answers.
func diagnoseQuorum(voters, replaced []string, poll *votersPoll, length time.Duration) string {
	const wayOut = "form a new quorum from the survivors, with RecoverQuorum (zkctl recover-quorum, or the console)"
	switch {
	case len(replaced) > (len(voters)-1)/2:
		return fmt.Sprintf("quorum lost: of the voters %q, %q run with a new data directory and cannot vote; "+
			"start them with their old directories, or %s", voters, replaced, wayOut)
	case poll != nil && len(union(replaced, poll.displaced)) > (len(voters)-1)/2:
		return fmt.Sprintf("quorum lost: of the voters %q, %q are down, and new instances answer at their addresses; "+
			"start them with their data directories, or if those are gone, %s",
			voters, union(replaced, poll.displaced), wayOut)
	case poll == nil:
	case poll.leader != "":
		return fmt.Sprintf("other voters follow %q, which this member cannot reach: check that link", poll.leader)
	case poll.answered > len(voters)/2:
		return "a quorum of the voters answers, so nothing is lost: check their disks and links, " +
			"and that they can reach this member at its Config.Advertise"
	case length >= quorumLostAfter:
		return fmt.Sprintf("a quorum needs %d of the voters %q; if too many are permanently lost, %s",
			len(voters)/2+1, voters, wayOut)
	}
	return ""
}
