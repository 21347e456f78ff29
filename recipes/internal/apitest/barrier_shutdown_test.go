// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// lastSteps has what process i of three does before it exits. Process 0 opens the barrier,
// unless the name says otherwise.
var lastSteps = map[string]func(ctx context.Context, src zk.SessionSource, i int) error{
	"DoubleBarrier": func(ctx context.Context, src zk.SessionSource, i int) error {
		return recipes.NewDoubleBarrier(src, "/b", 3).Do(ctx, func(context.Context) error {
			time.Sleep(time.Duration(3-i) * 2 * time.Second)
			return nil
		})
	},
	"Enter": func(ctx context.Context, src zk.SessionSource, i int) error {
		time.Sleep(time.Duration(3-i) * 2 * time.Second)
		_, err := recipes.NewDoubleBarrier(src, "/b", 3).Enter(ctx)
		return err
	},
	"Latch": func(ctx context.Context, src zk.SessionSource, i int) error {
		return countAndWait(ctx, src, time.Duration(3-i)*2*time.Second, 0)
	},
	"Latch, opened by another": func(ctx context.Context, src zk.SessionSource, i int) error {
		return countAndWait(ctx, src, time.Duration(i)*2*time.Second, 0)
	},
	"Latch, opened between CountDown and Wait": func(ctx context.Context, src zk.SessionSource, i int) error {
		return countAndWait(ctx, src, []time.Duration{2 * time.Second, 0, 2100 * time.Millisecond}[i], 200*time.Millisecond)
	},
	"Barrier.Do": func(ctx context.Context, src zk.SessionSource, i int) error {
		return passGate(ctx, src, i == 0, func(b *recipes.Barrier) error {
			return b.Do(ctx, func(context.Context) error { time.Sleep(4 * time.Second); return nil })
		})
	},
	"Barrier.Lift": func(ctx context.Context, src zk.SessionSource, i int) error {
		return passGate(ctx, src, i == 0, func(b *recipes.Barrier) error { return setAndLift(ctx, b) })
	},
	"Barrier, lifted by another": func(ctx context.Context, src zk.SessionSource, i int) error {
		return passGate(ctx, src, i == 1, func(b *recipes.Barrier) error { return setAndLift(ctx, b) })
	},
}

func countAndWait(ctx context.Context, src zk.SessionSource, before, between time.Duration) error {
	l := recipes.NewLatch(src, "/b", 3)
	time.Sleep(before)
	_, err := l.CountDown(ctx)
	time.Sleep(between)
	return errors.Join(err, l.Wait(ctx))
}

func passGate(ctx context.Context, src zk.SessionSource, keeper bool, keep func(*recipes.Barrier) error) error {
	b := recipes.NewBarrier(src, "/b")
	if keeper {
		return keep(b)
	}
	time.Sleep(2 * time.Second)
	return b.Wait(ctx)
}

func setAndLift(ctx context.Context, b *recipes.Barrier) error {
	err := b.Set(ctx)
	time.Sleep(4 * time.Second)
	return errors.Join(err, b.Lift(ctx))
}

// timeShutdown returns how long it takes to shut down members, one after the other.
func timeShutdown(t *testing.T, ctx context.Context, members ...*zk.Member) time.Duration {
	t.Helper()
	began := time.Now()
	for _, m := range members {
		if err := m.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	}
	return time.Since(began)
}

// BAR-L3
func TestClientsPassBeforeTheirMemberStops(t *testing.T) {
	for name, step := range lastSteps {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.ClientNetwork().Latency(10*time.Millisecond, 10*time.Millisecond)
				passed := started(2, func(i int) error {
					client, err := c.Client(ctx, fmt.Sprint("client", i))
					if err != nil {
						return err
					}
					return errors.Join(step(ctx, client, i+1), client.Close())
				})
				must(t, step(ctx, c.Member(0), 0))
				if took := timeShutdown(t, ctx, c.Member(0)); took > 500*time.Millisecond {
					t.Errorf("Shutdown took %v, want an end soon after the clients have hung up", took)
				}
				all(t, "the clients pass", 2, passed)
			})
		})
	}
}

