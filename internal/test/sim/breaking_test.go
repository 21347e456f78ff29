// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// On these links no connection lasts. Heartbeats get through between two breaks, and longer calls do not.

// resetOften has reset called at intervals that vary by a quarter, until ctx ends.
func resetOften(ctx context.Context, every time.Duration, reset func()) {
	random := rand.New(rand.NewPCG(uint64(every), 0))
	for sleep(ctx, every*time.Duration(75+random.IntN(51))/100) {
		reset()
	}
}

// keepBreakingConns resets all links of some members, until the run or stop ends it.
func (g *grayRun) keepBreakingConns(every time.Duration, members ...int) (stop func()) {
	ctx, cancel := context.WithCancel(g.ctx)
	go resetOften(ctx, every, func() {
		for _, i := range members {
			g.links(i, g.Network().Reset)
		}
	})
	return cancel
}

func (g *grayRun) delayLinks(oneWay time.Duration, members ...int) {
	for _, i := range members {
		g.links(i, func(a, b string) { g.Network().Slow(a, b, oneWay) })
	}
}

// cutConnsShort lets the connections of some members last for only four round trips.
func (g *grayRun) cutConnsShort(members ...int) {
	g.delayLinks(5*time.Millisecond, members...)
	g.keepBreakingConns(40*time.Millisecond, members...)
}

// cutConnsShortOn does that for one link.
func (g *grayRun) cutConnsShortOn(i, j int) {
	a, b := zktest.Name(i), zktest.Name(j)
	g.Network().Slow(a, b, 5*time.Millisecond)
	go resetOften(g.ctx, 40*time.Millisecond, func() { g.Network().Reset(a, b) })
}

// wantReplaced fails unless a member follows another leader in time, and then reads linearizably.
func (g *grayRun) wantReplaced(limit time.Duration, i int) {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.ctx, limit)
	defer cancel()
	for old := zktest.Name(g.leader); ctx.Err() == nil; sleep(ctx, 10*time.Millisecond) {
		if now := g.Member(i).RoleInfo().Leader; now != "" && now != old {
			break
		}
	}
	s, err := g.Member(i).Session(ctx)
	if err == nil {
		_, _, err = s.Get(ctx, "/", zk.Linearizable)
	}
	if err != nil {
		g.t.Errorf("m%d has not read under another leader than m%d within %v: %v", i, g.leader, limit, err)
	}
}

func TestLeaderWhoseConnectionsKeepBreakingLeaves(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, fault := range map[string]func(g *grayRun){
		"every four round trips": func(g *grayRun) { g.cutConnsShort(g.leader) },
		"to one voter":           func(g *grayRun) { g.cutConnsShortOn(g.leader, g.follower) },
		"and it misses a voter, on long links": func(g *grayRun) {
			g.delayLinks(70*time.Millisecond, g.all()...)
			g.CutLink(g.leader, g.follower)
			g.keepBreakingConns(700*time.Millisecond, g.leader)
		},
		"and its disk stalls": func(g *grayRun) {
			g.StallDisk(g.leader, time.Minute)
			g.keepBreakingConns(450*time.Millisecond, g.leader)
		},
		"as all do, and it misses a voter": func(g *grayRun) {
			g.CutLink(g.leader, g.follower)
			g.keepBreakingConns(450*time.Millisecond, g.all()...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5}, func(g *grayRun) {
				g.Isolate(g.other)
				fault(g)
				g.wantReplaced(writeWithin, g.follower)
			})
		})
	}
}

func TestLeaderWhoseConnectionsKeepBreakingLeavesForACutVoter(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{voters: 5}, func(g *grayRun) {
		g.Isolate(g.other)
		g.CutLink(g.leader, g.follower)
		g.keepBreakingConns(450*time.Millisecond, g.leader)
		g.wantWrites(7*time.Second, g.follower)
		g.wantLocks(g.except(g.leader, g.other)...)
	})
}

// A connection lasts just long enough for a handshake and one call, which is mostly a heartbeat.
func TestLeaderWhoseConnectionsBreakTooOftenForATransferIsReplaced(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.delayLinks(5*time.Millisecond, g.leader)
		g.keepBreakingConns(20*time.Millisecond, g.leader)
		g.wantReplaced(writeWithin, g.follower)
	})
}

