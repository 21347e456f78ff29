// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// These are single situations of the kind that TestLastingFaults draws, and those that it
// cannot draw because no majority is healthy.

func (g *grayRun) lockOn(i int, path string, within time.Duration) (*recipes.Held, error) {
	ctx, cancel := context.WithTimeout(g.ctx, within)
	defer cancel()
	return recipes.NewLock(g.Member(i), path).Acquire(ctx)
}

// load has a member write often, until stop is called.
func (g *grayRun) load(i int, every time.Duration) (stop func()) {
	s, err := g.Member(i).Session(g.ctx)
	g.must(err)
	return g.flap(every, 0, func() { s.Set(g.ctx, "/", nil, -1) }, func() {})
}

func (g *grayRun) votes(i int) bool {
	list, err := g.Member(g.leader).Members(g.ctx)
	g.must(err)
	return slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.Voter && m.ID == zktest.Name(i) })
}

func TestStalledWaiterBlocksNoLock(t *testing.T) {
	runGray(t, grayShape{observers: testsize.Pick(0, 47), every: 5 * time.Second}, func(g *grayRun) {
		path := fmt.Sprint("/lock", g.leader)
		go g.lockOn(g.follower, path, time.Minute)
		sleep(g.ctx, time.Second)
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, 5*time.Second)
		g.must(g.locks[g.leader].Release(g.ctx))
		_, err := g.lockOn(g.other, path, 18*time.Second)
		g.must(err)
		if g.locks[g.follower].Valid() {
			g.t.Error("the stalled member has kept its own lock, want it lost")
		}
	})
}

// Slow commits are no stall of all disks. They excuse the slow members, but not the hung one.
func TestStalledHolderLosesItsLockBesideSlowDisks(t *testing.T) {
	for _, write := range []time.Duration{700 * time.Millisecond, 2 * time.Second} {
		runGray(t, grayShape{}, func(g *grayRun) {
			g.SlowDisk(g.leader, write)
			g.SlowDisk(g.other, write)
			g.StallDisk(g.follower, time.Hour)
			_, err := g.lockOn(g.other, fmt.Sprint("/lock", g.follower), 30*time.Second+15*write)
			g.must(err)
			g.wantLocks(g.leader, g.other)
		})
	}
}

func TestShortStallCostsNoLock(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.follower, 12*time.Second)
		sleep(g.ctx, 20*time.Second)
		g.wantLocks(g.all()...)
	})
}

// The first member lacks writes that the others have committed, but holds up nobody.
func TestDisksThatStallOneAfterTheOtherCostNoLock(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		client, err := g.Client(g.ctx, "client", g.follower)
		g.must(err)
		held, err := recipes.NewLock(client, "/client").Acquire(g.ctx)
		g.must(err)
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, time.Second)
		g.stallDisks(25 * time.Second)
		sleep(g.ctx, 27*time.Second)
		g.wantLocks(g.all()...)
		if !held.Valid() {
			g.t.Error("the client has lost its lock, and should have kept it")
		}
	})
}

func TestClientsLeaveAStalledMember(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		net, healthy := g.ClientNetwork(), zktest.Name(g.other)
		net.Stall("client", healthy)
		client, err := g.Client(g.ctx, "client", g.follower, g.other)
		g.must(err)
		s, err := client.Session(g.ctx)
		g.must(err)
		held, err := recipes.NewLock(s, "/client").Acquire(g.ctx)
		g.must(err)
		net.Heal()
		net.Slow("client", healthy, 150*time.Millisecond)
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, time.Second)
		ctx, cancel := context.WithTimeout(g.ctx, 9*time.Second)
		defer cancel()
		if _, err := s.Set(ctx, "/", nil, -1); err != nil || !held.Valid() {
			g.t.Errorf("the client's write: %v; it has its lock: %v; want both within 10 s", err, held.Valid())
		}
	})
}

// The client has seen more than the member has applied, and must not wait there for the rest.
func TestHungMemberHoldsUpNoClient(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, 5300*time.Millisecond) // it counts as stalled, but not yet as behind
		client, err := g.Client(g.ctx, "client", g.follower, g.other)
		g.must(err)
		s, err := client.Session(g.ctx)
		g.must(err)
		for range 8 {
			g.ClientNetwork().Reset("client", zktest.Name(g.other))
			ctx, cancel := context.WithTimeout(g.ctx, 500*time.Millisecond)
			_, err := s.Set(ctx, "/", nil, -1)
			cancel()
			if err != nil {
				g.t.Fatalf("the client's write after a broken connection: %v, want it within 500 ms", err)
			}
		}
	})
}

