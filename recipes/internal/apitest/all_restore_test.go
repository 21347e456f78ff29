// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A restore ends the leadership and the candidates' sessions, and tokens keep
// increasing.
func TestElectionRestored(t *testing.T) {
	restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
		s := session(t, ctx, c.Member(0))
		e := recipes.NewElection(s, "/e")
		l := lead(t, ctx, e, "first")
		next := stand(t, ctx, recipes.NewElection(session(t, ctx, c.Member(1)), "/e"), "second")
		backup()
		some, stop := context.WithCancel(ctx)
		seen := make(chan recipes.Leader, 100)
		g := &terms{}
		var all sync.WaitGroup
		all.Go(func() {
			var last zk.Token
			for l, err := range recipes.NewElection(source(ctx, c.Member(2)), "/e").Observe(some) {
				if err == nil {
					if l.Token != 0 && l.Token < last { // ELEC-S3
						t.Errorf("token %v after %v, want no smaller one", l.Token, last)
					}
					last = max(last, l.Token)
					seen <- l
				}
			}
		})
		all.Go(func() { g.run(t, some, recipes.NewElection(source(ctx, c.Member(2)), "/e"), time.Hour) })
		time.Sleep(time.Second)
		restore()
		wants(t, soon(t, "it waits", next).err, zk.ErrSessionExpired)
		isLost(t, l.Held, zk.ErrNoNode) // the znode goes first
		wants(t, l.Proclaim(ctx, []byte("late")), recipes.ErrLost)
		eventually(t, "nobody leads", func() bool { return g.len() > 0 })
		g.mu.Lock()
		n := g.grants[0]
		g.mu.Unlock()
		if n.Token() <= l.Token() { // HELD-S2
			t.Errorf("token %v after %v, want a greater one", n.Token(), l.Token())
		}
		for o := range seen {
			if o.Token == n.Token() {
				break
			}
		}
		stop()
		all.Wait()
		residue(t, ctx, c, "/e")
	})
}

// Values and counters return to the backup's, for watchers too. A write that
// rests on a read before the restore fails.
func TestValueRestored(t *testing.T) {
	restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
		v, n := recipes.NewValue[string](source(ctx, c.Member(0)), "/v"), recipes.NewCounter(source(ctx, c.Member(1)), "/n")
		must(t, v.Set(ctx, "old"))
		must(t, n.Set(ctx, 5))
		backup()
		must(t, v.Set(ctx, "new"))
		must(t, n.Set(ctx, 10))
		must(t, c.Quiesce(ctx))
		some, stop := context.WithCancel(ctx)
		got := stream(some, recipes.NewValue[string](source(ctx, c.Member(2)), "/v"))
		if y := soon(t, "nothing", got); y.v != "new" {
			t.Errorf("got %+v, want new", y)
		}
		s, err := source(ctx, c.Member(1)).Session(ctx)
		must(t, err)
		bound := recipes.NewCounter(s, "/n")
		latch := recipes.NewLatch(session(t, ctx, c.Member(2)), "/latch", 1)
		waits := started(1, func(int) error { return latch.Wait(ctx) })
		k := cached(t, ctx, source(ctx, c.Member(2)), "/", 0)
		mir := &mirrorOf{view: map[string]zk.Znode{}}
		var all sync.WaitGroup
		runs := 0
		err = recipes.Atomically(ctx, s, func(tx *recipes.Tx) error {
			if _, _, err := tx.Get("/v"); err != nil {
				return err
			}
			runs++
			if runs == 1 {
				restore()
			}
			return tx.Set("/v", []byte("of another time"))
		})
		wants(t, err, zk.ErrSessionExpired)
		if zk.MaybeApplied(err) || runs != 1 {
			t.Errorf("%v after %d runs, want 1 run and an error that is not MaybeApplied", err, runs)
		}
		if err := soon(t, "it waits", waits); err == nil {
			t.Error("the latch was opened")
		}
		_, _, err = bound.Add(ctx, 1)
		wants(t, err, zk.ErrSessionExpired)
		if before, after, err := n.Add(ctx, 1); before != 5 || after != 6 || err != nil {
			t.Errorf("got %d, %d, %v, want 5, 6", before, after, err)
		}
		if y := soon(t, "nothing", got); y.v != "old" || y.err != nil {
			t.Errorf("got %+v, want old", y)
		}
		must(t, c.Quiesce(ctx))
		eventually(t, "the cache stays behind", func() bool { z, _ := k.Get("/v"); return z.Data == "old" })
		settled(t, ctx, c.Member(2), k)
		all.Go(func() { mir.follow(t, ctx, k, 0) })
		must(t, v.Set(ctx, "newer"))
		if y := soon(t, "nothing", got); y.v != "newer" || y.err != nil {
			t.Errorf("got %+v, want newer", y)
		}
		must(t, c.Quiesce(ctx))
		settled(t, ctx, c.Member(2), k)
		stop()
		k.Close()
		all.Wait()
		mir.agrees(t, content(k))
		for range got {
		}
	})
}

