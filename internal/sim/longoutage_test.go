// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A long time without a leader uses up most of three short session timeouts. So an ill
// member's sessions have to run out in the one timeout that the next leader gives them.

const (
	shortTimeout = 4 * time.Second
	theObserver  = 5 // beside five voters
)

// runShort is runGray with five voters, one observer and short sessions.
func runShort(t *testing.T, play func(g *grayRun)) {
	short := func(_ int, cfg *zk.Config) { cfg.SessionTimeout = shortTimeout }
	runGray(t, grayShape{voters: 5, observers: 1, configure: short}, play)
}

// beginOutage cuts all links until the sessions are suspended, and crashes the leader.
func (g *grayRun) beginOutage() {
	for _, i := range g.all() {
		g.links(i, g.Network().Cut)
	}
	g.must(g.Crash(g.leader))
	sleep(g.ctx, shortTimeout)
	g.Network().Heal()
}

// wantCrashedLeadersLock fails unless a new leader gets that lock in about one timeout.
func (g *grayRun) wantCrashedLeadersLock(next int) {
	g.t.Helper()
	if _, err := g.lockOn(next, fmt.Sprint("/lock", g.leader), shortTimeout+time.Second); err != nil {
		g.t.Errorf("the crashed leader's lock: %v, want it one timeout after the election", err)
	}
}

// The slow disk is not stalled, and its member would learn only seconds later that the lock is its own.
func TestSlowMemberRevivesNoSessionBeforeItHasCaughtUp(t *testing.T) {
	runShort(t, func(g *grayRun) {
		go recipes.NewLock(g.Member(theObserver), fmt.Sprint("/lock", g.leader)).Acquire(g.ctx)
		sleep(g.ctx, time.Second)
		g.beginOutage()
		g.SlowDisk(theObserver, 3900*time.Millisecond)
		g.wantCrashedLeadersLock(g.nextLeader(g.except(g.leader)...))
	})
}

// The others write all the time, so each response names a write that the member still lacks.
func TestSlowMemberThatKeepsUpRevivesItsSession(t *testing.T) {
	runShort(t, func(g *grayRun) {
		s, err := g.Member(theObserver).Session(g.ctx)
		g.must(err)
		defer g.load(g.follower, 10*time.Millisecond)()
		g.beginOutage()
		g.SlowDisk(theObserver, 300*time.Millisecond)
		g.nextLeader(g.except(g.leader)...)
		sleep(g.ctx, 2*shortTimeout)
		if state := s.State(); state != zk.StateActive {
			g.t.Errorf("the session is %v, want it active again", state)
		}
	})
}

// A full link looks like this for a moment to each leader in turn.
func TestNewLeaderLetsSessionsRunOutBeforeItLeavesForAFarMember(t *testing.T) {
	for _, role := range []string{"voter", "observer"} {
		t.Run(role, func(t *testing.T) {
			runShort(t, func(g *grayRun) {
				g.beginOutage()
				next, ill := g.nextLeader(g.except(g.leader)...), theObserver
				if role == "voter" {
					ill = g.except(g.leader, next)[0]
				}
				g.links(ill, func(a, b string) { g.Network().Slow(a, b, 120*time.Millisecond) })
				g.CutLink(next, ill)
				g.wantCrashedLeadersLock(next)
				g.wantWrites(15*time.Second, ill)
			})
		})
	}
}

func TestNewLeaderLeavesAtOnceForACloseMember(t *testing.T) {
	runGray(t, grayShape{voters: 5, observers: 1}, func(g *grayRun) {
		g.must(g.Crash(g.leader))
		next := g.nextLeader(g.except(g.leader)...)
		g.CutLink(next, theObserver)
		g.wantWrites(5*time.Second, theObserver)
		g.wantLocks(theObserver)
		if g.leads() == next {
			g.t.Errorf("%s still leads, want a voter that reaches the observer", zktest.Name(next))
		}
	})
}
