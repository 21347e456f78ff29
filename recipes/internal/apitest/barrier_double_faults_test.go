// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A wake-up alone admits nobody: Size members must be present at one moment.
//
// Bug to avoid: a spurious wake-up lets a member enter (curator GH-1290).
func TestDoubleBarrierIgnoresSpuriousWakeup(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		u := watchOver(t, ctx, s, "/db", 3, false)
		a := entering(ctx, recipes.NewDoubleBarrier(source(ctx, c.Member(1)), "/db", 3))
		b := entering(ctx, recipes.NewDoubleBarrier(source(ctx, c.Member(2)), "/db", 3))
		still(t, "two of three", a)
		names, _, err := s.Children(ctx, "/db", zk.Linearizable)
		must(t, err)
		for _, name := range names { // their own znodes are what they watch
			_, err := s.Set(ctx, "/db/"+name, []byte("wake up"), zk.AnyVersion)
			must(t, err)
		}
		still(t, "two of three", a)
		for range 5 { // one comes for a larger round, and gives up
			some, cancel := context.WithCancel(ctx)
			ch := entering(some, recipes.NewDoubleBarrier(source(ctx, c.Member(0)), "/db", 4))
			cancel()
			wants(t, soon(t, "ended", ch).err, context.Canceled)
			still(t, "two of three", a)
		}
		still(t, "two of three", b)
		third := entering(ctx, recipes.NewDoubleBarrier(s, "/db", 3))
		u.close(ctx, s, admitted(t, a).Path(), admitted(t, b).Path(), admitted(t, third).Path())
	})
}

// A canceled Enter leaves no member, even if the reply to its create is lost
// and the same session enters again.
//
// Bug to avoid: a failed enter leaves a member behind (CURATOR-330,
// CURATOR-80).
func TestCanceledEnterLeavesNoMember(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := follower(t, ctx, c)
		s, other := session(t, ctx, c.Member(f)), session(t, ctx, c.Member((f+1)%3))
		b := recipes.NewDoubleBarrier(s, "/db", 2)
		for i := range 40 {
			some, cancel := context.WithTimeout(ctx, time.Duration(i*i)*10*time.Microsecond)
			if i%4 == 3 {
				isolateMember(c, f)
			} else {
				c.DropForwards(f, i%3)
			}
			_, err := b.Enter(some)
			cancel()
			wants(t, err, context.DeadlineExceeded)
			healCluster(c)
			_, err = s.Create(ctx, "/after", nil, zk.Sequential) // comes after whatever is still under way
			must(t, err)
			must(t, c.Quiesce(ctx)) // so that nobody looks before it was there
			eventually(t, "a member was left behind", func() bool {
				n, _ := inside(t, ctx, other, "/db")
				return n == 0
			})
		}
		mine, theirs := entering(ctx, b), entering(ctx, recipes.NewDoubleBarrier(other, "/db", 2))
		admitted(t, mine)
		admitted(t, theirs)
	})
}

// A member that gives up and returns counts once, even if its first znode is
// not deleted yet.
func TestDoubleBarrierCountsReturningMemberOnce(t *testing.T) {
	bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 1 << 12}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l, f := leader(t, ctx, c), follower(t, ctx, c)
		s, other := session(t, ctx, c.Member(f)), session(t, ctx, c.Member(l))
		b := recipes.NewDoubleBarrier(s, "/db", 2)
		u := watchOver(t, ctx, other, "/db", 2, false)
		for i := range testsize.Pick(6, 60) {
			some, cancel := context.WithCancel(ctx)
			again := make(chan enterResult, 1)
			go func() {
				if m, err := b.Enter(some); err == nil {
					again <- enterResult{m, nil}
				}
				m, err := b.Enter(ctx) // at once
				again <- enterResult{m, err}
			}()
			synctest.Wait()
			if i%2 == 0 { // the deletion takes a while
				holdClients(c)
				c.Network().Slow(zktest.Name(f), zktest.Name(l), 200*time.Millisecond)
			}
			cancel()
			still(t, "one alone", again)
			healCluster(c)
			still(t, "one alone", again) // DB-S1
			theirs := entering(ctx, recipes.NewDoubleBarrier(other, "/db", 2))
			x, y := admitted(t, again), admitted(t, theirs)
			done := leaving(ctx, x)
			must(t, y.Leave(ctx))
			all(t, "all have left", 1, done)
		}
		// While partitioned it enters many times, and none of that counts.
		isolateMember(c, f)
		synctest.Wait() // it has seen all go
		u.crowd()
		for range 300 {
			some, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			_, err := b.Enter(some)
			cancel()
			wants(t, err, context.DeadlineExceeded)
		}
		healCluster(c)
		again := entering(ctx, b)
		still(t, "one alone", again)
		if n := u.crowd(); n != 1 {
			t.Errorf("one alone was there as %d, want 1", n)
		}
		x, y := entering(ctx, recipes.NewDoubleBarrier(other, "/db", 2)), again
		p, q := admitted(t, x), admitted(t, y)
		u.close(ctx, other, p.Path(), q.Path())
	})
}