// The third member hears of everything late, and the others could stop without it (BAR-L3).
func TestMembersPassBeforeTheQuorumEnds(t *testing.T) {
	for name, step := range lastSteps {
		for _, voters := range []int{0, 3} {
			t.Run(fmt.Sprint(name, "/Voters ", voters), func(t *testing.T) {
				testsize.LongUnless(t, voters == 0)
				cfg := zktest.Config{Base: zk.Config{Voters: voters}}
				rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					leader := rig.Leader(t, ctx, c)
					c.Network().Latency(time.Millisecond, time.Millisecond)
					for i := range 2 {
						c.Network().Slow(zktest.Name((leader+i)%3), zktest.Name((leader+2)%3), 10*time.Millisecond)
					}
					c.SlowDisk((leader+2)%3, 40*time.Millisecond)
					all(t, "the members pass", 3, started(3, func(i int) error {
						m := c.Member((leader + i) % 3)
						return errors.Join(step(ctx, m, i), m.Shutdown(ctx))
					}))
				})
			})
		}
	}
}

// One instance runs on, with an idle client of the other, which shuts down. Each would need the
// other for a quorum (BAR-L3).
func TestShutdownStaysOnlyAfterAnOpening(t *testing.T) {
	const second = time.Second
	lift := func(ctx context.Context, m *zk.Member) error { return setAndLift(ctx, recipes.NewBarrier(m, "/b")) }
	for name, tc := range map[string]struct {
		before           func(context.Context, *zk.Member) error
		pause, ctx, stay time.Duration
	}{
		"at once":       {before: lift, stay: second},
		"a little late": {before: lift, pause: second * 3 / 4, stay: second / 4},
		"too late":      {before: lift, pause: second},
		"short context": {before: lift, ctx: second / 2, stay: second / 4},
		"gate was down": {before: func(ctx context.Context, m *zk.Member) error {
			b := recipes.NewBarrier(m, "/b")
			return errors.Join(b.Lift(ctx), b.Wait(ctx))
		}},
		"latch was open": {before: func(ctx context.Context, m *zk.Member) error {
			_, err := recipes.NewLatch(m, "/b", 3).CountDown(ctx)
			time.Sleep(second)
			l := recipes.NewLatch(m, "/b", 1)
			_, again := l.CountDown(ctx)
			return errors.Join(err, again, l.Wait(ctx))
		}},
		"wait has timed out": {before: func(ctx context.Context, m *zk.Member) error {
			ctx, cancel := context.WithTimeout(ctx, second)
			defer cancel()
			if err := recipes.NewLatch(m, "/b", 1).Wait(ctx); !recipes.Ended(ctx, err) {
				return fmt.Errorf("got %v, want a timeout", err)
			}
			return nil
		}},
	} {
		for _, stayFor := range []string{"client", "member"} {
			t.Run(name+"/"+stayFor, func(t *testing.T) {
				rig.Bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					at := 1 - rig.Leader(t, ctx, c)
					if stayFor == "client" {
						rig.RemoteSession(t, ctx, c, "client", at)
					}
					must(t, tc.before(ctx, c.Member(at)))
					time.Sleep(tc.pause)
					if tc.ctx != 0 {
						var cancel context.CancelFunc
						ctx, cancel = context.WithTimeout(ctx, tc.ctx)
						defer cancel()
					}
					if took := timeShutdown(t, ctx, c.Member(at)); took < tc.stay || took > tc.stay+50*time.Millisecond {
						t.Errorf("Shutdown took %v, want %v", took, tc.stay)
					}
				})
			})
		}
	}
}