// keepPausing lets a member run only so long between pauses of 3.5 s.
func (g *grayRun) keepPausing(i int, runs time.Duration) {
	for sleep(g.ctx, runs) {
		g.Pause(i)
		sleep(g.ctx, 3500*time.Millisecond)
		g.Resume(i)
	}
}

// No other leader would serve a healthy majority any better.
func TestLeaderWhoseConnectionsKeepBreakingStays(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, fault := range map[string]func(g *grayRun){
		"a second voter is dead": func(g *grayRun) { g.Isolate(g.follower) },
		"all disks stall": func(g *grayRun) {
			g.CutLink(g.leader, g.follower)
			g.stallDisks(15 * time.Second)
		},
		"the others' connections break too": func(g *grayRun) { g.keepBreakingConns(600*time.Millisecond, g.all()...) },
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5}, func(g *grayRun) {
				g.Isolate(g.other)
				fault(g)
				g.cutConnsShort(g.leader)
				sleep(g.ctx, 14*time.Second)
				if terms := g.terms(g.leader); terms != 0 {
					g.t.Errorf("%d elections, want none", terms)
				}
			})
		})
	}
}

// Another voter reaches more, but is in no healthy majority. So only a transfer is worth it.
func TestLeaderWhoseConnectionsKeepBreakingCausesNoOutage(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, fault := range map[string]func(g *grayRun){
		"only one other reaches a voter": func(g *grayRun) {
			g.CutLink(g.leader, g.follower)
			g.CutLink(g.except(g.leader, g.follower, g.other)[0], g.follower)
		},
		"a second voter keeps pausing": func(g *grayRun) { go g.keepPausing(g.follower, 400*time.Millisecond) },
		"a voter has paused again when the leader probes it": func(g *grayRun) {
			g.delayLinks(20*time.Millisecond, g.leader)
			go g.keepPausing(g.follower, 10*time.Millisecond)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5}, func(g *grayRun) {
				g.Isolate(g.other)
				fault(g)
				g.keepBreakingConns(450*time.Millisecond, g.leader)
				reached := g.except(g.leader, g.follower, g.other)
				if _, gap := g.watch(14*time.Second, reached...); gap > time.Second || g.terms(g.leader) > 1 {
					g.t.Errorf("no write for %v, and %d elections; want at most 1s, and one", gap, g.terms(g.leader))
				}
				g.wantLocks(reached...)
			})
		})
	}
}

func TestFollowerWhoseConnectionsKeepBreakingMovesNoLeadership(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.cutConnsShort(g.follower)
		sleep(g.ctx, 15*time.Second)
		if terms := g.terms(g.leader); terms != 0 {
			g.t.Errorf("%d elections, want none", terms)
		}
		g.wantLocks(g.except(g.follower)...)
	})
}

// Every call gets through, if need be at the second attempt. Each read needs two of the three
// voters that are left.
func TestConnectionsThatLastForManyRoundTripsDoNoHarm(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{voters: 5}, func(g *grayRun) {
		g.Isolate(g.other)
		g.delayLinks(5*time.Millisecond, g.leader)
		g.keepBreakingConns(140*time.Millisecond, g.leader)
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		for range 100 {
			sleep(g.ctx, 200*time.Millisecond)
			ctx, cancel := context.WithTimeout(g.ctx, time.Second)
			_, _, err := s.Get(ctx, "/", zk.Linearizable)
			cancel()
			g.must(err)
		}
		if terms := g.terms(g.leader); terms > 1 {
			g.t.Errorf("%d elections, want at most one", terms)
		}
	})
}

func TestLeaderStaysIfAllDisksStallWhileALinkBreaks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.cutConnsShortOn(g.leader, g.follower)
		sleep(g.ctx, 2500*time.Millisecond)
		g.stallDisks(20 * time.Second)
		sleep(g.ctx, 20*time.Second)
		g.wantLocks(g.leader, g.other)
	})
}

// While its disk hangs, each request to the member ends with a break.
func TestMemberCatchesUpAtOnceAfterManyBreaks(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		stop := g.keepBreakingConns(450*time.Millisecond, g.follower)
		g.StallDisk(g.follower, 24*time.Second)
		sleep(g.ctx, 24*time.Second)
		stop()
		_, want := g.Member(g.leader).Digest()
		sleep(g.ctx, time.Second)
		if _, got := g.Member(g.follower).Digest(); got < want {
			g.t.Errorf("a second after its faults the member has applied %v, want %v", got, want)
		}
	})
}

