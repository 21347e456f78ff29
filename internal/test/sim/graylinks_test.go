// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// The session of a member cannot move, so leadership does (P23).
func TestLeaderLeavesCutLink(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	both := func(g *grayRun, i int) { g.CutLink(g.leader, i) }
	for name, row := range map[string]struct {
		shape grayShape
		cut   func(g *grayRun, i int)
	}{
		"a follower":      {grayShape{}, both},
		"five voters":     {grayShape{voters: 5}, both},
		"an observer":     {grayShape{observers: testsize.Pick(2, 47), every: time.Second}, both},
		"it cannot hear":  {grayShape{}, func(g *grayRun, i int) { g.Network().Cut(zktest.Name(g.leader), zktest.Name(i)) }},
		"it is not heard": {grayShape{}, func(g *grayRun, i int) { g.Network().Cut(zktest.Name(i), zktest.Name(g.leader)) }},
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, row.shape, func(g *grayRun) {
				cut := g.follower
				if row.shape.observers > 0 {
					cut = g.Len() - 1
				}
				row.cut(g, cut)
				g.wantWrites(5*time.Second+row.shape.every, cut)
				g.wantLocks(g.all()...)
				g.wantNamed(g.other, cut, "link")
				if terms := g.terms(cut); terms != 1 {
					g.t.Errorf("%d elections, want 1", terms)
				}
				g.Heal()
				sleep(g.ctx, 8*time.Second)
				if slow := g.Member(cut).SlowMembers(); slow != nil {
					g.t.Errorf("the link works again, and %v is still reported", slow)
				}
			})
		})
	}
}

// No voter reaches more members than the leader does.
func TestLeaderStaysIfNoVoterIsBetter(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, fault := range map[string]func(g *grayRun){
		"a follower is down":     func(g *grayRun) { g.must(g.Crash(g.follower)) },
		"a follower is isolated": func(g *grayRun) { g.Isolate(g.follower) },
		"all links are slow":     func(g *grayRun) { g.Network().Latency(150*time.Millisecond, 150*time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{observers: 2, every: time.Second}, func(g *grayRun) {
				fault(g)
				sleep(g.ctx, 15*time.Second)
				if terms := g.terms(g.other); terms != 0 {
					g.t.Errorf("%d elections, want none", terms)
				}
			})
		})
	}
}

// Voters probe only the observers that a leader has missed, so it takes a move to find that out.
func TestLeadershipSettlesIfEachVoterMissesAnObserver(t *testing.T) {
	t.Parallel()
	runGray(t, grayShape{observers: 2, every: time.Minute}, func(g *grayRun) {
		g.CutLink(g.leader, 3)
		g.CutLink(g.follower, 4)
		g.CutLink(g.other, 4)
		sleep(g.ctx, testsize.Pick(20*time.Second, 6*time.Minute))
		if terms := g.terms(g.other); terms > 1 {
			g.t.Errorf("%d elections, want at most one", terms)
		}
	})
}

// An observer is down, so the voters probe each other all the time.
func TestHealthyEnsembleHasNoElections(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	t.Parallel()
	for name, begin := range map[string]func(g *grayRun) (stop func()){
		"idle":       func(*grayRun) func() { return func() {} },
		"under load": func(g *grayRun) func() { g.slowDisks(20 * time.Millisecond); return g.flood(g.follower, 1<<20) },
		"throttled": func(g *grayRun) func() {
			return g.flap(millis(90), millis(10), func() { g.Pause(g.leader) }, func() { g.Resume(g.leader) })
		},
		"in three zones": func(g *grayRun) func() { g.slowLinks(millis(40)); return g.flood(g.follower, 1<<10) },
		"the leader alone in its zone": func(g *grayRun) func() {
			g.delayLinks(millis(40), g.leader)
			return g.flood(g.follower, 1<<10)
		},
		"one slow write": func(g *grayRun) func() { g.StallDisk(g.leader, 2*time.Second); return g.load(g.leader, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{observers: 1, every: time.Hour}, func(g *grayRun) {
				g.must(g.Crash(3))
				defer begin(g)()
				sleep(g.ctx, testsize.Pick(15*time.Second, 2*time.Minute))
				if terms := g.terms(g.other); terms != 0 {
					g.t.Errorf("%d elections, want none", terms)
				}
			})
		})
	}
}

