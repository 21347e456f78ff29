// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// bottleneckRun is a grayRun whose members can have low bandwidth in one direction.
type bottleneckRun struct {
	*grayRun
	bottlenecks
	buffer int
}

func runBottleneck(t *testing.T, shape grayShape, play func(g *bottleneckRun)) {
	for _, buffer := range []int{smallBuffer, largeBuffer} {
		t.Run(fmt.Sprint("buffer=", buffer), func(t *testing.T) {
			n := &bottleneckRun{buffer: buffer}
			shape.configure = func(i int, cfg *zk.Config) {
				cfg.MaxValueSize = 32 << 20
				n.configure(i, cfg)
			}
			runGray(t, shape, func(g *grayRun) {
				n.grayRun = g
				play(n)
			})
		})
	}
}

func (g *bottleneckRun) limitSending(i, rate int) {
	g.throttle(g.ctx, direction{zktest.Name(i), false}, rate, g.buffer)
}

func (g *bottleneckRun) limitReceiving(i, rate int) {
	g.throttle(g.ctx, direction{zktest.Name(i), true}, rate, g.buffer)
}

// stream starts five writes a second, of rate bytes in all. At most 64 wait.
func (g *bottleneckRun) stream(from zk.SessionSource, rate int) {
	waiting := make(chan struct{}, 64)
	go func() {
		for sleep(g.ctx, 200*time.Millisecond) {
			select {
			case waiting <- struct{}{}:
				go func() {
					g.set(g.ctx, from, rate/5)
					<-waiting
				}()
			default:
			}
		}
	}()
}

func (g *bottleneckRun) set(ctx context.Context, from zk.SessionSource, size int) error {
	s, err := from.Session(ctx)
	if err == nil {
		_, err = s.Set(ctx, "/", make([]byte, size), -1)
	}
	return err
}

// wantQuick fails if a small write takes longer than the manual promises. Unlike
// wantWrites, it demands that of each member.
func (g *bottleneckRun) wantQuick(length time.Duration, members ...int) {
	g.t.Helper()
	last := map[int]time.Time{}
	for _, i := range members {
		last[i] = time.Now()
	}
	check := func(i int, now time.Time) {
		if waited := now.Sub(last[i]); waited > writeWithin {
			g.t.Errorf("%s has waited %v for a write, want at most %v", zktest.Name(i), waited, writeWithin)
		}
		last[i] = now
	}
	sleep(g.ctx, length)
	g.grayRun.mu.Lock()
	defer g.grayRun.mu.Unlock()
	for _, w := range g.writes {
		if since, ok := last[w.member]; ok && w.ended.After(since) {
			check(w.member, w.ended)
		}
	}
	for _, i := range members {
		check(i, time.Now())
	}
}

func TestLeaderLeavesIfItReceivesSlowly(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{30_000, 70_000} {
		runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
			g.limitReceiving(g.leader, rate)
			g.stream(g.Member(g.follower), 100_000)
			g.wantQuick(25*time.Second, g.follower, g.other)
			g.wantLocks(g.follower, g.other)
		})
	}
}

func TestLeaderLeavesIfALargeValueArrivesSlowly(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for rate, size := range map[int]int{100_000: 1 << 20, 1 << 20: 12 << 20} {
		runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
			g.limitReceiving(g.leader, rate)
			go g.set(g.ctx, g.Member(g.follower), size)
			g.wantQuick(15*time.Second, g.follower, g.other)
		})
	}
}

func TestLowBandwidthLeaderLeavesBesideASecondDegradedVoter(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, far := range []bool{true, false} {
		runBottleneck(t, grayShape{voters: 5}, func(g *bottleneckRun) {
			g.limitSending(g.leader, 100_000)
			g.links(g.follower, func(a, b string) {
				if far {
					g.Network().Slow(a, b, 400*time.Millisecond)
				} else {
					g.Network().Narrow(a, b, 30_000)
				}
			})
			g.stream(g.Member(g.other), 100_000)
			g.wantQuick(25*time.Second, g.except(g.leader, g.follower)...)
		})
	}
}

func TestLeaderThatHardlySendsIsReplaced(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{2000, 10_000} {
		runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
			for _, i := range g.all() {
				g.stream(g.Member(i), rate/2)
			}
			g.limitSending(g.leader, rate)
			g.wantQuick(25*time.Second, g.follower, g.other)
		})
	}
}