func withThreeVotes(observers int) grayShape {
	return grayShape{observers: observers, every: time.Hour, configure: func(_ int, cfg *zk.Config) {
		cfg.Voters, cfg.NonVoter = 3, false
	}}
}

// The observer has nothing to write, and so does not know of its disk.
func TestStalledObserverGetsNoVote(t *testing.T) {
	runGray(t, withThreeVotes(2), func(g *grayRun) {
		g.StallDisk(4, time.Hour)
		g.must(g.Member(g.follower).Shutdown(g.ctx))
		if g.votes(4) || !g.votes(3) {
			g.t.Errorf("the stalled observer votes: %v, the healthy one: %v; want only the latter", g.votes(4), g.votes(3))
		}
	})
}

func TestStalledVoterIsReplaced(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, withThreeVotes(1), func(g *grayRun) {
		defer g.load(g.leader, 5*time.Second)()
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, 80*time.Second)
		if g.votes(g.follower) || !g.votes(3) {
			g.t.Errorf("the stalled voter votes: %v, the observer: %v; want only the latter", g.votes(g.follower), g.votes(3))
		}
	})
}

// Raft's own transfer would wait for the disk, and could refuse all writes afterwards.
func TestStalledLeaderLeavesBehindACutLink(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.leader, 15*time.Second)
		g.CutLink(g.leader, g.follower)
		g.wantWrites(6*time.Second, g.follower)
		g.wantLocks(g.follower, g.other)
		g.Heal()
		g.must(g.Member(g.other).TransferLeadership(g.ctx, zktest.Name(g.leader)))
		g.wantWrites(time.Second, g.follower)
	})
}

// The followers' last writes were slow, which says nothing about entries that were never sent.
func TestStalledLeaderWaitsForNoEntryThatItCannotSend(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		for _, i := range g.all() {
			g.StallDisk(i, time.Hour)
		}
		sleep(g.ctx, 4*time.Second)
		g.Network().Stall(zktest.Name(g.leader), zktest.Name(g.other))
		g.StallDisk(g.follower, 0)
		g.StallDisk(g.other, 0)
		if _, gap := g.watch(15*time.Second, g.follower, g.other); gap > 5*time.Second {
			t.Errorf("no write for %v after a majority has healed, want at most 5 s", gap)
		}
	})
}

func TestLinkThatSlowsDownAndIsCutCostsNoLock(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.Network().Slow(zktest.Name(g.leader), zktest.Name(g.follower), 300*time.Millisecond)
		sleep(g.ctx, 3*time.Second)
		g.CutLink(g.leader, g.follower)
		g.wantWrites(5*time.Second, g.follower)
		g.wantLocks(g.all()...)
	})
}

func TestCooldownKeepsNoVoterWaiting(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		for range 3 {
			g.Heal()
			g.CutLink(g.leads(), g.follower)
			g.wantWrites(7*time.Second, g.follower)
		}
		g.wantLocks(g.all()...)
	})
}

func TestCooldownBeginsOnlyWithATransfer(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.must(g.Crash(g.follower))
		g.SlowDisk(g.leader, 300*time.Millisecond)
		sleep(g.ctx, 10*time.Second)
		g.must(g.Restart(g.ctx, g.follower))
		sleep(g.ctx, 10*time.Second)
		if g.leads() == g.leader {
			g.t.Error("the slow member still leads 10 s after the follower's return")
		}
	})
}

// Each new leader gives all sessions a full timeout, so a lock of a dead member ends
// only if leadership settles. Here every healthy voter misses one degraded voter.
func TestLeadershipSettlesBesideDegradedVoters(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, each := range []time.Duration{0, 8 * time.Second, time.Hour} {
		runGray(t, grayShape{voters: 5, observers: 1, every: time.Second}, func(g *grayRun) {
			others := g.except(g.leader)
			for k, degraded := range others[2:4] {
				g.SlowDisk(degraded, each)
				g.CutLink(degraded, others[k])
			}
			g.CutLink(g.leader, others[2])
			g.must(g.Crash(5))
			if _, err := g.lockOn(g.leader, "/lock5", 30*time.Second); err != nil {
				g.t.Errorf("with disks of %v there were %d elections: %v; want the lock", each, g.terms(g.leader), err)
			}
		})
	}
}

