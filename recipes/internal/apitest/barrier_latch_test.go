// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestLatchOpensAtItsCount(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const count, waiters = 30, 12
		done := started(waiters, func(i int) error { return recipes.NewLatch(source(ctx, c.Member(i%3)), "/latch", count).Wait(ctx) })
		var mu sync.Mutex
		left := map[int]bool{}
		var counting sync.WaitGroup
		countDown := func(i int) {
			n, err := recipes.NewLatch(source(ctx, c.Member(i%3)), "/latch", count).CountDown(ctx)
			mu.Lock()
			defer mu.Unlock()
			if left[n] || err != nil { // LATCH-S1
				t.Errorf("%d are left (seen before: %v), %v, want a new number and no error", n, left[n], err)
			}
			left[n] = true
		}
		for i := range count - 1 {
			counting.Go(func() { countDown(i) })
		}
		counting.Wait()
		still(t, "it is open with 1 left", done)
		countDown(0)
		for n := range count {
			if !left[n] {
				t.Errorf("no call returned %d", n)
			}
		}
		all(t, "it is open", waiters, done)
		l := recipes.NewLatch(source(ctx, c.Member(0)), "/latch", count)
		if n, err := l.CountDown(ctx); n != 0 || err != nil { // LATCH-S1
			t.Errorf("got %d, %v, want 0", n, err)
		}
		must(t, l.Wait(ctx))
		wants(t, recipes.NewLatch(source(ctx, c.Member(0)), "/latch", -1).Wait(ctx), zk.ErrBadArguments)
		wants(t, recipes.NewLatch(source(ctx, c.Member(0)), "latch", 1).Wait(ctx), zk.ErrBadArguments)
		wants(t, l.Wait(nil), zk.ErrBadArguments)
		must(t, recipes.NewLatch(source(ctx, c.Member(0)), "/zero", 0).Wait(ctx))
		if n, err := recipes.NewLatch(source(ctx, c.Member(0)), "/one", 2).CountDown(ctx); n != 1 || err != nil {
			t.Errorf("got %d, %v, want 1", n, err)
		}
	})
}

// Invalid stored data is reported, and left unchanged.
func TestLatchBadBytes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		l := recipes.NewLatch(s, "/latch", 3)
		waits := started(1, func(int) error { return l.Wait(ctx) })
		still(t, "nobody has counted", waits)
		for _, data := range []string{"", "x", "-1", "1.0", "99999999999999999999"} {
			st, err := s.Set(ctx, "/latch", []byte(data), zk.AnyVersion)
			must(t, err)
			_, err = l.CountDown(ctx)
			for _, err := range []error{err, l.Wait(ctx)} {
				if decode, ok := errors.AsType[*recipes.DecodeError](err); !ok || decode.Path != "/latch" || decode.Zxid != st.Mzxid {
					t.Errorf("%q: got %v, want a DecodeError of /latch at %v", data, err, st.Mzxid)
				}
			}
			if now, _, _ := s.GetString(ctx, "/latch"); now != data {
				t.Errorf("%q was replaced by %q, want it unchanged", data, now)
			}
		}
		if _, ok := errors.AsType[*recipes.DecodeError](soon(t, "it waits", waits)); !ok {
			t.Error("a waiter was not told")
		}
		_, err := s.Set(ctx, "/latch", []byte("4"), zk.AnyVersion)
		must(t, err)
		wants(t, l.Wait(ctx), recipes.ErrMismatch)
		_, err = l.CountDown(ctx)
		wants(t, err, recipes.ErrMismatch)
	})
}

