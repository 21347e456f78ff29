// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestBarrierBlocksUntilLifted(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		here := recipes.NewBarrier(session(t, ctx, c.Member(0)), "/gates/one")
		must(t, here.Wait(ctx)) // nobody has set it
		must(t, here.Lift(ctx))
		must(t, here.Set(ctx))
		must(t, here.Set(ctx))
		done := started(3, func(i int) error { return recipes.NewBarrier(source(ctx, c.Member(i)), "/gates/one").Wait(ctx) })
		still(t, "it is set", done) // BAR-S1
		must(t, here.Lift(ctx))
		must(t, here.Lift(ctx))
		all(t, "it is lifted", 3, done)
		must(t, here.Wait(ctx))
		wants(t, recipes.NewBarrier(source(ctx, c.Member(0)), "gates").Wait(ctx), zk.ErrBadArguments)
		wants(t, recipes.NewBarrier(nil, "/gates").Set(ctx), zk.ErrBadArguments)
		wants(t, here.Wait(nil), zk.ErrBadArguments)
		residue(t, ctx, c, "/gates")
	})
}

// A member that lags behind the set does not let anybody through.
func TestBarrierOnMemberThatLags(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l, f := leader(t, ctx, c), follower(t, ctx, c)
		setter, s := recipes.NewBarrier(session(t, ctx, c.Member(l)), "/b"), session(t, ctx, c.Member(f))
		isolateMember(c, f)
		must(t, setter.Set(ctx))
		done := started(5, func(int) error { return recipes.NewBarrier(s, "/b").Wait(ctx) })
		still(t, "it was set before the call", done) // BAR-S1
		healCluster(c)
		still(t, "it is still set", done) // BAR-S1
		must(t, setter.Lift(ctx))
		all(t, "it is lifted", 5, done)
	})
}

// A lift releases the waiters, even if the barrier is set again before they
// look.
func TestBarrierLiftIsSeenAfterSetAgain(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		b := recipes.NewBarrier(s, "/b")
		must(t, b.Set(ctx))
		for range 5 {
			done := started(30, func(i int) error { return recipes.NewBarrier(source(ctx, c.Member(i%3)), "/b").Wait(ctx) })
			_, err := s.Txn(ctx, zk.OpDelete("/b", zk.AnyVersion), zk.OpCreate("/b", nil, zk.Persistent))
			must(t, err)
			all(t, "lifted and set in one transaction", 30, done) // BAR-S2
		}
		// The same holds if the member learns of both from a snapshot.
		l, f := leader(t, ctx, c), follower(t, ctx, c)
		s, far := session(t, ctx, c.Member(l)), session(t, ctx, c.Member(f))
		done := started(5, func(int) error { return recipes.NewBarrier(far, "/b").Wait(ctx) })
		leaveBehind(t, ctx, c, f, s, func() {
			must(t, recipes.NewBarrier(s, "/b").Lift(ctx))
			must(t, recipes.NewBarrier(s, "/b").Set(ctx))
		})
		healCluster(c)
		all(t, "lifted and set while the member was away", 5, done) // BAR-S2
	})
}

// Waiters return as soon as their member applies the lift, without another
// read, whatever else is written.
func TestBarrierReleasesAll(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const each = 300
		s := session(t, ctx, c.Member(0))
		b := recipes.NewBarrier(s, "/b")
		must(t, b.Set(ctx))
		var lots [3]<-chan error
		before := c.Member(0).Stats().Reads
		for i := range lots {
			lots[i] = started(each, func(int) error { return recipes.NewBarrier(source(ctx, c.Member(i)), "/b").Wait(ctx) })
		}
		for len(lots[0]) == 0 && c.Member(0).Stats().Watches < each {
			time.Sleep(time.Millisecond)
		}
		for i := range 20 {
			_, err := s.Create(ctx, fmt.Sprint("/b/unrelated", i), nil, zk.Persistent)
			must(t, err)
			must(t, s.Delete(ctx, fmt.Sprint("/b/unrelated", i), zk.AnyVersion))
		}
		began := time.Now()
		must(t, b.Lift(ctx))
		lifted := time.Now()
		synctest.Wait()
		if n := len(lots[0]); n != each || time.Now() != lifted { // BAR-L1
			t.Errorf("%d of %d have returned, want all at once", n, each)
		}
		for i := range lots {
			all(t, "it is lifted", each, lots[i])
		}
		if took := time.Since(began); took > 200*time.Millisecond { // BAR-L1
			t.Errorf("the last one returned after %v, want at most 200ms", took)
		}
		if n := c.Member(0).Stats().Reads - before; n > 2*each+5 && !movesClients(t) {
			t.Errorf("%d reads for %d waiters, want at most %d", n, each, 2*each+5)
		}
	})
}