func TestSlowVoterHasNoBacklogAtAFailover(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.SlowDisk(g.follower, time.Second)
		stop := g.load(g.leader, testsize.Pick(time.Millisecond, 0))
		sleep(g.ctx, 6*time.Second)
		stop()
		g.must(g.Crash(g.leader))
		g.wantWrites(7*time.Second, g.other)
		g.wantLocks(g.follower, g.other)
	})
}

// Raft is busy with its first write for longer than it gets to take an entry (P13).
func TestNoWritePassesTheEpoch(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		g := &grayRun{Cluster: c, t: t, ctx: ctx}
		token := func() zk.Token {
			held, err := g.lockOn(0, "/lock", time.Minute)
			g.must(err)
			g.must(held.Release(ctx))
			return held.Token()
		}
		restore, err := c.CopyDisk(0)
		g.must(err)
		var lost zk.Token
		for range 20 {
			lost = token()
		}
		g.must(errors.Join(c.Crash(0), restore()))
		sleep(ctx, 3*time.Minute)
		c.SlowDisk(0, 1200*time.Millisecond)
		g.must(c.Restart(ctx, 0))
		s, err := c.Member(0).Session(ctx)
		g.must(err)
		if first := s.LastZxid(); int64(first) <= int64(lost) || token() <= lost {
			t.Errorf("the first write after the restore has zxid %d, want it and the tokens above %d", first, lost)
		}
	})
}

func (g *grayRun) recoverOn(ctx context.Context, i int, lost ...int) error {
	opts := zk.QuorumOptions{MaxTimeout: 10 * time.Second}
	for _, i := range lost {
		opts.Lost = append(opts.Lost, zktest.Name(i))
	}
	_, err := g.Member(i).RecoverQuorum(ctx, opts)
	return err
}

// A leader needs no disk to renew leases, so it must need none to stop that (P24).
func TestStalledMembersThatWereLeftBehindKeepNoLock(t *testing.T) {
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		g.Isolate(g.other)
		sleep(g.ctx, 6*time.Second)
		g.StallDisk(g.leader, time.Hour)
		g.StallDisk(g.follower, time.Hour)
		g.must(g.recoverOn(g.ctx, g.other, g.leader, g.follower))
		g.Heal()
		sleep(g.ctx, 15*time.Second)
		if g.locks[g.leader].Valid() || g.locks[g.follower].Valid() {
			g.t.Error("a member that was left behind still holds its lock")
		}
	})
}

func TestRecoveryWaitsForSlowDisks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, each := range []time.Duration{2200 * time.Millisecond, 6 * time.Second} {
		for observers := range 2 {
			runGray(t, grayShape{observers: observers, every: time.Hour}, func(g *grayRun) {
				g.must(errors.Join(g.Crash(0), g.Crash(1)))
				sleep(g.ctx, 6*time.Second)
				g.slowDisks(each)
				if err := g.recoverOn(g.ctx, g.Len()-1, 0, 1); err != nil {
					g.t.Errorf("%d survivors with disks of %v: %v", 1+observers, each, err)
				}
			})
		}
	}
}

func TestAbandonedRecoveryCanBeRepeatedOnASlowDisk(t *testing.T) {
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		g.must(errors.Join(g.Crash(0), g.Crash(1)))
		sleep(g.ctx, 6*time.Second)
		g.SlowDisk(2, 2200*time.Millisecond)
		brief, cancel := context.WithTimeout(g.ctx, time.Second)
		defer cancel()
		err := g.recoverOn(brief, 2, 0, 1)
		sleep(g.ctx, 20*time.Second)
		if role := g.Member(2).Role(); err == nil || role == zk.RoleLeader {
			g.t.Fatalf("the abandoned call: %v, and the member is a %v; want an error and no leader", err, role)
		}
		g.must(g.recoverOn(g.ctx, 2, 0, 1))
	})
}