// A barrier has just opened, and nobody needs the member.
func TestShutdownStaysOnlyForOthers(t *testing.T) {
	for name, tc := range map[string]struct{ members, stop int }{
		"alone": {1, 1}, "quorum remains": {3, 1}, "all stop": {3, 3},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, tc.members, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(time.Millisecond, time.Millisecond)
				all(t, "the members stop", tc.stop, started(tc.stop, func(i int) error {
					_, err := recipes.NewDoubleBarrier(c.Member(i), "/b", tc.stop).Enter(ctx)
					if took := timeShutdown(t, ctx, c.Member(i)); took > 300*time.Millisecond {
						t.Errorf("Shutdown took %v, want at most 300ms", took)
					}
					return err
				}))
			})
		})
	}
}

func TestLockIsPassedOnWhileTheQuorumIsKept(t *testing.T) {
	rig.Bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		acquire(t, ctx, recipes.NewLock(c.Member(0), "/lock"))
		next := start(ctx, recipes.NewLock(c.Member(1), "/lock").Acquire)
		must(t, setAndLift(ctx, recipes.NewBarrier(c.Member(0), "/b")))
		began := time.Now()
		stopped := started(1, func(int) error { return c.Member(0).Shutdown(ctx) })
		granted(t, next)
		if took := time.Since(began); took > 50*time.Millisecond {
			t.Errorf("the lock was passed on after %v, want at once", took)
		}
		all(t, "the member stops", 1, stopped)
	})
}

func TestShutdownDoesNotStayForThoseWhoGoOnWaiting(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		waiter := c.Member(2)
		must(t, recipes.NewBarrier(c.Member(0), "/gate").Set(ctx))
		go recipes.NewBarrier(waiter, "/gate").Wait(ctx)
		go recipes.NewLatch(waiter, "/latch", 1).Wait(ctx)
		go recipes.NewDoubleBarrier(waiter, "/round", 2).Enter(ctx)
		rig.Quiesce(t, ctx, c)
		if took := timeShutdown(t, ctx, c.Member(0), c.Member(1)); took > 300*time.Millisecond {
			t.Errorf("Shutdown took %v, want at most 300ms", took)
		}
	})
}

func TestCloseIsImmediateAfterAnOpening(t *testing.T) {
	rig.Bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.RemoteSession(t, ctx, c, "client", 0)
		must(t, setAndLift(ctx, recipes.NewBarrier(c.Member(0), "/b")))
		began := time.Now()
		must(t, c.Member(0).Close())
		if took := time.Since(began); took > 50*time.Millisecond {
			t.Errorf("Close took %v, want no time", took)
		}
	})
}

// ErrReleased would say that all have left, and the session's error alone would not end a
// loop that repeats Leave.
func TestLeaveAfterAnExpiryIsLost(t *testing.T) {
	for _, lowest := range []bool{false, true} { // that one leaves last
		for _, patience := range []time.Duration{time.Second, time.Hour} {
			t.Run(fmt.Sprintf("lowest %t, first waits %v", lowest, patience), func(t *testing.T) {
				onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ int, s [3]*zk.Session) {
					var m [2]*recipes.Membership
					all(t, "both enter", 2, started(2, func(i int) (err error) {
						m[i], err = recipes.NewDoubleBarrier(s[i], "/b", 2).Enter(ctx)
						return err
					}))
					quick := m[0]
					if m[1].Path() < m[0].Path() == lowest {
						quick = m[1]
					}
					waiting, cancel := context.WithTimeout(ctx, patience)
					defer cancel()
					first := started(1, func(int) error { return quick.Leave(waiting) })
					time.Sleep(2 * time.Second)
					must(t, c.Expire(ctx, quick.Session()))
					if err := soon(t, "the first Leave ends", first); err == nil {
						t.Fatal("Leave returns nil, while the other is still in the round")
					}
					for range 2 {
						err := quick.Leave(ctx)
						if !errors.Is(err, recipes.ErrLost) || !errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, recipes.ErrReleased) {
							t.Errorf("got %v, want ErrLost and ErrSessionExpired", err)
						}
					}
				})
			})
		}
	}
}