// A restore ends a grant without a release. The next holder waits for a grace
// period only if the backup records one.
func TestGraceRestored(t *testing.T) {
	for _, told := range []bool{true, false} {
		t.Run(fmt.Sprint(told), func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				l := &recipes.Lock{Session: source(ctx, c.Member(0)), Path: "/l", Grace: grace}
				if !told {
					backup()
				}
				h := acquire(t, ctx, l)
				if told {
					backup()
					must(t, h.Release(ctx)) // is undone
					h = acquire(t, ctx, l)
				}
				restore()
				soon(t, "not lost", h.Lost())
				wants(t, h.Err(), recipes.ErrLost)
				heir := recipes.NewLock(source(ctx, c.Member(1)), "/l")
				began := time.Now()
				_, err := heir.TryAcquire(ctx)
				if told {
					wants(t, err, recipes.ErrNotAcquired)
				} else {
					must(t, err)
					return
				}
				n := acquire(t, ctx, heir)
				lasts(t, began, time.Now())
				must(t, n.Release(ctx))
				must(t, acquire(t, ctx, heir).Release(ctx)) // once
				residue(t, ctx, c, "/")
			})
		})
	}
}

// After a restore a barrier is up if it was in the backup. Waiters pass only if
// it was down at some moment.
func TestBarrierRestored(t *testing.T) {
	for name, cell := range map[string]struct {
		before, after bool // the barrier is up in the backup, and when that is restored
		lifted        bool // in between
		ephemeral     bool
	}{
		"stays up":            {before: true, after: true},
		"is an older one":     {before: true, lifted: true, after: true},
		"goes":                {after: true},
		"comes back":          {before: true},
		"ephemeral, and goes": {before: true, after: true, ephemeral: true},
	} {
		t.Run(name, func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				s := session(t, ctx, c.Member(0))
				b := &recipes.Barrier{Session: s, Path: "/b", Ephemeral: cell.ephemeral}
				set := func(up bool) {
					if up {
						must(t, b.Set(ctx))
					} else {
						must(t, b.Lift(ctx))
					}
				}
				set(cell.before)
				backup()
				if cell.lifted {
					set(false)
				}
				set(cell.after)
				var done <-chan error
				if cell.after {
					done = started(6, func(i int) error { return recipes.NewBarrier(source(ctx, c.Member(i%3)), "/b").Wait(ctx) })
					still(t, "it is up", done)
				}
				restore()
				again := recipes.NewBarrier(source(ctx, c.Member(1)), "/b")
				waits := started(1, func(int) error { return again.Wait(ctx) })
				if cell.before && !cell.ephemeral {
					still(t, "the backup has it", waits)
					if done != nil {
						still(t, "the backup has it", done) // BAR-S1
					}
					must(t, again.Lift(ctx))
				}
				all(t, "it is down", 1, waits)
				if done != nil {
					all(t, "it is down", 6, done)
				}
				residue(t, ctx, c, "/b")
			})
		})
	}
}