func TestLeaderThatKeepsPausingIsReplaced(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		defer g.flap(1050*time.Millisecond, 150*time.Millisecond, func() { g.Pause(g.leader) }, func() { g.Resume(g.leader) })()
		sleep(g.ctx, 20*time.Second)
		if terms := g.terms(g.other); terms > 6 {
			g.t.Errorf("%d elections, want at most 6", terms)
		}
	})
}

// burst has the leader write 1.5 MB, and returns a function that waits for that.
func (g *grayRun) burst() (wait func()) {
	s, err := g.Member(g.leader).Session(g.ctx)
	g.must(err)
	var writes sync.WaitGroup
	for range 3 {
		writes.Go(func() { s.Set(g.ctx, "/", make([]byte, 500_000), -1) })
	}
	return writes.Wait
}

func TestLeaderLeavesLowBandwidthLinks(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
		g.burst()
		g.wantWrites(8*time.Second, g.follower)
		g.wantLocks(g.follower, g.other)
	})
}

// Each request outlasts its first timeout, and each batch is sent several times.
func TestBurstGetsThroughLowBandwidthLinks(t *testing.T) {
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		for i := range 3 {
			g.links(i, func(a, b string) { g.Network().Narrow(a, b, 40_000) })
		}
		began := time.Now()
		g.burst()()
		if took, terms := time.Since(began), g.terms(g.other); took > 2*time.Minute || terms > 0 {
			g.t.Errorf("38 s of traffic took %v and %d elections, want at most two minutes and none", took, terms)
		}
	})
}

func TestTransferPassesOverAnIdleVoterWhoseDiskHangs(t *testing.T) {
	for hung := range 2 {
		runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
			others := g.except(g.leader)
			g.StallDisk(others[hung], time.Hour)
			ctx, cancel := context.WithTimeout(g.ctx, time.Second)
			defer cancel()
			g.must(g.Member(g.leader).TransferLeadership(ctx, ""))
			if got, want := g.Member(g.leader).RoleInfo().Leader, zktest.Name(others[1-hung]); got != want {
				g.t.Errorf("%q leads, want %s", got, want)
			}
		})
	}
}

func TestReadsGoOnOverHighLatencyLinks(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		g.Network().Latency(380*time.Millisecond, 380*time.Millisecond)
		for range 10 {
			ctx, cancel := context.WithTimeout(g.ctx, 10*time.Second)
			g.must(s.Sync(ctx))
			cancel()
		}
	})
}

func TestMemberThatHearsNoResponseInTimeKeepsNoLock(t *testing.T) {
	shape := grayShape{observers: 1, configure: func(_ int, cfg *zk.Config) { cfg.SessionTimeout = 3 * time.Second }}
	runGray(t, shape, func(g *grayRun) {
		g.links(3, func(a, b string) { g.Network().Slow(a, b, 550*time.Millisecond) })
		_, err := g.lockOn(g.leader, "/lock3", 9*time.Second)
		g.must(err)
	})
}

// The leader sees no entry that waits, because the write has not arrived.
func TestLeaderLeavesOnlyItsOwnLowBandwidthLinksForAFollowersWrite(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, ofLeader := range []bool{true, false} {
		runGray(t, grayShape{voters: 5, every: time.Second}, func(g *grayRun) {
			s, err := g.Member(g.follower).Session(g.ctx)
			g.must(err)
			throttled := g.follower
			if ofLeader {
				throttled = g.leader
			}
			g.links(throttled, func(a, b string) { g.Network().Narrow(a, b, 5000) })
			ctx, cancel := context.WithTimeout(g.ctx, 10*time.Second)
			defer cancel()
			_, err = s.Set(ctx, "/", make([]byte, 200_000), -1)
			if moved := g.terms(g.other) > 0; moved != ofLeader || ofLeader && err != nil {
				g.t.Errorf("leadership has moved: %v, want %v; the write: %v", moved, ofLeader, err)
			}
		})
	}
}

// The candidate waits for the hung voter, until it has heard from the healthy one.
func TestElectionSurvivesALostVoteBesideAHungVoter(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.leader, time.Hour)
		sleep(g.ctx, time.Second)
		g.CutLink(g.follower, g.other)
		go g.Member(g.leader).TransferLeadership(g.ctx, zktest.Name(g.follower))
		sleep(g.ctx, 4*time.Second)
		g.Heal()
		g.wantWrites(5*time.Second, g.other)
	})
}

