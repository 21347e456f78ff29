// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// These are faults that meet a leader before it has committed anything.

// nextLeader returns as soon as one of some members has won an election.
func (g *grayRun) nextLeader(members ...int) int {
	g.t.Helper()
	leads := func(i int) bool { return g.Member(i).RoleInfo().Leader == zktest.Name(i) }
	for sleep(g.ctx, 5*time.Millisecond) {
		if i := slices.IndexFunc(members, leads); i >= 0 {
			return members[i]
		}
	}
	g.t.Fatalf("none of the members %v was elected", members)
	return 0
}

func (g *grayRun) slowLinks(oneWay time.Duration) {
	for _, i := range g.all() {
		g.links(i, func(a, b string) { g.Network().Slow(a, b, oneWay) })
	}
}

// leaveBacklog has the leader send a value to only some voters.
func (g *grayRun) leaveBacklog(size int, receivers ...int) {
	s, err := g.Member(g.leader).Session(g.ctx)
	g.must(err)
	for _, i := range g.except(append([]int{g.leader}, receivers...)...) {
		g.CutLink(g.leader, i)
	}
	go s.Set(g.ctx, "/", make([]byte, size), -1)
	sleep(g.ctx, 100*time.Millisecond)
}

// electAfterPreVote crashes the leader of five voters, and has another win. No quorum confirms
// the crash, so the election is raft's own. It calls before when all the others run again.
func (g *grayRun) electAfterPreVote(winner int, before func()) {
	rest := g.except(g.leader, winner)
	for _, i := range []int{rest[0], rest[1], g.leader} {
		g.must(g.Crash(i))
	}
	sleep(g.ctx, 3*time.Second)
	for k, i := range rest {
		g.CutLink(i, rest[(k+1)%len(rest)])
	}
	g.must(g.Restart(g.ctx, rest[0]))
	g.must(g.Restart(g.ctx, rest[1]))
	before()
	g.nextLeader(winner)
	g.Network().Heal()
}

// The new leader's heartbeats get through, but its epoch waits behind a value. On the wider
// link they are quick, so only padded probes show the cause.
func TestNewLeaderLeavesLowBandwidthLinksSoon(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{14_000, 64_000} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			var shaper bottlenecks
			runGray(t, grayShape{voters: 5, configure: shaper.configure}, func(g *grayRun) {
				degraded := g.except(g.leader)[0] // it campaigns first
				g.leaveBacklog(200_000, degraded)
				shaper.throttle(g.ctx, direction{host: zktest.Name(degraded)}, rate, largeBuffer)
				g.must(g.Crash(g.leader))
				g.wantWrites(writeWithin, g.except(g.leader, degraded)...)
			})
		})
	}
}

func TestNewLeaderLeavesLowBandwidthLinksSoonAfterSlowVotes(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	var shaper bottlenecks
	runGray(t, grayShape{voters: 5, configure: shaper.configure}, func(g *grayRun) {
		degraded := g.except(g.leader)[0]
		healthy := g.except(g.leader, degraded)
		g.leaveBacklog(900_000, degraded)
		shaper.throttle(g.ctx, direction{host: zktest.Name(degraded)}, 300_000, largeBuffer)
		g.electAfterPreVote(degraded, func() { g.slowDisks(90 * time.Millisecond) })
		g.links(degraded, func(a, b string) { g.Network().Slow(a, b, 100*time.Millisecond) })
		g.wantWrites(writeWithin, healthy...)
	})
}

// One voter has the value already, so only two lag. They are needed, but another leader would
// reach them.
func TestNewLeaderLeavesLowBandwidthLinksForFewVoters(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	var shaper bottlenecks
	runGray(t, grayShape{voters: 5, configure: shaper.configure}, func(g *grayRun) {
		others := g.except(g.leader)
		g.leaveBacklog(300_000, others[:2]...)
		shaper.throttle(g.ctx, direction{host: zktest.Name(others[0])}, 24_000, largeBuffer)
		g.must(g.Crash(g.leader))
		g.wantWrites(6*time.Second, others[1:]...)
	})
}