func TestFlappingLinkDoesNotPassLeadershipRound(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, row := range map[string]struct {
		fault func(g *grayRun)
		most  uint64 // elections in 100 s
	}{
		"one link":     {func(g *grayRun) { g.CutLink(g.leader, g.follower) }, 1},
		"a whole host": {func(g *grayRun) { g.Isolate(g.follower) }, 0},
		"the link to whoever leads": {func(g *grayRun) {
			if l := g.leads(); l != g.follower {
				g.CutLink(l, g.follower)
			}
		}, 6}, // the cooldown allows each of the two voters three moves
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{every: 2 * time.Second}, func(g *grayRun) {
				stop := g.flap(5*time.Second, 1300*time.Millisecond, func() { row.fault(g) }, g.Heal)
				sleep(g.ctx, testsize.Pick(30*time.Second, 100*time.Second))
				stop()
				if terms := g.terms(g.other); terms > row.most {
					g.t.Errorf("%d elections, want at most %d", terms, row.most)
				}
			})
		})
	}
}

func TestLeaderLeavesSlowLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, oneWay := range []time.Duration{200 * time.Millisecond, 400 * time.Millisecond} {
		t.Run(oneWay.String(), func(t *testing.T) {
			runGray(t, grayShape{}, func(g *grayRun) {
				g.links(g.leader, func(a, b string) { g.Network().Slow(a, b, oneWay) })
				for range 35 {
					sleep(g.ctx, time.Second)
					slow := g.Member(g.follower).SlowMembers()
					if slices.ContainsFunc(slow, func(s zk.SlowMember) bool { return s.ID != zktest.Name(g.leader) }) {
						g.t.Fatalf("%v is reported, want only the leader", slow)
					}
				}
				if median, _ := g.watch(3*time.Second, g.follower, g.other); median == 0 || median > 10*time.Millisecond {
					g.t.Errorf("a write takes %v, want under 10 ms", median)
				}
				g.wantNamed(g.follower, g.leader, "link")
				g.wantLocks(g.follower, g.other)
			})
		})
	}
}

func TestShutdownBlamesNoLink(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.must(g.Member(g.leader).Shutdown(g.ctx))
		for range 20 {
			sleep(g.ctx, 250*time.Millisecond)
			if slow := g.Member(g.follower).SlowMembers(); slow != nil {
				g.t.Fatalf("%v is reported, want nothing", slow)
			}
		}
	})
}

// A few large entries are enough to be behind, also if each outlasts its request.
func TestLowBandwidthLinkIsNamed(t *testing.T) {
	for name, row := range map[string]struct {
		rate     int
		ofLeader bool
	}{
		"a follower's":        {rate: 80 << 10},
		"very low bandwidth":  {rate: 2 << 10},
		"all of the leader's": {rate: 80 << 10, ofLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
				s, err := g.Member(g.leader).Session(g.ctx)
				g.must(err)
				slow := g.follower
				if row.ofLeader {
					slow = g.leader
				}
				g.links(slow, func(a, b string) { g.Network().Narrow(a, b, row.rate) })
				g.Network().Narrow(zktest.Name(g.follower), zktest.Name(g.other), row.rate) // no other leader would help
				var writes sync.WaitGroup
				defer writes.Wait()
				ctx, cancel := context.WithCancel(g.ctx)
				defer cancel()
				write := func() { writes.Go(func() { s.Set(ctx, "/", make([]byte, 50<<10), -1) }) }
				defer g.flap(500*time.Millisecond, 0, write, func() {})()
				sleep(g.ctx, 20*time.Second)
				g.wantNamed(g.other, slow, "link")
			})
		})
	}
}

func TestSlowFollowerLinkIsNamed(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.links(g.follower, func(a, b string) { g.Network().Slow(a, b, 200*time.Millisecond) })
		sleep(g.ctx, 16*time.Second)
		g.wantNamed(g.other, g.follower, "link")
		if slow, terms := g.Member(g.other).SlowMembers(), g.terms(g.other); len(slow) != 1 || terms != 0 {
			g.t.Errorf("%v is reported after %d elections, want only the follower and none", slow, terms)
		}
	})
}

// The leader keeps the log that follows the snapshot (D31).
func TestFollowerCatchesUpOverLowBandwidthLink(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	shape := grayShape{every: time.Minute, configure: func(_ int, cfg *zk.Config) { cfg.SnapshotBytes = 256 << 10 }}
	runGray(t, shape, func(g *grayRun) {
		s, err := g.Member(g.leader).Session(g.ctx)
		g.must(err)
		g.must(g.Crash(g.follower))
		for n := range 10 {
			_, err := s.Create(g.ctx, fmt.Sprint("/big", n), make([]byte, 100<<10), zk.Persistent)
			g.must(err)
		}
		write := func() { s.Set(g.ctx, "/", make([]byte, 2<<10), -1) }
		defer g.flap(40*time.Millisecond, 0, write, func() {})()
		sleep(g.ctx, 10*time.Second)
		g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 72<<10) }) // no other leader would help
		g.must(g.Restart(g.ctx, g.follower))
		sleep(g.ctx, 12*time.Second)
		g.wantNamed(g.other, g.follower, "link")
		for began := time.Now(); g.Member(g.follower).Health(g.ctx).Ready != nil; sleep(g.ctx, time.Second) {
			if time.Since(began) > 2*time.Minute {
				g.t.Fatalf("the follower is not ready after %d snapshots", g.Member(g.leader).Stats().SnapshotsSent)
			}
		}
		sleep(g.ctx, 20*time.Second)
		if st := g.Member(g.leader).Stats(); st.SnapshotsSent != 1 || st.LogBytes > 1<<20 {
			g.t.Errorf("%d snapshots were sent, and the log keeps %d bytes, want one and at most 1 MiB", st.SnapshotsSent, st.LogBytes)
		}
	})
}