// Each renewal takes two round trips, which is more than a short lease allows.
func TestLeaderLeavesHighLatencyLinksAtOnce(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.leader, func(a, b string) { g.Network().Slow(a, b, 400*time.Millisecond) })
		sleep(g.ctx, 7*time.Second)
		if g.leads() == g.leader {
			g.t.Error("the far member still leads after 7 s, want another")
		}
	})
}

// The closest voter keeps pausing, but happens to run when the leader steps down.
func TestLeaderPassesOverAVoterThatHasJustPaused(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{voters: 5}, func(g *grayRun) {
		pausing, cut := g.follower, g.other
		for _, i := range g.except(pausing) {
			for _, j := range g.except(pausing, i) {
				g.Network().Slow(zktest.Name(i), zktest.Name(j), time.Millisecond)
			}
		}
		stop := g.flap(millis(800), millis(20), func() { g.Pause(pausing) }, func() { g.Resume(pausing) })
		sleep(g.ctx, 6*time.Second)
		g.CutLink(g.leader, cut)
		sleep(g.ctx, time.Second)
		stop()
		g.wantWrites(5*time.Second, cut)
		if leader := g.leads(); leader == pausing || leader == g.leader {
			g.t.Errorf("member %d leads, want one that reaches all and has not paused", leader)
		}
	})
}

// A member that keeps pausing answers one probe at once, and the next one late.
func TestPausingVoterMovesNoLeadership(t *testing.T) {
	runGray(t, grayShape{every: 5 * time.Second}, func(g *grayRun) {
		defer g.flap(1310*time.Millisecond, 12*time.Millisecond, func() { g.Pause(g.follower) }, func() { g.Resume(g.follower) })()
		sleep(g.ctx, time.Minute)
		if terms := g.terms(g.other); terms != 0 {
			g.t.Errorf("%d elections, want none", terms)
		}
	})
}

// The old leader hears of the new term first, and is closer to the other voters.
func TestLeaderLeavesTheElectionToADistantSuccessor(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for round := range testsize.Pick(6, 30) {
		runGray(t, grayShape{voters: 5, every: time.Hour}, func(g *grayRun) {
			g.links(g.other, func(a, b string) { g.Network().Slow(a, b, 20*time.Millisecond) })
			sleep(g.ctx, 3*time.Second+millis(37*round))
			for _, i := range g.except(g.follower, g.other) {
				g.Network().Stall(zktest.Name(i), zktest.Name(g.follower))
			}
			sleep(g.ctx, 5*time.Second)
			if leader := g.Member(g.follower).RoleInfo().Leader; leader != zktest.Name(g.other) {
				g.t.Errorf("the cut voter follows %q, want the only one that it reaches", leader)
			}
		})
	}
}

func TestLeaderLeavesCutLinkOnSlowDisks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for after := 1500 * time.Millisecond; after < 3*time.Second; after += 500 * time.Millisecond {
		runGray(t, grayShape{voters: 5}, func(g *grayRun) {
			g.slowDisks(1300 * time.Millisecond)
			sleep(g.ctx, 5*time.Second)
			g.links(g.other, g.Network().Stall) // from now on the voters probe
			sleep(g.ctx, after)
			g.Network().Stall(zktest.Name(g.leader), zktest.Name(g.follower))
			sleep(g.ctx, 6*time.Second)
			if !strings.Contains(g.logged(), "cut link: transferring") {
				g.t.Errorf("no transfer within 6 s of a cut after %v", after)
			}
		})
	}
}

// An idle link does not show that its bandwidth is low, so its voter may be handed the leadership.
func TestSuccessorLeavesLowBandwidthLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, leave := range map[string]func(g *grayRun){
		"a stalled disk": func(g *grayRun) { g.StallDisk(g.leader, time.Hour) },
		"a shutdown":     func(g *grayRun) { g.must(g.Member(g.leader).Shutdown(g.ctx)) },
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5, every: time.Second}, func(g *grayRun) {
				first := g.leader
				leave(g)
				sleep(g.ctx, 10*time.Second)
				g.leader = g.leads()
				g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
				g.burst()
				g.wantWrites(writeWithin, g.except(first, g.leader)...)
			})
		})
	}
}