func TestBarrierEvents(t *testing.T) {
	type scene struct {
		*testing.T
		ctx    context.Context
		c      *zktest.Cluster
		l, f   int // the leader, and the follower where the waiters are
		setter *zk.Session
		b      *recipes.Barrier
		s      *zk.Session
	}
	for name, cell := range map[string]struct {
		ephemeral bool
		run       func(t scene, done <-chan error)
	}{
		"session of a waiter expires": {false, func(t scene, done <-chan error) {
			must(t.T, t.c.Expire(t.ctx, t.s))
			for range 3 {
				wants(t.T, soon(t.T, "expired", done), zk.ErrSessionExpired)
			}
			if _, ok, err := t.setter.Exists(t.ctx, "/b"); !ok || err != nil {
				t.Errorf("a persistent barrier has gone: %v", err)
			}
		}},
		"session of the setter expires": {true, func(t scene, done <-chan error) {
			must(t.T, t.c.Expire(t.ctx, t.setter))
			all(t.T, "an ephemeral barrier goes with its session", 3, done)
		}},
		"leader changes": {false, func(t scene, done <-chan error) {
			b := recipes.NewBarrier(t.s, "/b")
			crashLeader(t.T, t.ctx, t.c)
			still(t.T, "nothing was lifted", done)
			must(t.T, b.Lift(t.ctx))
			all(t.T, "it is lifted", 3, done)
		}},
		"setter's process dies": {false, func(t scene, done <-chan error) {
			must(t.T, crashMember(t.c, t.l))
			time.Sleep(time.Minute)
			still(t.T, "a persistent barrier stays", done)
		}},
		"setter's process dies, ephemeral": {true, func(t scene, done <-chan error) {
			must(t.T, crashMember(t.c, t.l))
			all(t.T, "an ephemeral barrier goes with its session", 3, done)
		}},
		"waiter's process dies": {false, func(t scene, done <-chan error) {
			must(t.T, crashMember(t.c, t.f))
			for range 3 {
				if err := soon(t.T, "closed", done); err == nil {
					t.Error("the call succeeded although the barrier was not lifted, want an error") // BAR-S1
				}
			}
		}},
		"operator deletes it": {false, func(t scene, done <-chan error) {
			must(t.T, session(t.T, t.ctx, t.c.Member((t.f+1)%3)).Delete(t.ctx, "/b", zk.AnyVersion))
			all(t.T, "it is gone", 3, done)
		}},
		"waiter is suspended": {false, func(t scene, done <-chan error) {
			isolateMember(t.c, t.f)
			time.Sleep(t.s.Timeout() * 95 / 100)
			healCluster(t.c)
			still(t.T, "nothing was lifted", done)
			must(t.T, t.b.Lift(t.ctx))
			all(t.T, "it is lifted", 3, done)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l, f := leader(t, ctx, c), follower(t, ctx, c)
				setter, s := session(t, ctx, c.Member(l)), session(t, ctx, c.Member(f))
				b := &recipes.Barrier{Session: setter, Path: "/b", Ephemeral: cell.ephemeral}
				must(t, b.Set(ctx))
				done := started(3, func(int) error { return recipes.NewBarrier(s, "/b").Wait(ctx) })
				still(t, "it is set", done)
				cell.run(scene{t, ctx, c, l, f, setter, b, s}, done)
			})
		})
	}
	t.Run("ctx is canceled", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			must(t, recipes.NewBarrier(s, "/b").Set(ctx))
			why := errors.New("why")
			some, cancel := context.WithCancelCause(ctx)
			done := started(20, func(int) error { return recipes.NewBarrier(s, "/b").Wait(some) })
			began := time.Now()
			cancel(why)
			for range 20 {
				wants(t, soon(t, "ended", done), context.Canceled, why)
			}
			wants(t, recipes.NewBarrier(s, "/b").Wait(some), context.Canceled)
			synctest.Wait() // a client does not wait until its member has removed a watch
			if n := c.Member(0).Stats().Watches; n != 0 || time.Now() != began {
				t.Errorf("%v later, %d watches, want no watches and no delay", time.Since(began), n)
			}
		})
	})
}