// A restore ends the membership of those inside and those waiting. A restored
// ready znode blocks nobody.
func TestDoubleBarrierRestored(t *testing.T) {
	for _, during := range []bool{false, true} { // the backup is made during the round
		t.Run(fmt.Sprint("during the round ", during), func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				two := func(i int) *recipes.DoubleBarrier {
					return recipes.NewDoubleBarrier(source(ctx, c.Member(i)), "/db", 2)
				}
				if !during {
					backup()
				}
				x, y := entering(ctx, two(0)), entering(ctx, two(1))
				a, b := admitted(t, x), admitted(t, y)
				if during {
					backup()
				}
				left := leaving(ctx, a)
				next := entering(ctx, two(2))
				still(t, "one is inside", left)
				restore()
				wants(t, soon(t, "it waits", next).err, zk.ErrSessionExpired)
				soon(t, "not lost", b.Lost())
				wants(t, b.Leave(ctx), recipes.ErrLost)
				if err := soon(t, "it waits", left); err != nil { // nobody is inside any more, or its session is over
					if !errors.Is(err, zk.ErrSessionExpired) && !errors.Is(err, recipes.ErrLost) {
						t.Errorf("got %v, want an expiry or ErrLost", err)
					}
				}
				must(t, c.Quiesce(ctx))
				if _, ready := inside(t, ctx, session(t, ctx, c.Member(0)), "/db"); ready != during {
					t.Errorf("ready: %v, want %v", ready, during)
				}
				again := entering(ctx, two(2))
				still(t, "one alone", again) // DB-S1, DB-S3: what the backup has brought back is of another round
				other := entering(ctx, two(0))
				m, n := admitted(t, again), admitted(t, other)
				done := leaving(ctx, m)
				must(t, n.Leave(ctx))
				all(t, "all have left", 1, done)
				residue(t, ctx, c, "/db")
			})
		})
	}
}

// A restore ends a lease that was acquired after the backup. A lease in the
// backup continues with its token, even if it was released since.
func TestTimedLeaseRestored(t *testing.T) {
	for _, bound := range []bool{true, false} { // to a session
		for _, known := range []string{"yes", "no", "renewed", "released", "taken"} {
			t.Run(fmt.Sprintf("bound %v, in the backup %s", bound, known), func(t *testing.T) {
				testsize.LongUnless(t, bound)
				restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
					src := zk.SessionSource(source(ctx, c.Member(0)))
					if bound {
						src = session(t, ctx, c.Member(0))
					}
					a := minuteLease(src, "a")
					b, again := minuteLease(source(ctx, c.Member(1)), "b"), minuteLease(source(ctx, c.Member(2)), "a")
					var h *recipes.Held
					if known != "no" {
						h = tried(t, ctx, a)
					}
					backup()
					time.Sleep(10 * time.Second) // so that a renewal moves the end
					switch known {
					case "no":
						h = tried(t, ctx, a)
					case "renewed":
						if tried(t, ctx, a) != h {
							t.Fatal("got another grant, want the same one")
						}
					case "released", "taken":
						must(t, h.Release(ctx))
					}
					var taken *recipes.Held
					if known == "taken" {
						must(t, c.Quiesce(ctx))
						taken = tried(t, ctx, b)
					}
					restore()
					synctest.Wait()
					if known == "no" {
						isLost(t, h, zk.ErrNoNode) // TL-S1: nobody knows of it any more
						n := tried(t, ctx, b)
						if n.Token() <= h.Token() { // HELD-S2
							t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
						}
						must(t, n.Release(ctx))
						return
					}
					if taken != nil {
						isLost(t, taken, zk.ErrNoNode) // TL-S1
					}
					refusedLease(t, ctx, b) // the backup has it
					switch known {
					case "yes":
						isHeld(t, h)
						must(t, c.Member(0).Ready(ctx))
					case "renewed":
						s, err := source(ctx, c.Member(1)).Session(ctx)
						must(t, err)
						_, end := stored(t, ctx, s, leaseHolder)
						time.Sleep(end.Sub(s.Now()) - time.Second)
						refusedLease(t, ctx, b)
						time.Sleep(3 * time.Second)
						h.Valid()
						n := tried(t, ctx, b)
						if h.Valid() { // TL-S1
							t.Error("the first grant is still valid, want only one holder")
						}
						must(t, n.Release(ctx))
						return
					}
					n := tried(t, ctx, again)   // the same holder
					if n.Token() <= h.Token() { // HELD-S2
						t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
					}
					must(t, n.Release(ctx))
				})
			})
		}
	}
}