// The member learns that it is behind only when its session has all but expired.
func TestHungMemberRevivesNoSuspendedSession(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.follower, time.Hour)
		sleep(g.ctx, 300*time.Millisecond) // a write begins
		g.links(g.follower, g.Network().Cut)
		sleep(g.ctx, 5*time.Second)
		g.must(g.Member(g.leader).TransferLeadership(g.ctx, zktest.Name(g.other))) // gives it 10 s more
		sleep(g.ctx, 8*time.Second)
		g.Network().Heal()
		_, err := g.lockOn(g.other, fmt.Sprint("/lock", g.follower), 4*time.Second)
		if err != nil {
			g.t.Errorf("%v, want the hung member's lock", err)
		}
	})
}

// The leader commits with the other voter, so it sees no entry that waits.
func TestLeaderLeavesOneLowBandwidthLink(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 1<<20) })
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.follower), 20_000)
		g.burst()
		g.wantWrites(8*time.Second, g.follower)
		g.wantLocks(g.all()...)
	})
}

// flood has a member write so many bytes a second, until stop is called.
func (g *grayRun) flood(i, rate int) (stop func()) {
	s, err := g.Member(i).Session(g.ctx)
	g.must(err)
	data := make([]byte, rate/20)
	return g.flap(50*time.Millisecond, 0, func() { s.Set(g.ctx, "/", data, -1) }, func() {})
}

// The link carries any single value quickly, but not all of them.
func TestLeaderLeavesALinkThatCarriesLessThanIsWritten(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{200 << 10, 600 << 10} {
		runGray(t, grayShape{}, func(g *grayRun) {
			g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.follower), rate)
			defer g.flood(g.other, 2*rate)()
			sleep(g.ctx, 15*time.Second)
			if median, _ := g.watch(2*time.Second, g.follower); median == 0 || median > time.Second {
				g.t.Errorf("behind %d bytes a second a write still takes %v (0: none ends), want at most 1s", rate, median)
			}
			g.wantLocks(g.all()...)
		})
	}
}

// The closest voter lags too, though not yet by 3 s. It would not get the log in time.
func TestLeaderPassesOverAVoterThatBeginsToLag(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{voters: 5}, func(g *grayRun) {
		for _, far := range g.except(g.leader, g.follower, g.other) {
			for _, i := range g.except(far, g.other) {
				g.Network().Slow(zktest.Name(far), zktest.Name(i), 5*time.Millisecond)
			}
		}
		defer g.flood(g.leader, 200_000)()
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.follower), 20_000)
		sleep(g.ctx, 2*time.Second)
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.other), 20_000)
		g.wantWrites(6*time.Second, g.follower)
		if strings.Contains(g.logged(), "transfer failed") {
			g.t.Error("a transfer has failed, want the first to succeed")
		}
	})
}

// Only the voter behind the cut has all that is committed, so the leader can hand over to none.
func TestLeaderThatCannotCommitLeavesWithoutASuccessor(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.follower), 20_000)
		g.burst()()
		g.CutLink(g.leader, g.other)
		g.wantWrites(writeWithin, g.follower)
		g.wantLocks(g.follower, g.other)
	})
}

// The distant voter lets the leader commit, and the other lacks entries.
func TestLeaderLeavesAHighLatencyLinkAndALowBandwidthOne(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.Network().Slow(zktest.Name(g.leader), zktest.Name(g.other), 700*time.Millisecond)
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.follower), 2000)
		defer g.flood(g.leader, 200_000)()
		g.wantWrites(writeWithin, g.follower)
	})
}

// Each batch arrives in time, and the rest waits in the follower's queue.
func TestLeaderLeavesLinksBehindWhichAFollowersWritesPileUp(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 500_000) })
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		data := make([]byte, 40_000)
		defer g.flap(50*time.Millisecond, 0, func() { go s.Set(g.ctx, "/", data, -1) }, func() {})()
		g.wantWrites(writeWithin, g.follower)
		if g.leads() == g.leader {
			g.t.Error("the member with the low-bandwidth links still leads")
		}
	})
}