// Programs of earlier releases rely on this.
func TestBarrierDoOutlastsALift(t *testing.T) {
	for _, ephemeral := range []bool{false, true} {
		t.Run(fmt.Sprint("ephemeral=", ephemeral), func(t *testing.T) {
			log := &logged{}
			bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				gate := &recipes.Barrier{Session: source(ctx, c.Member(0)), Path: "/b", Ephemeral: ephemeral}
				other := recipes.NewBarrier(session(t, ctx, c.Member(0)), "/b")
				for i, lift := range []task{gate.Lift, other.Lift} {
					must(t, gate.Do(ctx, func(under context.Context) error {
						must(t, lift(under))
						still(t, "a lift is no loss", under.Done())
						return other.Set(under)
					}))
					all(t, "it is lifted", 1, started(1, func(int) error { return other.Wait(ctx) }))
					if got := log.Has("a barrier was lifted"); got != (i > 0) {
						t.Errorf("lift %d is in the log: %v, want only those of others", i, got)
					}
				}
			})
		})
	}
}

func TestBarrierDoTellsALossFromAnOutage(t *testing.T) {
	bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		gate, other := recipes.NewBarrier(source(ctx, c.Member(0)), "/b"), recipes.NewBarrier(session(t, ctx, c.Member(0)), "/b")
		must(t, gate.Do(ctx, func(under context.Context) error {
			expire(t, ctx, c, 0)
			still(t, "a persistent barrier outlasts its session", under.Done())
			return nil
		}))
		owner := session(t, ctx, c.Member(0))
		must(t, (&recipes.Barrier{Session: owner, Path: "/b", Ephemeral: true}).Set(ctx))
		wants(t, gate.Do(ctx, func(under context.Context) error {
			must(t, owner.Close())
			soon(t, "the function is not canceled", under.Done())
			return other.Set(ctx)
		}), recipes.ErrLost)
		still(t, "the later barrier is not its to lift", started(1, func(int) error { return other.Wait(ctx) }))
	})
}

// The holder of a lock is cut off, and its successor finds the barrier up.
func TestLateLiftLeavesTheSuccessorsBarrier(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	do := func(ctx context.Context, b *recipes.Barrier, fn task) error { return b.Do(ctx, fn) }
	setAndLift := func(ctx context.Context, b *recipes.Barrier, fn task) error {
		return errors.Join(b.Set(ctx), fn(ctx), b.Lift(ctx))
	}
	for name, row := range map[string]struct {
		first, second func(context.Context, *recipes.Barrier, task) error
		outage        time.Duration // after the successor has begun
		slow          bool          // the first function returns only after the outage
	}{
		"in the background": {do, do, time.Minute, false},
		"while Do waits":    {do, do, 0, false},
		"after the outage":  {do, do, time.Minute, true},
		"second calls Set":  {do, setAndLift, time.Minute, false},
		"both call Set":     {setAndLift, setAndLift, time.Minute, false},
		"first calls Set":   {setAndLift, do, time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l, f := leader(t, ctx, c), follower(t, ctx, c)
				running, healed, finish := make(chan struct{}), make(chan struct{}), make(chan struct{})
				locked := func(at int, under func(context.Context, *recipes.Barrier, task) error, fn task) <-chan error {
					return started(1, func(int) error {
						return recipes.NewLock(c.Member(at), "/lock").Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
							return under(ctx, recipes.NewBarrier(c.Member(at), "/b"), fn)
						})
					})
				}
				first := locked(f, row.first, func(ctx context.Context) error {
					running <- struct{}{}
					<-ctx.Done()
					if row.slow {
						<-healed
					}
					return nil
				})
				<-running
				second := locked(l, row.second, func(context.Context) error {
					running <- struct{}{}
					<-finish
					return nil
				})
				c.Isolate(f)
				<-running
				passed := started(1, func(int) error { return recipes.NewBarrier(c.Member(l), "/b").Wait(ctx) })
				time.Sleep(row.outage)
				c.Heal()
				close(healed)
				wants(t, <-first, recipes.ErrLost)
				time.Sleep(time.Minute)
				if len(passed) > 0 {
					t.Error("a waiter has passed while the successor runs, want it to wait")
				}
				close(finish)
				must(t, <-second)
				must(t, <-passed)
			})
		})
	}
}