func TestLeaderLeavesAgainIfItHasLowBandwidthAgain(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, lasts := range []time.Duration{10 * time.Second, 14 * time.Second} {
		runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
			first, heal := context.WithCancel(g.ctx)
			g.throttle(first, direction{zktest.Name(g.leader), false}, 50_000, g.buffer)
			g.throttle(first, direction{zktest.Name(g.leader), true}, 50_000, g.buffer)
			g.stream(g.Member(g.follower), 150_000)
			sleep(g.ctx, lasts)
			heal()
			sleep(g.ctx, 3*time.Second)
			g.must(g.Member(g.other).TransferLeadership(g.ctx, zktest.Name(g.leader)))
			sleep(g.ctx, time.Second)
			g.limitSending(g.leader, 50_000)
			g.wantQuick(20*time.Second, g.follower, g.other)
		})
	}
}

func TestLeadersThatHaveLowBandwidthInTurnAllLeave(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
		for _, i := range g.all() {
			g.stream(g.Member(i), 15_000)
		}
		for turn := range 5 {
			leader, term := g.leads(), g.terms(g.leads())
			fault, heal := context.WithTimeout(g.ctx, 15*time.Second)
			g.throttle(fault, direction{zktest.Name(leader), false}, 30_000, g.buffer)
			for fault.Err() == nil && g.terms((leader+1)%3) == term {
				sleep(fault, 100*time.Millisecond)
			}
			if fault.Err() != nil {
				g.t.Errorf("low-bandwidth leader %d has stayed for 15 s", turn)
			}
			heal()
			sleep(g.ctx, 3*time.Second)
		}
	})
}

func TestFormerLeadersLargeWriteMovesNoLeadership(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
		g.limitSending(g.leader, 500_000)
		go g.set(g.ctx, g.Member(g.leader), 16<<20)
		g.wantQuick(15*time.Second, g.follower, g.other)
		before := g.terms(g.other)
		sleep(g.ctx, 30*time.Second)
		if after := g.terms(g.other); before > 2 || after > before {
			g.t.Errorf("%d elections at first and %d in all, want only those of one handover", before, after)
		}
	})
}

func TestLargeWriteLeavesAMemberThatSendsSlowly(t *testing.T) {
	runBottleneck(t, grayShape{every: time.Hour}, func(g *bottleneckRun) {
		g.limitSending(g.follower, 50_000)
		ctx, cancel := context.WithTimeout(g.ctx, 45*time.Second) // the leader's probes take their share
		defer cancel()
		written := make(chan error, 1)
		go func() { written <- g.set(ctx, g.Member(g.follower), 1_000_000) }()
		sleep(g.ctx, 18*time.Second)
		g.wantNamed(g.other, g.follower, "link")
		if err := <-written; err != nil || g.terms(g.other) > 0 {
			g.t.Errorf("20 s of traffic: %v after %d elections, want success and none", err, g.terms(g.other))
		}
		g.wantLocks(g.all()...)
	})
}

func TestMemberWhoseWritesPileUpKeepsNoLockOrClient(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, rate := range []int{4000, 400_000} {
		runBottleneck(t, grayShape{}, func(g *bottleneckRun) {
			healthy := zktest.Name(g.other)
			g.ClientNetwork().Stall("client", healthy)
			client, err := g.Client(g.ctx, "client", g.follower, g.other)
			g.must(err)
			s, err := client.Session(g.ctx)
			g.must(err)
			g.ClientNetwork().Heal()
			g.limitSending(g.follower, rate)
			g.stream(g.Member(g.follower), 5*rate)
			sleep(g.ctx, 5*time.Second)
			go g.locks[g.follower].Release(g.ctx)
			if _, err := g.lockOn(g.other, fmt.Sprint("/lock", g.follower), 30*time.Second); err != nil {
				g.t.Errorf("the lock that the degraded member has released: %v", err)
			}
			sleep(g.ctx, 10*time.Second)
			if at := client.Status().Server; at != healthy || s.Err() != nil {
				g.t.Errorf("the client is at %s, want %s; its session: %v", at, healthy, s.Err())
			}
		})
	}
}
