// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

// A long time without a leader uses up most of three short session timeouts. So a degraded
// member's sessions have to run out in the one timeout that the next leader gives them.

const (
	shortTimeout = 4 * time.Second
	theObserver  = 5 // beside five voters
)

// runWithTimeout is runGray with five voters, one observer and a session timeout.
func runWithTimeout(t *testing.T, timeout time.Duration, play func(g *grayRun)) {
	configure := func(_ int, cfg *zk.Config) { cfg.SessionTimeout = timeout }
	runGray(t, grayShape{voters: 5, observers: 1, configure: configure}, play)
}

// beginOutage crashes the leader, and cuts all links until sessions of that timeout are suspended.
func (g *grayRun) beginOutage(timeout time.Duration) {
	for _, i := range g.all() {
		g.links(i, g.Network().Cut)
	}
	g.must(g.Crash(g.leader))
	sleep(g.ctx, timeout)
	g.Network().Heal()
}

// wantCrashedLeadersLock fails unless a new leader gets that lock in about one timeout.
func (g *grayRun) wantCrashedLeadersLock(next int) {
	g.t.Helper()
	if _, err := g.lockOn(next, fmt.Sprint("/lock", g.leader), shortTimeout+time.Second); err != nil {
		g.t.Errorf("the crashed leader's lock: %v, want it one timeout after the election", err)
	}
}

// The disk needs longer than the timeout, but is not stalled. So its member never learns that the lock is its own.
func TestSlowMemberRevivesNoSessionBeforeItHasCaughtUp(t *testing.T) {
	runWithTimeout(t, shortTimeout, func(g *grayRun) {
		go recipes.NewLock(g.Member(theObserver), fmt.Sprint("/lock", g.leader)).Acquire(g.ctx)
		sleep(g.ctx, time.Second)
		g.beginOutage(shortTimeout)
		g.SlowDisk(theObserver, 4800*time.Millisecond)
		g.wantCrashedLeadersLock(g.nextLeader(g.except(g.leader)...))
	})
}

// The others write all the time, so each response names a write that the member still lacks.
func TestSlowMemberThatKeepsUpRevivesItsSession(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	const timeout = 10 * time.Second
	runWithTimeout(t, timeout, func(g *grayRun) {
		s, err := g.Member(theObserver).Session(g.ctx)
		g.must(err)
		defer g.load(g.follower, 50*time.Millisecond)()
		g.beginOutage(timeout)
		g.SlowDisk(theObserver, 1500*time.Millisecond)
		g.nextLeader(g.except(g.leader)...)
		sleep(g.ctx, 2*timeout)
		if state := s.State(); state != zk.StateActive {
			g.t.Errorf("the session is %v, want it active again", state)
		}
	})
}

// One heartbeat follows the other, so the member never has all that the last response names.
func TestDistantMemberThatOpensSessionsRevivesItsOwn(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runWithTimeout(t, shortTimeout, func(g *grayRun) {
		m := g.Member(theObserver)
		s, err := m.Session(g.ctx)
		g.must(err)
		defer g.load(g.follower, 10*time.Millisecond)()
		g.beginOutage(shortTimeout)
		g.links(theObserver, func(a, b string) { g.Network().Slow(a, b, 70*time.Millisecond) })
		g.SlowDisk(theObserver, 50*time.Millisecond)
		g.nextLeader(g.except(g.leader)...)
		for range 150 {
			_, err := m.LocalSession(zk.SessionConfig{})
			g.must(err)
			sleep(g.ctx, 20*time.Millisecond)
		}
		if state := s.State(); state != zk.StateActive {
			g.t.Errorf("the session is %v, want it active again", state)
		}
	})
}

func TestNewLeaderLeavesACutObserver(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, c := range map[string]struct{ oneWay, timeout time.Duration }{
		"a close one":                  {time.Millisecond, shortTimeout},
		"a far one with long sessions": {120 * time.Millisecond, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runWithTimeout(t, c.timeout, func(g *grayRun) {
				g.must(g.Crash(g.leader))
				next := g.nextLeader(g.except(g.leader)...)
				g.links(theObserver, func(a, b string) { g.Network().Slow(a, b, c.oneWay) })
				g.CutLink(next, theObserver)
				g.wantWrites(7*time.Second, theObserver)
			})
		})
	}
}
