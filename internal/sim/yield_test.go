// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/zk/zk/zktest"
)

// These leaders miss a voter, and pause too often to finish the survey for a handover.

// pauseForElection pauses a member for long enough that raft deposes a leader that needs it.
func (g *grayRun) pauseForElection(i int) {
	g.Pause(i)
	sleep(g.ctx, 1050*time.Millisecond)
	g.Resume(i)
}

// wantRegained fails unless the first leader wins the next election too.
func (g *grayRun) wantRegained(members ...int) {
	g.t.Helper()
	if g.nextLeader(members...) != g.leader {
		g.t.Fatalf("m%d has not regained its role after one pause", g.leader)
	}
	sleep(g.ctx, 200*time.Millisecond) // for its first commit
}

// runDeposedOnce has a leader of five voters win a second term. It reaches only the near voter and
// the far one, so it seems to be needed.
func runDeposedOnce(t *testing.T, play func(g *grayRun, near, far int)) {
	runGray(t, grayShape{voters: 5, every: time.Hour}, func(g *grayRun) {
		reached := g.except(g.leader, g.follower, g.other)
		g.Network().Slow(zktest.Name(g.leader), zktest.Name(reached[1]), 2*time.Millisecond)
		g.Isolate(g.other)
		g.CutLink(g.leader, g.follower)
		sleep(g.ctx, 1600*time.Millisecond)
		g.pauseForElection(reached[0]) // the last voter still follows the leader, so no other can win
		g.wantRegained(g.all()...)
		play(g, reached[0], reached[1])
	})
}

// wantSuccessor fails unless another member than the first leader wins the next election in time.
func (g *grayRun) wantSuccessor(limit time.Duration) {
	g.t.Helper()
	began := time.Now()
	next := g.nextLeader(g.all()...)
	if took := time.Since(began); next == g.leader || took > limit {
		g.t.Errorf("m%d leads after %v, want another than m%d within %v", next, took, g.leader, limit)
	}
}

func TestLeaderThatIsDeposedTwiceBeforeAHandoverStandsBack(t *testing.T) {
	runDeposedOnce(t, func(g *grayRun, _, _ int) {
		g.pauseForElection(g.leader)
		g.wantSuccessor(50 * time.Millisecond)
	})
}

// The near voter crashes, and the isolated one returns in its place.
func TestLeaderThatIsDeposedTwiceCallsTheNextVoter(t *testing.T) {
	runDeposedOnce(t, func(g *grayRun, near, _ int) {
		g.Pause(g.leader)
		g.must(g.Crash(near))
		g.Heal()
		g.CutLink(g.leader, g.follower)
		g.CutLink(g.leader, g.other)
		g.pauseForElection(g.leader)
		g.wantSuccessor(100 * time.Millisecond)
	})
}

// The near voter's copy of the last entry is lost, so the far one refuses it. The leader must
// not take that loss for a sign that it is needed.
func TestLeaderThatIsDeposedTwiceYieldsToALongerLog(t *testing.T) {
	runDeposedOnce(t, func(g *grayRun, near, _ int) {
		s, err := g.Member(g.leader).Session(g.ctx)
		g.must(err)
		g.CutLink(g.leader, near)
		go s.Set(g.ctx, "/", nil, -1)
		sleep(g.ctx, 10*time.Millisecond)
		g.Pause(g.leader)
		sleep(g.ctx, 1020*time.Millisecond)
		g.Network().Reset(zktest.Name(g.leader), zktest.Name(near))
		g.Heal()
		g.Isolate(g.other)
		g.CutLink(g.leader, g.follower)
		g.Resume(g.leader)
		g.wantSuccessor(4 * time.Second)
	})
}

// The only other voter restarts, so it never gets the request to campaign.
func TestLeaderThatIsDeposedTwiceCampaignsIfItsRequestFails(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.must(g.Crash(g.other))
		sleep(g.ctx, 5*time.Second)
		g.pauseForElection(g.leader)
		g.wantRegained(g.leader, g.follower)
		g.must(g.Crash(g.follower))
		sleep(g.ctx, 1500*time.Millisecond)
		g.must(g.Restart(g.ctx, g.follower))
		g.wantWrites(4*time.Second, g.leader)
		g.wantLocks(g.leader)
	})
}

func TestLeaderThatWinsAgainHandsOverAtOnce(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.CutLink(g.leader, g.follower)
		sleep(g.ctx, 1600*time.Millisecond)
		g.Pause(g.leader)
		sleep(g.ctx, 1050*time.Millisecond)
		g.Resume(g.leader)
		g.wantWrites(2500*time.Millisecond, g.follower)
	})
}

// The other survivor's log is shorter, and its disk slow, so an election without this leader takes long.
func TestLeaderThatIsDeposedOnceDoesNotStandBack(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		defer g.load(g.leader, 20*time.Millisecond)()
		g.SlowDisk(g.follower, 400*time.Millisecond)
		g.Isolate(g.other)
		sleep(g.ctx, 1600*time.Millisecond)
		g.CutLink(g.leader, g.follower)
		sleep(g.ctx, 1300*time.Millisecond)
		g.Heal()
		g.Isolate(g.other)
		g.wantWrites(3*time.Second, g.leader)
		g.wantLocks(g.leader, g.follower)
	})
}