// BAR-L2. While Do is registered, only another Do takes its barrier over.
func TestLateLiftDisregardsOtherChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		allow := func(perm zk.Perm) zk.Op {
			return zk.OpSetACL("/b", []zk.ACL{{Perm: perm, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		}
		for name, change := range map[string]zk.Op{
			"data":            zk.OpSet("/b", []byte("back at noon"), zk.AnyVersion),
			"ACL":             allow(zk.PermRead | zk.PermAdmin),
			"a forbidden ACL": allow(zk.PermWrite),
		} {
			stopping, stop := context.WithCancel(ctx)
			must(t, recipes.NewBarrier(s, "/b").Do(stopping, func(context.Context) error {
				defer stop()
				must(t, recipes.NewBarrier(s, "/b").Set(ctx))
				_, err := s.Txn(ctx, change)
				return err
			}))
			if err := s.Delete(ctx, "/b", zk.AnyVersion); !errors.Is(err, zk.ErrNoNode) {
				t.Errorf("%s: deleting the barrier gives %v, want it gone already", name, err)
			}
		}
	})
}

// A waiter in kazoo sets one watch, and waits for ever unless its event is the deletion.
func TestDoChangesNothingInBarrierThatItFindsUp(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, perms := range []zk.Perm{zk.PermAll, zk.PermRead} {
			s, acl := session(t, ctx, c.Member(0)), zk.OpenACL()
			acl[0].Perm = perms
			_, err := s.Txn(ctx, zk.OpCreate("/b", nil, zk.Persistent).WithACL(acl...))
			must(t, err)
			_, _, events, err := s.ExistsW(ctx, "/b")
			must(t, err)
			must(t, recipes.NewBarrier(s, "/b").Do(ctx, func(ctx context.Context) error {
				got, _, err := s.GetACL(ctx, "/b")
				if len(got) != 1 || got[0] != acl[0] {
					t.Errorf("the ACL is %v, want %v", got, acl)
				}
				return err
			}))
			if ev := <-events; ev.Type != zk.EventDeleted {
				t.Errorf("the watch got %v, want the deletion", ev)
			}
		}
	})
}

func TestBarrierDoSaysWhyItCannotLift(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		err := recipes.NewBarrier(c.Member(at), "/b").Do(ctx, func(context.Context) error {
			c.Isolate(at)
			time.Sleep(5 * time.Second)
			return nil
		})
		if !zk.MaybeApplied(err) || !strings.Contains(err.Error(), "no leader is known") {
			t.Errorf("got %v, want an unknown outcome with its cause", err)
		}
		c.Heal()
		must(t, recipes.NewBarrier(c.Member(at), "/b").Wait(ctx))
	})
}

// BAR-L2. The client never learns whether it has set the barrier.
func TestBarrierDoCleansUpAfterAnUnknownOutcome(t *testing.T) {
	bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		r, near := client(t, ctx, c), recipes.NewTree(c.Member(0), "/")
		for _, others := range []bool{false, true} {
			if others {
				must(t, recipes.NewBarrier(near, "/b").Set(ctx))
			}
			sessionOf(t, r)
			c.ClientNetwork().Latency(10*time.Millisecond, 0)
			done := started(1, func(int) error {
				some, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				return recipes.NewBarrier(r, "/b").Do(some, context.Context.Err)
			})
			time.Sleep(15 * time.Millisecond)
			c.ClientNetwork().Isolate("client")
			err := soon(t, "Do does not return", done)
			if _, up, _ := near.Exists(ctx, "/b"); !up || !zk.MaybeApplied(err) {
				t.Fatalf("got %v, and the barrier is up: %v, want an unknown outcome and true", err, up)
			}
			c.Heal()
			time.Sleep(20 * time.Second)
			if _, up, err := near.Exists(ctx, "/b"); up != others || err != nil {
				t.Errorf("the barrier is up: %v, %v, want %v", up, err, others)
			}
		}
	})
}