// With more members than Size, and while somebody stays inside, Leave keeps its
// deadline and looks only when woken.
//
// Bug to avoid: leave loops, or the stack overflows (CURATOR-536, CURATOR-233,
// etcd #14603).
func TestLeaveKeepsDeadlineWithoutSpinning(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		b := &recipes.DoubleBarrier{Session: s, Path: "/db", Size: 2, AllowLate: true}
		var m [5]*recipes.Membership
		first := entering(ctx, b)
		for i := 1; i < len(m); i++ {
			m[i] = admitted(t, entering(ctx, b))
		}
		m[0] = admitted(t, first)
		holdClients(c)
		before, began := c.Member(0).Stats().Reads, time.Now()
		some, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		done := started(3, func(i int) error { return m[i].Leave(some) })
		for range 3 {
			wants(t, soon(t, "ended", done), context.DeadlineExceeded)
		}
		if took := time.Since(began); took != time.Minute {
			t.Errorf("the deadline of a minute took %v, want exactly that", took)
		}
		if n := c.Member(0).Stats().Reads - before; n > 30 { // it does not spin
			t.Errorf("%d reads in a minute of waiting, want at most 30", n)
		}
		ended, cancel := context.WithCancel(ctx)
		cancel()
		wants(t, m[3].Leave(ended), context.Canceled)
		must(t, m[4].Leave(ctx))
		residue(t, ctx, c, "/db")
	})
}

// A leftover ready znode does not count as a member.
//
// Bug to avoid: the znode ready is counted as a member (Netflix/curator #99,
// kazoo).
func TestReadyZnodeIsNotAMember(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		// It is left from a round whose members all died before they cleaned
		// up.
		_, err := s.Create(ctx, "/db/ready", nil, zk.Parents)
		must(t, err)
		u := watchOver(t, ctx, s, "/db", 2, false)
		late := entering(ctx, recipes.NewDoubleBarrier(s, "/db", 2))
		still(t, "one and ready are not two", late) // DB-S2
		second := entering(ctx, recipes.NewDoubleBarrier(s, "/db", 2))
		a, b := admitted(t, late), admitted(t, second)
		third := entering(ctx, recipes.NewDoubleBarrier(s, "/db", 2))
		done := leaving(ctx, a)
		still(t, "one is inside, and one waits", done)
		must(t, b.Leave(ctx))
		all(t, "ready holds up nobody who leaves", 1, done) // DB-S2
		still(t, "one alone", third)                        // DB-S3
		u.close(ctx, s, a.Path(), b.Path())
	})
}