// After a restore, a model and its watchers show what the backup has.
func TestModelRestored(t *testing.T) {
	restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
		m := recipes.NewModel[int](source(ctx, c.Member(0)), "/app/{a}")
		for i, name := range []string{"changed", "deleted", "kept"} {
			must(t, m.Put(ctx, "/app/"+name, i+1))
		}
		backup()
		must(t, m.Put(ctx, "/app/changed", 10))
		must(t, m.Put(ctx, "/app/new", 11))
		s := session(t, ctx, c.Member(0))
		must(t, s.Delete(ctx, "/app/deleted", zk.AnyVersion))
		v, err := m.Value("/app/changed")
		must(t, err)
		some, stop := context.WithCancel(ctx)
		got := stream(some, v)
		if y := soon(t, "nothing", got); y.v != 10 {
			t.Errorf("got %+v, want 10", y)
		}
		restore()
		wants(t, recipes.NewModel[int](s, "/app/{a}").Put(ctx, "/app/changed", 12), zk.ErrSessionExpired)
		all := ""
		for it, err := range m.All(ctx) {
			must(t, err)
			all += fmt.Sprintf("%s=%d;", it.Path, it.Value)
		}
		if all != "/app/changed=1;/app/deleted=2;/app/kept=3;" {
			t.Errorf("got %s, want the znodes of the backup", all)
		}
		if y := soon(t, "nothing", got); y.v != 1 || y.err != nil {
			t.Errorf("got %+v, want 1", y)
		}
		_, _, err = m.Get(ctx, "/app/new")
		wants(t, err, zk.ErrNoNode)
		must(t, m.Put(ctx, "/app/changed", 13))
		if y := soon(t, "nothing", got); y.v != 13 || y.err != nil { // VAL-L1
			t.Errorf("got %+v, want 13", y)
		}
		stop()
		for range got {
		}
	})
}

// After a restore, live instances register again, permanent ones in the backup
// are back, and those that registered later and died are gone.
func TestProviderRestored(t *testing.T) {
	restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
		r := recipes.NewRegistry[string](source(ctx, c.Member(0)), "/r")
		of := func(id, payload string, kind recipes.InstanceType) recipes.Instance[string] {
			return recipes.Instance[string]{Name: "web", ID: id, Payload: payload, Type: kind, Enabled: true}
		}
		live, err := r.Register(ctx, of("live", "old", recipes.Dynamic))
		must(t, err)
		static, err := r.Register(ctx, of("static", "old", recipes.Permanent))
		must(t, err)
		backup()
		must(t, live.Update(ctx, of("live", "new", recipes.Dynamic)))
		must(t, static.Deregister(ctx))
		s := session(t, ctx, c.Member(1))
		_, err = recipes.NewRegistry[string](s, "/r").Register(ctx, of("since", "dies", recipes.Dynamic))
		must(t, err)
		must(t, c.Quiesce(ctx))
		some, stop := context.WithCancel(ctx)
		defer stop()
		p, bound := recipes.NewRegistry[string](source(ctx, c.Member(2)), "/r").Provider("web", nil), recipes.NewRegistry[string](s, "/r").Provider("web", nil)
		picks := func() (list []string) {
			for range 4 {
				in, err := p.Pick(some)
				if errors.Is(err, recipes.ErrNoInstance) {
					continue
				}
				must(t, err)
				list = append(list, in.ID+" "+in.Payload)
			}
			slices.Sort(list)
			return slices.Compact(list)
		}
		if got := fmt.Sprint(picks()); got != "[live new since dies]" {
			t.Errorf("got %s, want live, new, since and dies", got)
		}
		restore()
		// REG-L1, REG-S3: with what was updated last. REG-S2 cannot hold for
		// what the backup has; REG-S4.
		eventually(t, "not registered again", func() bool { return fmt.Sprint(picks()) == "[live new static old]" })
		time.Sleep(time.Minute)
		if got := fmt.Sprint(picks()); got != "[live new static old]" { // REG-S1
			t.Errorf("got %s, want live, new, static and old", got)
		}
		_, err = bound.Pick(ctx)
		wants(t, err, zk.ErrSessionExpired)
		p.Close()
		must(t, live.Deregister(ctx))
	})
}