// The second degraded voter is the closest to the first, and so has voted soonest.
func TestNewLeaderLeavesToNoLowBandwidthVoter(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{25_000, 150_000} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			var shaper bottlenecks
			runGray(t, grayShape{voters: 7, configure: shaper.configure}, func(g *grayRun) {
				others := g.except(g.leader)
				first, second, healthy := others[0], others[1], others[2:]
				for _, i := range healthy {
					g.links(i, func(a, b string) { g.Network().Slow(a, b, 2*time.Millisecond) })
				}
				g.leaveBacklog(300_000, first)
				shaper.throttle(g.ctx, direction{host: zktest.Name(first)}, rate, largeBuffer)
				shaper.throttle(g.ctx, direction{host: zktest.Name(second), inbound: true}, 10_000, largeBuffer)
				g.must(g.Crash(g.leader))
				g.wantWrites(7*time.Second, healthy...)
				g.wantLocks(healthy...)
			})
		})
	}
}

// The quorum needs a voter behind a low-bandwidth link, which no other leader would reach any better.
func TestProbesLeaveRoomOnANeededLink(t *testing.T) {
	var shaper bottlenecks
	runGray(t, grayShape{voters: 5, configure: shaper.configure}, func(g *grayRun) {
		others := g.except(g.leader)
		down, needed, rest := others[0], others[1], others[2:]
		g.must(g.Crash(down))
		s, err := g.Member(g.leader).Session(g.ctx)
		g.must(err)
		shaper.throttle(g.ctx, direction{host: zktest.Name(needed), inbound: true}, 50_000, largeBuffer)
		go s.Set(g.ctx, "/", make([]byte, 150_000), -1)
		sleep(g.ctx, 300*time.Millisecond)
		g.must(g.Crash(g.leader))
		g.wantWrites(writeWithin, rest...)
		g.wantLocks(rest...)
	})
}

// Its heartbeats are slow, and its epoch waits for the disks. But that is no fault of its entries.
func TestNewLeaderStaysIfAllLinksHaveHighLatency(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, c := range []struct {
		name    string
		atVote  time.Duration // one way
		backlog int           // bytes
	}{
		{"the votes were slow too", 110 * time.Millisecond, 50_000},
		{"it sends little", 20 * time.Millisecond, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5}, func(g *grayRun) {
				g.leaveBacklog(c.backlog, g.follower, g.other)
				g.slowLinks(c.atVote)
				g.must(g.Crash(g.leader))
				next := g.nextLeader(g.except(g.leader)...)
				g.slowLinks(110 * time.Millisecond)
				g.slowDisks(1500 * time.Millisecond)
				g.wantToStay(next)
			})
		})
	}
}

// The hung voter has answered the pre-vote quickly. But the others could elect no leader with it.
func TestNewLeaderStaysIfOnlyAPreVoteWasQuick(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	var shaper bottlenecks
	runGray(t, grayShape{voters: 5, configure: shaper.configure}, func(g *grayRun) {
		next := g.follower
		g.leaveBacklog(900_000, next)
		for _, i := range g.all() { // the value takes a second on each link
			shaper.throttle(g.ctx, direction{host: zktest.Name(i), inbound: true}, 1_000_000, largeBuffer)
		}
		g.electAfterPreVote(next, func() { g.StallDisk(g.except(g.leader, next)[2], time.Hour) })
		g.slowLinks(110 * time.Millisecond)
		g.wantToStay(next)
	})
}

// wantToStay fails unless a new leader keeps its term for 4 s.
func (g *grayRun) wantToStay(leader int) {
	g.t.Helper()
	term := g.Member(leader).RoleInfo().Term
	sleep(g.ctx, 4*time.Second)
	if info := g.Member(leader).RoleInfo(); info.Leader != zktest.Name(leader) || info.Term != term {
		g.t.Errorf("%q leads in term %d, want m%d to stay in term %d", info.Leader, info.Term, leader, term)
	}
}

// The hung voter still answers, but the others cannot elect anyone without the new leader.
func TestNewLeaderThatIsNeededIsElectedAgain(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.Network().Slow(zktest.Name(g.follower), zktest.Name(g.other), 40*time.Millisecond)
		g.StallDisk(g.leader, time.Hour)
		paused := g.except(g.leader, g.nextLeader(g.follower, g.other))[0]
		g.Pause(paused)
		sleep(g.ctx, 1200*time.Millisecond)
		g.Resume(paused)
		g.wantWrites(4*time.Second, g.follower, g.other)
	})
}