// The member's renewals get through, but never the batch that is ahead of its release.
func TestMemberWhoseBatchNeverArrivesKeepsNoLock(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for size, rate := range map[int]int{1_000_000: 200_000, 3500: 3000} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
				s, err := g.Member(g.follower).Session(g.ctx)
				g.must(err)
				g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, rate) })
				g.keepBreakingConns(700*time.Millisecond, g.follower)
				go s.Set(g.ctx, "/", make([]byte, size), -1)
				sleep(g.ctx, time.Second)
				go g.locks[g.follower].Release(g.ctx)
				if _, err := g.lockOn(g.other, fmt.Sprint("/lock", g.follower), 30*time.Second); err != nil {
					g.t.Errorf("the lock that the degraded member has released: %v", err)
				}
			})
		})
	}
}

// One batch gets through in each pause, so the release would wait for over a minute.
func TestMemberWhoseBatchesSeldomArriveKeepsNoLock(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 4<<20) })
		stop := g.keepBreakingConns(150*time.Millisecond, g.follower)
		go func() {
			for sleep(g.ctx, 6*time.Second) {
				stop()
				sleep(g.ctx, 300*time.Millisecond)
				stop = g.keepBreakingConns(150*time.Millisecond, g.follower)
			}
		}()
		for range 12 {
			go s.Set(g.ctx, "/", make([]byte, 900_000), -1)
		}
		sleep(g.ctx, time.Second)
		go g.locks[g.follower].Release(g.ctx)
		if _, err := g.lockOn(g.other, fmt.Sprint("/lock", g.follower), 30*time.Second); err != nil {
			g.t.Errorf("the lock that the degraded member has released: %v", err)
		}
	})
}

// The batch has arrived, and the connections break only while its call waits for the disks.
func TestMemberWhoseConnectionsKeepBreakingKeepsItsLockIfAllDisksStall(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		g.delayLinks(5*time.Millisecond, g.follower)
		sleep(g.ctx, 400*time.Millisecond) // a copy then finds no connection that a renewal has just opened
		g.stallDisks(time.Minute)
		go s.Set(g.ctx, "/", make([]byte, 8000), -1)
		sleep(g.ctx, time.Second)
		go s.Set(g.ctx, "/", nil, -1)
		g.keepBreakingConns(55*time.Millisecond, g.follower)
		sleep(g.ctx, time.Minute)
		g.wantLocks(g.all()...)
	})
}

// A break spoils one voter's test of that link, and another's gets through by luck. A late
// election would give the degraded member's sessions a full timeout when they are about to expire.
func TestFollowerWhoseConnectionsKeepBreakingUnderLoadDoesNotPassLeadershipRound(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, every := range []time.Duration{140 * time.Millisecond, 150 * time.Millisecond, 160 * time.Millisecond} {
		t.Run(every.String(), func(t *testing.T) {
			runGray(t, grayShape{every: time.Hour}, func(g *grayRun) {
				s, err := g.Member(g.follower).Session(g.ctx)
				g.must(err)
				g.links(g.follower, func(a, b string) { g.Network().Narrow(a, b, 4<<20) })
				g.keepBreakingConns(every, g.follower)
				go s.Set(g.ctx, "/", make([]byte, 900_000), -1)
				sleep(g.ctx, 7*time.Second)
				early := g.terms(g.leader)
				sleep(g.ctx, 13*time.Second)
				if late := g.terms(g.leader) - early; late > 0 {
					g.t.Errorf("%d elections between the first probes and the session's end, want none", late)
				}
				sleep(g.ctx, 25*time.Second)
				if terms := g.terms(g.leader); terms > 1 {
					g.t.Errorf("%d elections, want at most one", terms)
				}
			})
		})
	}
}

func TestBurstOfBreaksCostsNoLockWhileAllDisksStall(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		g.delayLinks(10*time.Millisecond, g.follower)
		g.stallDisks(30 * time.Second)
		s, err := g.Member(g.follower).Session(g.ctx)
		g.must(err)
		for range 2 {
			go s.Set(g.ctx, "/", nil, -1)
		}
		sleep(g.ctx, 11900*time.Millisecond) // until a copy of the batch is due
		stop := g.keepBreakingConns(30*time.Millisecond, g.follower)
		sleep(g.ctx, 3500*time.Millisecond)
		stop()
		sleep(g.ctx, 15*time.Second)
		g.wantLocks(g.all()...)
	})
}