// endsOfAllSessions has the ways to end all sessions at once. Member 2 survives each.
var endsOfAllSessions = map[string]func(t *testing.T, ctx context.Context, c *zktest.Cluster, restore func()){
	"restore": func(_ *testing.T, _ context.Context, _ *zktest.Cluster, restore func()) { restore() },
	"recovery": func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ func()) {
		isolateMember(c, 2)
		time.Sleep(4 * time.Second) // until it has given up on the leader
		_, err := c.Member(2).RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m0", "m1"}})
		must(t, err)
	},
}

// A restore or a recovery deletes the znodes of a holder and of its waiter at once, while
// the holder may not know. A client gets the events one by one, and must not take the lock
// when it hears of its predecessor (HELD-S1).
func TestEndOfAllSessionsGrantsNoLockToAClient(t *testing.T) {
	for name, end := range endsOfAllSessions {
		t.Run(name, func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				const locks = 128 // the order of the events depends on random names
				patient := zk.SessionConfig{Timeout: time.Minute}
				holdClients(c)
				backup()
				holder, err := newSession(ctx, c.Member(0), patient)
				must(t, err)
				remote, err := c.Client(ctx, "client", 2)
				must(t, err)
				waiter, err := remote.NewSession(ctx, patient)
				must(t, err)
				acquire := func(s *zk.Session) <-chan error {
					return started(locks, func(i int) error {
						_, err := recipes.NewLock(s, fmt.Sprint("/lock", i)).Acquire(ctx)
						return err
					})
				}
				all(t, "the locks are free", locks, acquire(holder))
				done := acquire(waiter)
				still(t, "the locks are held", done)
				c.ClientNetwork().Narrow("client", zktest.Name(2), 4<<10)
				end(t, ctx, c, restore)
				for range locks {
					wants(t, soon(t, "it waits", done), zk.ErrSessionExpired)
				}
			})
		})
	}
}

// A restore or a recovery deletes znodes whose owner may still have its lease. Nobody who
// waits for that owner may go on (BAR-S5).
func TestEndOfAllSessionsOpensNoBarrier(t *testing.T) {
	for name, end := range endsOfAllSessions {
		t.Run(name, func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				const n = 16 // the waiters race with the end of their session
				patient := zk.SessionConfig{Timeout: time.Minute}
				holdClients(c)
				backup()
				holder, err := newSession(ctx, c.Member(0), patient)
				must(t, err)
				waiter, err := newSession(ctx, c.Member(2), patient)
				must(t, err)
				must(t, (&recipes.Barrier{Session: holder, Path: "/b", Ephemeral: true}).Set(ctx))
				must(t, recipes.NewBarrier(holder, "/p").Set(ctx))
				lease, next := holder.Context(), source(ctx, c.Member(2))
				passed := started(n, func(int) error {
					err := recipes.NewBarrier(next, "/b").Wait(ctx)
					if lease.Err() == nil {
						t.Error("a waiter has passed while the barrier's owner has its lease")
					}
					return err
				})
				waits := map[string]<-chan error{
					"barrier": started(n, func(int) error { return recipes.NewBarrier(waiter, "/b").Wait(ctx) }),
					"latch":   started(n, func(int) error { return recipes.NewLatch(waiter, "/l", 1).Wait(ctx) }),
					"double barrier": started(n, func(i int) error {
						path := fmt.Sprint("/db", i)
						go recipes.NewDoubleBarrier(holder, path, 2).Enter(ctx)
						return recipes.NewDoubleBarrier(waiter, path, 2).Do(ctx, func(context.Context) error { return nil })
					}),
					"Do under the owner's barrier": started(n, func(int) error {
						return recipes.NewBarrier(waiter, "/b").Do(ctx, func(ctx context.Context) error {
							<-ctx.Done()
							return nil
						})
					}),
				}
				waits["persistent barrier"] = started(n, func(int) error { return recipes.NewBarrier(waiter, "/p").Wait(ctx) })
				still(t, "it is up", passed)
				if name == "recovery" {
					isolateMember(c, 1) // or the lost members would go on renewing the lease
				}
				end(t, ctx, c, restore)
				for what, done := range waits {
					for range n {
						if err := soon(t, what, done); !errors.Is(err, zk.ErrSessionExpired) && !errors.Is(err, recipes.ErrLost) {
							t.Errorf("%s: got %v, want an expiry or ErrLost", what, err)
						}
					}
				}
				for range n {
					must(t, <-passed)
				}
			})
		})
	}
}
