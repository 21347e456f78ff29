// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// pollEvery is how often the leader polls the others. It begins at pollSoon,
	// because the members of a new ensemble start one after the other.
	pollEvery = 2 * time.Second
	pollSoon  = 50 * time.Millisecond
)

// pilot is what the leader does for the ensemble as a whole. It collects facts,
// asks package autopilot, and acts on the result.
//
// Invariant: a format is used only once all members know it (D35).
type pilot struct {
	node    *node
	peers   *peers
	health  *health
	changes *changer

	found            *recent                  // other ensembles that are proven to be of this installation
	rivals           *recent                  // other ensembles that it has found where a member should be
	withSeeds        *recent                  // other ensembles that have taken its seeds: see callLostSeeds
	list             atomic.Pointer[[]string] // the last one that was not empty, sorted
	warnedSplitBrain logging.Limit
}

// startClock begins the timestamps of a leadership. They continue from the last
// one, and move towards a quorum's clocks. It returns false if the leadership
// is over.
func (p *pilot) startClock(l *leadership) bool {
	newest := p.node.newestStamp()
	for newest == 0 && l.ctx.Err() == nil {
		var ok bool
		if newest, ok = p.startEnsemble(l); ok {
			break
		}
		wait.Sleep(l.ctx, retryEvery)
	}
	// The clock includes the time that has really passed since the last write.
	// It would otherwise count as a jump, which ages no znode.
	l.clock.begin(max(newest, p.node.countedStamp()))
	ahead, recorded := p.node.newestAhead()
	if recorded { // the leadership's first entry must already be able to record a clock step
		l.raiseFormat(state.FormatClockSteps)
	}
	answers := p.health.pollClocks(l.ctx, ahead > 0)
	if goal, ok := p.health.medianClock(answers); ok {
		l.clock.resume(goal, ahead, witnessedStamp(answers))
	}
	p.steerClock(l, answers)
	return l.ctx.Err() == nil
}

// startEnsemble finds the time and the format of a new ensemble. Its first
// fencing token must already come from the clock, so it does not wait for
// absent members to learn which formats they know. It fails without a quorum of
// answers.
func (p *pilot) startEnsemble(l *leadership) (now int64, ok bool) {
	answers, _ := p.health.poll(l.ctx)
	voters := p.node.voters()
	silent := without(voters, slices.AppendSeq([]string{p.node.cfg.ID}, maps.Keys(answers)))
	if len(silent) > (len(voters)-1)/2 {
		return 0, false
	}
	format := uint64(state.NewestFormat)
	for _, s := range answers {
		format = min(format, s.format)
	}
	l.raiseFormat(format)
	if now, ok = p.health.medianClock(answers); !ok { // the first release reports no clock
		now = p.node.cfg.Now().UnixMilli()
	}
	return now, true
}

// run polls and acts until the leadership ends.
func (p *pilot) run(l *leadership) {
	var logDue map[Slow]time.Time
	for pause := pollSoon; l.ctx.Err() == nil; pause = min(2*pause, pollEvery) {
		answers, failures := p.health.poll(l.ctx)
		// The search begins after the first poll, so that it can leave out the
		// members that have answered.
		if pause == pollSoon {
			p.node.life.Spawn(func() { p.watchHistories(l) })
		}
		p.raiseFormat(l, answers)
		p.steerClock(l, answers)
		p.reportSlow(answers, failures)
		logDue = p.logSlow(logDue)
		p.reconcile(l, answers, failures)
		wait.Sleep(l.ctx, pause)
	}
}

// raiseFormat goes to the newest format that all members know, observers too.
// It does nothing during a change of members, which checks a new member against
// the present format.
func (p *pilot) raiseFormat(l *leadership, answers map[string]serverStats) {
	l.changes.unlessRunning(func() { l.raiseFormat(p.health.commonFormat(answers, "")) })
}

// steerClock follows the voters' clocks. Members learn the time only from writes, so
// it makes one if what they know is off by more than drift.
func (p *pilot) steerClock(l *leadership, answers map[string]serverStats) {
	clocks, voters := p.health.voterClocks(answers)
	goal, ok := median(clocks, voters)
	if !ok {
		return
	}
	outdated := l.clock.steer(goal, slices.Max(clocks))
	p.node.machine.HeardTime(l.committedTime())
	if stored, recorded := p.node.appliedAhead(); recorded {
		off := l.stamp().Ahead - stored
		outdated = outdated || max(off, -off) > gapMillis
	}
	if outdated && p.node.leadership.Load() == l {
		p.changes.writes.post(&state.Request{Kind: state.ReqLocal})
	}
}

// reconcile makes the next change towards Config.Voters voters that work, or
// else towards the members' lists.
func (p *pilot) reconcile(l *leadership, answers map[string]serverStats, failures map[string]error) {
	n, config := p.node, p.node.configIndex()
	servers := p.health.observe(l, answers)
	for i, s := range servers {
		servers[i].Displaced = displaced(failures[s.ID], n.isVoter) // the new one has joined as an observer
	}
	if n.superseded() { // a member that was left behind takes no write, and each change begins with one
		return
	}
	if n.cfg.Voters == 0 {
		p.followLists(l, config, servers, answers)
		return
	}
	// A new leader first watches the members for a while, to check what it was
	// told of them. A leader that is stopping leaves changes to the next.
	if time.Since(l.began) < autopilot.StableAfter || p.health.stopping.Load() {
		return
	}
	a := autopilot.Plan(servers, n.cfg.Voters)
	if a.Kind == autopilot.None || !l.changes.begin() {
		return
	}
	defer l.changes.end()
	if n.configIndex() != config {
		return
	}
	var err error
	switch a.Kind {
	case autopilot.Promote:
		if stats, err := p.health.probe(l.ctx, a.ID); err != nil || !stats.eligible {
			return // it has begun to stop since the poll
		}
		if err = p.changes.promote(l.ctx, l, a.ID); err == nil {
			n.log.Info("observer promoted to voter", "member", a.ID)
		}
	case autopilot.Demote:
		if err = p.changes.demote(l.ctx, l, a.ID); err == nil && !answers[a.ID].works() {
			n.log.Warn("stalled or lagging voter demoted to observer", "member", a.ID)
		} else if err == nil && answers[a.ID].eligible {
			n.log.Info("voter demoted to spread votes over zones", "member", a.ID)
		} else if err == nil {
			n.log.Warn("unreachable voter demoted to observer", "member", a.ID)
		}
	case autopilot.Remove:
		level := slog.LevelWarn
		// No warning, because every deployment leaves departed members behind.
		if p.health.roster.get(a.ID).departed != nil {
			level = slog.LevelInfo
		}
		if p.mayForget(l, servers, answers) && p.changes.forget(l.ctx, l, a.ID) == nil {
			n.log.Log(l.ctx, level, "unreachable observer removed; it can rejoin", "member", a.ID)
		}
	}
	if err != nil {
		n.log.Warn("could not change the voters", "err", err)
	}
}