// ALL-4. A timeout still matches ErrTimeout, and an outage still says so.
func TestBarrierWaitSaysWhyItTimedOut(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		gate := recipes.NewBarrier(sc.s[0], "/b")
		must(t, gate.Set(ctx))
		for _, outage := range []bool{false, true} {
			some, cancel := context.WithTimeout(ctx, 10*time.Second)
			done := started(1, func(int) error { return gate.Wait(some) })
			if outage {
				isolateMember(sc.c, sc.at[0])
			}
			err := soon(t, "it does not time out", done)
			if errors.Is(err, zk.ErrUnavailable) != outage || !errors.Is(err, zk.ErrTimeout) || !recipes.Ended(some, err) {
				t.Errorf("got %v (%v), want a timeout that matches ErrUnavailable: %v", err, zk.CodeOf(err), outage)
			}
			cancel()
		}
	})
}

// Unrelated writes between Set and Wait do not affect the wait.
//
// Bug to avoid: a barrier never releases (etcd PR #16223).
func TestBarrierIgnoresUnrelatedWrites(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		b := recipes.NewBarrier(s, "/b")
		must(t, b.Set(ctx))
		churn := func() {
			for i := range 10 {
				_, err := s.Create(ctx, fmt.Sprint("/x/y", i), nil, zk.Parents)
				must(t, err)
			}
			must(t, s.DeleteTree(ctx, "/x"))
		}
		churn()
		done := started(9, func(i int) error { return recipes.NewBarrier(source(ctx, c.Member(i%3)), "/b").Wait(ctx) })
		churn()
		_, err := s.Set(ctx, "/b", []byte("touched"), zk.AnyVersion)
		must(t, err)
		still(t, "it is set", done)
		must(t, b.Lift(ctx))
		churn()
		all(t, "it is lifted", 9, done)
	})
}

// Waiters outlast a loss of quorum that is longer than their lease, and a later
// lift releases them.
func TestBarrierWithoutQuorum(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var s [3]*zk.Session
		for i := range s {
			s[i] = session(t, ctx, c.Member(i))
		}
		must(t, recipes.NewBarrier(s[0], "/b").Set(ctx))
		done := started(6, func(i int) error { return recipes.NewBarrier(s[i%3], "/b").Wait(ctx) })
		still(t, "it is up", done)
		for range 3 {
			partitionMembers(c, []int{0}, []int{1}, []int{2})
			time.Sleep(30 * time.Second)
			for i := range s {
				if s[i].State() != zk.StateSuspended {
					t.Fatalf("got %v, want a suspended session", s[i].State())
				}
			}
			still(t, "it is up", done) // BAR-S1
			healCluster(c)
			eventually(t, "not active", func() bool {
				return !slices.ContainsFunc(s[:], func(s *zk.Session) bool { return s.State() != zk.StateActive })
			})
			still(t, "it is up", done) // BAR-S1
		}
		must(t, recipes.NewBarrier(s[1], "/b").Lift(ctx))
		all(t, "it is lifted", 6, done) // BAR-L1
		residue(t, ctx, c, "/b")
	})
}

// The lift is the last thing that the only member does, so no read of its client gets an answer.
func TestClientPassesABarrierWhoseEnsembleThenStops(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		b := recipes.NewBarrier(c.Member(0), "/b")
		must(t, b.Set(ctx))
		c.ClientNetwork().Latency(10*time.Millisecond, 10*time.Millisecond)
		remote, err := c.Client(ctx, "worker")
		must(t, err)
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		passed := started(1, func(int) error { return recipes.NewBarrier(remote, "/b").Wait(ctx) })
		time.Sleep(time.Second)
		must(t, b.Lift(ctx))
		time.Sleep(time.Millisecond) // The event is on its way.
		must(t, c.Member(0).Close())
		must(t, <-passed)
		must(t, ctx.Err())
	})
}