// A poll times out on such a link, but heartbeats do not, so nobody campaigns.
func TestLeaderLeavesLinksThatOutlastAPoll(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{every: 2 * time.Second}, func(g *grayRun) {
		for _, oneWay := range []time.Duration{300 * time.Millisecond, 600 * time.Millisecond} {
			g.links(g.leader, func(a, b string) { g.Network().Slow(a, b, oneWay) })
			sleep(g.ctx, 2*time.Second)
		}
		sleep(g.ctx, 45*time.Second)
		if got := g.leads(); got == g.leader {
			g.t.Errorf("m%d leads, want another voter", got)
		}
		g.wantNamed(g.follower, g.leader, "link")
	})
}

func TestSlowDiskHandsOverToAVoterWithFastLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for far := range 2 { // whichever comes first
		runGray(t, grayShape{voters: 5, every: time.Second}, func(g *grayRun) {
			others := g.except(g.leader)
			g.links(others[far], func(a, b string) { g.Network().Slow(a, b, 200*time.Millisecond) })
			g.SlowDisk(g.leader, 300*time.Millisecond)
			sleep(g.ctx, 25*time.Second)
			if got := g.leads(); got == g.leader || got == others[far] || g.terms(got) != 1 {
				g.t.Errorf("m%d leads after %d elections, want a healthy voter after one", got, g.terms(got))
			}
		})
	}
}

// The cut may come while the leader asks that follower about the vanished host.
func TestLeaderLeavesCutLinkBesideAVanishedHost(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for after := 3 * time.Second; after < testsize.Pick(5*time.Second, 25*time.Second); after += time.Second {
		runGray(t, grayShape{observers: 1, every: time.Second}, func(g *grayRun) {
			g.Isolate(3)
			sleep(g.ctx, after)
			g.CutLink(g.leader, g.follower)
			sleep(g.ctx, 12*time.Second)
			g.wantLocks(g.leader, g.follower, g.other)
		})
	}
}

func TestJitterOnAllLinksMovesNoLeadership(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	t.Parallel()
	for least, most := range map[int]int{1: 300, 40: 125} { // the second is often just too slow for a good link
		runGray(t, grayShape{every: time.Second}, func(g *grayRun) {
			g.Network().Latency(millis(least), millis(most))
			sleep(g.ctx, testsize.Pick(30*time.Second, 5*time.Minute))
			if terms := g.terms(g.other); terms != 0 {
				g.t.Errorf("%d elections with %d to %d ms, want none", terms, least, most)
			}
		})
	}
}

func TestMemberWithManyCutLinksBlamesNoOther(t *testing.T) {
	t.Parallel()
	runGray(t, grayShape{voters: 5, every: time.Hour}, func(g *grayRun) {
		for _, i := range g.except(g.follower, g.other) {
			g.CutLink(g.follower, i)
		}
		sleep(g.ctx, 15*time.Second)
		if slow := g.Member(g.other).SlowMembers(); len(slow) != 1 || slow[0].ID != zktest.Name(g.follower) {
			g.t.Errorf("%v is reported, want only m%d", slow, g.follower)
		}
	})
}

func TestLongHeartbeatDoesNotDelayAHandover(t *testing.T) {
	t.Parallel()
	runGray(t, grayShape{configure: func(_ int, cfg *zk.Config) { cfg.Heartbeat = 3 * time.Second }}, func(g *grayRun) {
		g.CutLink(g.leader, g.follower)
		g.wantWrites(6*time.Second, g.follower)
		g.wantLocks(g.all()...)
	})
}

func TestLeaderLeavesLowBandwidthLinksOnSluggishDisks(t *testing.T) {
	t.Parallel()
	runGray(t, grayShape{}, func(g *grayRun) {
		g.slowDisks(120 * time.Millisecond)
		sleep(g.ctx, 3*time.Second)
		g.links(g.leader, func(a, b string) { g.Network().Narrow(a, b, 20_000) })
		g.burst()
		g.wantWrites(writeWithin, g.follower)
	})
}