func TestLeaderLeavesLowBandwidthLinksAgainAndAgain(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		for range testsize.Pick(3, 8) {
			g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
			ctx, cancel := context.WithTimeout(g.ctx, writeWithin)
			_, err = s.Set(ctx, "/", make([]byte, 1_000_000), -1)
			cancel()
			g.must(err)
			g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 0) })
			g.links(g.leader, g.Network().Reset) // or what is under way would keep its rate
			sleep(g.ctx, 11*time.Second)
			g.must(g.Member(g.other).TransferLeadership(g.ctx, zktest.Name(g.leader)))
		}
	})
}

// The bandwidth of the links is low while the leader measures them, and high when the other voter does.
func TestLinksThatHealDuringATestMoveNoLeadership(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for throttled := 3 * time.Second; throttled < 5*time.Second; throttled += testsize.Pick(500*time.Millisecond, 100*time.Millisecond) {
		runGray(t, grayShape{}, func(g *grayRun) {
			defer g.flood(g.leader, 60_000)()
			g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 5000) })
			sleep(g.ctx, throttled)
			g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 0) })
			sleep(g.ctx, 4*time.Second)
			if terms := g.terms(g.other); terms != 0 {
				g.t.Errorf("%d elections after %v of low-bandwidth links, want none", terms, throttled)
			}
		})
	}
}

// Only the former leader reaches the cut voter, and small probes cross any link. It gets the
// leadership back once its links are repaired, and not before.
func TestLeadershipReturnsOnlyToRepairedLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
		g.burst()
		sleep(g.ctx, 10*time.Second)
		g.CutLink(g.follower, g.other)
		g.Network().Narrow(zktest.Name(g.leader), zktest.Name(g.leads()), 0)
		g.Network().Reset(zktest.Name(g.leader), zktest.Name(g.leads()))
		sleep(g.ctx, 10*time.Second)
		if terms := g.terms(g.leader); terms != 1 {
			g.t.Errorf("%d elections, want one", terms)
		}
		g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 0) })
		g.wantWrites(5*time.Second, g.except(g.leader, g.leads())...)
	})
}

// Any leader's links have too little bandwidth for this load, as if it filled its network card.
func TestLeadershipSettlesIfEveryLeaderHasLowBandwidth(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		defer g.flood(g.other, 60_000)()
		throttled := -1
		for range 500 {
			if now := g.leads(); now != throttled {
				for i := range 3 {
					g.links(i, func(a, b string) { g.Network().Narrow(a, b, 0) })
				}
				g.Network().Narrow(zktest.Name(now), zktest.Name((now+1)%3), 20_000)
				throttled = now
			}
			sleep(g.ctx, 100*time.Millisecond)
		}
		if terms := g.terms(g.other); terms > 3 {
			g.t.Errorf("%d elections in 50 s, want at most one for each voter", terms)
		}
	})
}

// The first test finds no better voter.
func TestLeaderLeavesALowBandwidthLinkSoonAfterAnotherIsRepaired(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
		g.burst()
		sleep(g.ctx, 5500*time.Millisecond)
		g.Network().Narrow(zktest.Name(g.other), zktest.Name(g.follower), 0)
		g.wantWrites(8*time.Second, g.follower)
	})
}

// Opening a session is a write, and takes longer than a client waits for a member at first.
func TestClientOpensASessionWhileWritesTakeSeconds(t *testing.T) {
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		client, err := g.Client(g.ctx, "client")
		g.must(err)
		g.slowDisks(2100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(g.ctx, writeWithin)
		defer cancel()
		_, err = client.NewSession(ctx, zk.SessionConfig{})
		g.must(err)
	})
}

// No other leader would serve that member better.
func TestLargeValueCrossesAFollowersLowBandwidthLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{every: 5 * time.Second}, func(g *grayRun) {
		g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
		s, err := g.Member(g.leader).Session(g.ctx)
		g.must(err)
		_, err = s.Set(g.ctx, "/", make([]byte, 1_000_000), -1)
		g.must(err)
		sleep(g.ctx, 130*time.Second)
		g.wantWrites(writeWithin, g.follower)
		if terms := g.terms(g.other); terms != 0 {
			g.t.Errorf("%d elections, want none", terms)
		}
	})
}

func TestTransferFailsIfItsMemberCrashesFirst(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.SlowDisk(g.follower, 90*time.Millisecond) // for a long election
		m, result := g.Member(g.leader), make(chan error)
		go func() { result <- m.TransferLeadership(g.ctx, zktest.Name(g.follower)) }()
		for g.Member(g.follower).Role() == zk.RoleFollower {
			sleep(g.ctx, time.Millisecond)
		}
		g.Isolate(g.follower)
		g.must(g.Crash(g.leader))
		if err := <-result; err == nil {
			g.t.Error("the transfer has succeeded, although nobody leads")
		}
	})
}

