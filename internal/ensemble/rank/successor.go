// SPDX-License-Identifier: Apache-2.0

package rank

import (
	"cmp"
	"slices"
	"time"

	"github.com/zk/zk/internal/load"
)

const (
	// BusyDelay is how long a runnable goroutine waits on a busy host.
	BusyDelay = load.Busy

	// A healthy leader steps down for a quicker voter only if its disk takes SluggishWrite, or
	// its host or quorum SluggishWait. A CPU quota stops a process for up to 100 ms.
	SluggishWrite = 10 * time.Millisecond
	SluggishWait  = 120 * time.Millisecond

	// SpeedUp is by how much that voter has to be quicker.
	SpeedUp = 3

	// maxStepDowns is after how many of them a voter's cooldown holds even beside a degraded leader.
	// A load that degrades any leader would otherwise pass leadership round, and no session
	// would expire.
	maxStepDowns = 3
)

// Reason is why a leader should step down. Users search their logs for these words.
type Reason string

// The reasons.
const (
	SlowDisk Reason = "slow disk"
	BusyHost Reason = "busy host"
	CutLink  Reason = "cut link"
	SlowLink Reason = "slow link"
)

// Move is a change of leader. The zero value is none.
type Move struct {
	To        string
	OnlySpeed bool // the successor serves the same members, and would commit sooner
}

// Successor returns the voter to which a leader should step down (D36). That one has
// a higher rank, or the same and is much quicker. So leadership cannot go round while
// the faults stand still.
func (v View) Successor(leader string, candidates ...string) (move Move) {
	now, known := v.report(leader)
	var best Report
	for _, id := range candidates {
		r, ok := v.report(id)
		if !known || !ok || !r.replaces(now) {
			continue
		}
		if move.To == "" || cmp.Or(r.compare(best), cmp.Compare(best.cost()+best.Write, r.cost()+r.Write)) > 0 {
			move, best = Move{id, now.Commits && !r.needed(now) && len(r.Cut) >= len(now.Cut)}, r
		}
	}
	return move
}

func (v View) report(id string) (_ Report, known bool) {
	if id == v.Self {
		return v.Own, true
	}
	p, reached := v.Peers[id]
	return p.Report, reached && !p.Legacy
}

// Available reports whether a voter may replace a degraded leader.
func (r Report) Available() bool { return !r.Stopping && r.StepDowns < maxStepDowns }

func (r Report) replaces(leader Report) bool {
	switch {
	case !r.Commits || r.Stopping || r.compare(leader) < 0:
		return false
	case !leader.Commits:
		return true
	case r.needed(leader):
		return r.Available()
	case r.StepDowns > 0: // no healthy voter needs this move
		return false
	}
	_, notable := leader.slowest()
	return len(r.Cut) < len(leader.Cut) || notable && SpeedUp*r.cost() < leader.cost()
}

// needed reports whether the healthy voters need r in place of a leader. That it is degraded
// is not enough: if all voters are close to a threshold, each is now and then.
func (r Report) needed(leader Report) bool {
	return r.Healthy && (r.Serves > leader.Serves || !leader.Commits || !leader.Healthy && 2*r.cost() < leader.cost())
}

// compare compares two ranks.
func (r Report) compare(o Report) int {
	rank := func(r Report) []int { return []int{count(r.Healthy) * r.Serves, count(r.Commits), -len(r.Cut)} }
	return slices.Compare(rank(r), rank(o))
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}

// cost is how long a commit would take.
func (r Report) cost() time.Duration { return r.Write + r.Delay + r.Quorum }

// slowest names the largest part of the cost, and reports whether that is worth a move.
func (r Report) slowest() (_ Reason, notable bool) {
	switch max(r.Write, r.Delay, r.Quorum) {
	case r.Write:
		return SlowDisk, r.Write >= SluggishWrite
	case r.Delay:
		return BusyHost, r.Delay >= SluggishWait
	}
	return SlowLink, r.Quorum >= SluggishWait
}

// Blame says what is wrong with a leader that has to step down.
func (v View) Blame(leader string, move Move) Reason {
	r, _ := v.report(leader)
	switch slowest, _ := r.slowest(); {
	case len(r.Cut) == 0 && load.Allowance(r.Delay) > max(r.Write, r.Quorum):
		return BusyHost
	case move.OnlySpeed:
		return slowest
	case len(r.Cut) > 0:
		return CutLink
	case r.Write >= DegradedWrite:
		return SlowDisk
	case r.Delay >= BusyDelay:
		return BusyHost
	}
	return SlowLink
}