// The rows of the table of reactions.
func TestLatchEvents(t *testing.T) {
	for name, row := range map[string]func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error){
		"the waiter's session expires": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			must(t, c.Expire(ctx, s))
			wants(t, soon(t, "it waits", done), zk.ErrSessionExpired)
			if n, err := recipes.NewLatch(source(ctx, c.Member(at)), "/latch", 3).CountDown(ctx); n != 1 || err != nil { // no znode goes with a session
				t.Errorf("got %d, %v, want 1", n, err)
			}
		},
		"the ensemble's leader changes": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			crashLeader(t, ctx, c)
			still(t, "two are left", done)
			for range 2 {
				_, err := recipes.NewLatch(s, "/latch", 3).CountDown(ctx)
				must(t, err)
			}
			must(t, soon(t, "it is open", done))
		},
		"an operator deletes the znode": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			must(t, s.Delete(ctx, "/latch", zk.AnyVersion))
			wants(t, soon(t, "it waits", done), recipes.ErrBroken)
		},
		"an operator replaces the znode": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			_, err := s.Txn(ctx, zk.OpDelete("/latch", zk.AnyVersion), zk.OpCreate("/latch", []byte("2"), zk.Persistent))
			must(t, err)
			wants(t, soon(t, "it waits", done), recipes.ErrBroken)
		},
		"a partition": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			isolateMember(c, at)
			other := recipes.NewLatch(source(ctx, c.Member((at+1)%3)), "/latch", 3)
			for range 2 {
				_, err := other.CountDown(ctx)
				must(t, err)
			}
			still(t, "it is open, but not here", done)
			healCluster(c)
			must(t, soon(t, "it is open", done))
		},
		"who counts dies": func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s *zk.Session, done <-chan error) {
			i := (at + 1) % 3
			_, err := recipes.NewLatch(source(ctx, c.Member(i)), "/latch", 3).CountDown(ctx)
			must(t, err)
			must(t, crashMember(c, i))
			time.Sleep(time.Minute)
			still(t, "one is left", done) // what was counted stays
			_, err = recipes.NewLatch(s, "/latch", 3).CountDown(ctx)
			must(t, err)
			must(t, soon(t, "it is open", done))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at := follower(t, ctx, c)
				s := session(t, ctx, c.Member(at))
				if n, err := recipes.NewLatch(s, "/latch", 3).CountDown(ctx); n != 2 || err != nil {
					t.Errorf("got %d, %v, want 2", n, err)
				}
				done := started(1, func(int) error { return recipes.NewLatch(s, "/latch", 3).Wait(ctx) })
				still(t, "two are left", done)
				row(t, ctx, c, at, s, done)
				healCluster(c)
			})
		})
	}
	t.Run("ctx is canceled", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			why := errors.New("why")
			some, cancel := context.WithCancelCause(ctx)
			done := started(10, func(int) error { return recipes.NewLatch(source(ctx, c.Member(0)), "/latch", 1).Wait(some) })
			still(t, "nobody has counted", done)
			began := time.Now()
			cancel(why)
			for range 10 {
				wants(t, soon(t, "it waits", done), context.Canceled, why)
			}
			synctest.Wait()
			if n := c.Member(0).Stats().Watches; n != 0 || time.Now() != began {
				t.Errorf("%d watches, %v later, want no watches and no delay", n, time.Since(began))
			}
		})
	})
	t.Run("a reply is lost", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			l := recipes.NewLatch(session(t, ctx, c.Member(at)), "/latch", 10)
			for i := range 10 {
				c.DropForwards(at, i%4)
				if n, err := l.CountDown(ctx); n != 9-i || err != nil { // LATCH-S1, P3
					t.Errorf("got %d, %v, want %d", n, err, 9-i)
				}
			}
		})
	})
}

func TestLatchCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		m := c.Member(at)
		l := recipes.NewLatch(session(t, ctx, m), "/latch", 3)
		z := m.Applied()
		for i := range 3 {
			_, err := l.CountDown(ctx)
			must(t, err)
			if n := int(m.Applied() - z); n != i+1 {
				t.Errorf("%d log entries for %d, want %d", n, i+1, i+1)
			}
		}
		before := m.Stats()
		must(t, l.Wait(ctx))
		if m.Applied()-z != 3 || m.Stats().LinearReads-before.LinearReads != 1 {
			t.Errorf("waiting took %d entries and %d rounds, want 0 and 1", m.Applied()-z-3, m.Stats().LinearReads-before.LinearReads)
		}
	})
}

// A latch keeps its progress when a new release changes its count. Older
// releases keep counting their way.
func TestLatchCountChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		down := func(count, want int) {
			t.Helper()
			if n, err := recipes.NewLatch(s, "/latch", count).CountDown(ctx); n != want || err != nil {
				t.Errorf("%d, %v, want %d", n, err, want)
			}
		}
		down(3, 2)
		down(5, 3)
		down(3, 0)
		must(t, recipes.NewLatch(s, "/latch", 3).Wait(ctx))
		down(5, 1)
		down(2, 0)
		must(t, recipes.NewLatch(s, "/latch", 2).Wait(ctx))
		_, err := s.Set(ctx, "/latch", []byte("2"), zk.AnyVersion)
		must(t, err)
		down(3, 1)
		down(3, 0)
	})
}

// Waiting and counting resume after a suspension, and each count takes effect
// once.
func TestLatchSuspended(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		s := session(t, ctx, c.Member(at))
		far, err := newSession(ctx, c.Member((at+1)%3), zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		here, there := recipes.NewLatch(s, "/l", 4), recipes.NewLatch(far, "/l", 4)
		done := started(3, func(int) error { return here.Wait(ctx) })
		must(t, c.Quiesce(ctx))
		for left := 3; left > 0; left-- {
			isolateMember(c, at)
			eventually(t, "not suspended", func() bool { return s.State() == zk.StateSuspended })
			var counts <-chan error
			if left == 2 { // the partitioned member is the one that counts
				counts = started(1, func(int) error { _, err := here.CountDown(ctx); return err })
			} else if n, err := there.CountDown(ctx); n != left || err != nil {
				t.Fatalf("got %d, %v, want %d", n, err, left)
			}
			select {
			case err := <-done:
				t.Fatalf("the wait ended with %v while %d are left, want it to go on", err, left)
			default:
			}
			healCluster(c)
			if counts != nil {
				all(t, "not counted", 1, counts)
			}
			eventually(t, "not active", func() bool { return s.State() == zk.StateActive })
			still(t, "some are left", done)
			if data := dataOf(t, ctx, c.Member(at), "/l").Data; data != fmt.Sprint("+", left) { // LATCH-S1
				t.Fatalf("%s are left, want %d", data, left)
			}
		}
		isolateMember(c, at)
		eventually(t, "not suspended", func() bool { return s.State() == zk.StateSuspended })
		if n, err := there.CountDown(ctx); n != 0 || err != nil {
			t.Fatalf("got %d, %v, want 0", n, err)
		}
		healCluster(c)
		all(t, "it is open", 3, done)
		must(t, s.Err())
	})
}