// A member that enters while others leave neither wakes nor delays them.
//
// Bug to avoid: Enter's watch wakes Leave (curator PR #416).
func TestEnterDoesNotDisturbLeave(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		two := func(i int) *recipes.DoubleBarrier {
			return recipes.NewDoubleBarrier(source(ctx, c.Member(i)), "/db", 2)
		}
		for _, inside := range []bool{true, false} {
			x, y := entering(ctx, two(0)), entering(ctx, two(0))
			a, b := admitted(t, x), admitted(t, y)
			if a.Path() < b.Path() != inside { // the one with the lowest name waits inside, the other outside
				a, b = b, a
			}
			done := leaving(ctx, a)
			before := c.Member(0).Stats().Reads
			for range 3 {
				some, cancel := context.WithCancel(ctx)
				waits := entering(some, two(1))
				still(t, "another is inside", done)
				cancel()
				wants(t, soon(t, "ended", waits).err, context.Canceled)
			}
			if n := c.Member(0).Stats().Reads - before; n > 0 {
				t.Errorf("%d reads while others came and went, want none", n)
			}
			some, cancel := context.WithCancel(ctx)
			waits := entering(some, two(1))
			must(t, b.Leave(ctx))
			all(t, "all have left", 1, done)
			cancel()
			wants(t, soon(t, "ended", waits).err, context.Canceled)
			eventually(t, "somebody is left", func() bool { return len(below(t, ctx, c.Member(0), "/db")) == 0 })
		}
	})
}

// A member whose session is suspended inside the barrier is out permanently.
// The others continue once its znode is gone: when its member returns, or its
// session expires.
func TestDoubleBarrierSuspendedInside(t *testing.T) {
	for _, returns := range []bool{true, false} {
		t.Run(fmt.Sprint("returns ", returns), func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				three := func(i int) *recipes.DoubleBarrier { return recipes.NewDoubleBarrier(sc.s[i], "/app/lock/db", 3) }
				var ch [3]<-chan enterResult
				for i := range ch {
					ch[i] = entering(ctx, three(i))
				}
				var m [3]*recipes.Membership
				for i := range ch {
					m[i] = admitted(t, ch[i])
				}
				sc.suspend(t, 0)
				isLost(t, m[0].Held, zk.ErrSuspended)
				for _, m := range m[1:] {
					isHeld(t, m.Held) // DB-L3: it is theirs no less
				}
				done := started(2, func(i int) error { return m[1+i].Leave(ctx) })
				select {
				case err := <-done:
					t.Fatalf("one has left while another is inside: %v", err)
				default:
				}
				if returns {
					healCluster(sc.c)
					sc.active(t, 0)
					isLost(t, m[0].Held, zk.ErrSuspended) // permanently
				}
				all(t, "the others have left", 2, done) // DB-L3
				healCluster(sc.c)
				wants(t, m[0].Leave(ctx), recipes.ErrLost, zk.ErrSuspended)
				eventually(t, "something is left", func() bool {
					n, ready := inside(t, ctx, sc.s[1], "/app/lock/db")
					return n == 0 && !ready
				})
				src := zk.SessionSource(sc.s[0])
				if !returns {
					soon(t, "its session is not over", sc.s[0].Done())
					wants(t, sc.s[0].Err(), zk.ErrSessionExpired)
					src = source(ctx, sc.c.Member(sc.at[0]))
				}
				again := entering(ctx, recipes.NewDoubleBarrier(src, "/app/lock/db", 3))
				still(t, "one alone", again)
				x, y := entering(ctx, three(1)), entering(ctx, three(2))
				for _, ch := range []<-chan enterResult{again, x, y} {
					must(t, admitted(t, ch).Release(ctx))
				}
				last := entering(ctx, recipes.NewDoubleBarrier(sc.s[1], "/app/lock/db", 1)) // clears up after them
				must(t, admitted(t, last).Leave(ctx))
			})
		})
	}
}

// Each call that gave up costs a later Enter a guard, and those must fit into a transaction.
func TestDoubleBarrierEntersAfterManyCanceledCalls(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxTxnOps: 16}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		b := recipes.NewDoubleBarrier(session(t, ctx, c.Member(0)), "/db", 1)
		c.StallDisk(0, time.Second)
		for range 20 {
			brief, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			_, err := b.Enter(brief)
			cancel()
			wants(t, err, context.DeadlineExceeded)
		}
		m, err := b.Enter(ctx)
		must(t, err)
		must(t, m.Leave(ctx))
	})
}