// The new leader has no connections yet, and each takes seconds to open.
func TestSuccessorLeavesVeryHighLatencyLinks(t *testing.T) {
	for range testsize.Pick(2, 20) { // raft itself deposes most
		runGray(t, grayShape{every: time.Second}, func(g *grayRun) {
			g.must(g.Member(g.leader).TransferLeadership(g.ctx, zktest.Name(g.follower)))
			g.links(g.follower, func(a, b string) { g.Network().Slow(a, b, 800*time.Millisecond) })
			g.wantWrites(writeWithin, g.other)
		})
	}
}

// Its followers still hear it between its pauses, and would vote for nobody else.
func TestLeaderThatKeepsPausingIsVetoed(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	var terms []uint64
	for range 5 { // who wins an election is left to chance
		runGray(t, grayShape{voters: 5}, func(g *grayRun) {
			hung, far := g.follower, g.other
			g.StallDisk(hung, time.Hour)
			for _, i := range []int{hung, far} {
				g.Network().Slow(zktest.Name(g.leader), zktest.Name(i), 450*time.Millisecond)
			}
			defer g.flap(millis(1179), millis(150), func() { g.Pause(g.leader) }, func() { g.Resume(g.leader) })()
			g.wantWrites(writeWithin, g.except(g.leader, hung)...)
			terms = append(terms, g.terms(far))
		})
	}
	slices.Sort(terms)
	if terms[2] > 3 {
		t.Errorf("the runs had %v elections, want a median of at most 3", terms)
	}
}

func TestFormerLeaderThatIsNeededIsElectedAgain(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.Crash(g.other)
		sleep(g.ctx, 5*time.Second)
		for range 3 {
			g.CutLink(g.leader, g.follower)
			sleep(g.ctx, 2500*time.Millisecond)
			g.Heal()
			g.wantWrites(3*time.Second, g.follower)
		}
		g.wantLocks(g.leader, g.follower)
	})
}

func TestElectionIsQuickAfterAPauseOfAll(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		for _, i := range g.all() {
			g.Pause(i)
		}
		sleep(g.ctx, 4500*time.Millisecond)
		for _, i := range g.all() {
			g.Resume(i)
		}
		g.wantWrites(500*time.Millisecond, g.all()...)
	})
}

// Each answer waits for the end of a pause.
func TestLeaderThatKeepsPausingLeavesACutLink(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{observers: 1}, func(g *grayRun) {
		g.links(3, func(a, b string) { g.Network().Slow(a, b, 700*time.Millisecond) })
		defer g.flap(millis(850), millis(5), func() { g.Pause(g.leader) }, func() { g.Resume(g.leader) })()
		sleep(g.ctx, 3*time.Second)
		g.CutLink(g.leader, g.follower)
		g.wantWrites(writeWithin, g.follower)
	})
}

func TestFormerLeaderCampaignsIfAVoterHasJustCrashed(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		pause := func(members ...int) {
			for _, i := range members {
				g.Pause(i)
			}
			sleep(g.ctx, 2*time.Second)
			for _, i := range members {
				g.Resume(i)
			}
		}
		pause(g.all()...)
		sleep(g.ctx, 5*time.Second)
		leader := g.leads()
		g.Crash((leader + 1) % 3)
		pause(leader)
		g.wantWrites(3500*time.Millisecond, leader)
	})
}

// The other survivor's log is shorter, and its disk slow, so an election without this leader takes long.
func TestDeposedLeaderWithTheLongerLogIsElectedAgain(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		defer g.load(g.leader, 20*time.Millisecond)()
		g.SlowDisk(g.follower, 400*time.Millisecond)
		g.Isolate(g.other)
		sleep(g.ctx, 1600*time.Millisecond)
		g.CutLink(g.leader, g.follower)
		sleep(g.ctx, 1300*time.Millisecond)
		g.Heal()
		g.Isolate(g.other)
		g.wantWrites(writeWithin, g.leader)
		g.wantLocks(g.leader, g.follower)
	})
}
