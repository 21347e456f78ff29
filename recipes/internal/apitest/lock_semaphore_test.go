// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// gauge follows every change of a semaphore's leases, and records their
// maximum.
type gauge struct {
	mu        sync.Mutex
	now, most int
}

// measure counts the leases at path at every index of the log (SEM-S1), as long
// as ctx lasts.
func measure(t *testing.T, ctx context.Context, s *zk.Session, path string, limit int) *gauge {
	t.Helper()
	g := &gauge{}
	w := everyEvent(t, ctx, s, path+"/leases")
	go func() {
		for ev := range w.Events() {
			g.mu.Lock()
			switch leaf := strings.Contains(ev.Path, "-lease-"); {
			case ev.Type == zk.EventOverflow:
				t.Error("the gauge is too slow")
			case leaf && ev.Type == zk.EventCreated:
				g.now++
			case leaf && ev.Type == zk.EventDeleted:
				g.now--
			}
			g.most = max(g.most, g.now)
			if g.now > limit && limit > 0 { // SEM-S1
				t.Errorf("%d leases at %v, want at most %d", g.now, ev.Zxid, limit)
			}
			g.mu.Unlock()
		}
	}()
	return g
}

func (g *gauge) says(t *testing.T, now, most int) {
	t.Helper()
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.now != now || g.most != most {
		t.Errorf("%d leases and at most %d, want %d and %d", g.now, g.most, now, most)
	}
}

// At most Limit hold it, the others wait in order, and any release admits the
// first waiter (SEM-L1).
func TestSemaphoreAdmitsInOrder(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		watching, stop := context.WithCancel(ctx)
		defer stop()
		g := measure(t, watching, sc.s[2], "/app/lock/sem", 3)
		sem := func(i int) *recipes.Semaphore { return semaphore(sc.s[i], 3) }
		var in []*recipes.Held
		highest := zk.Token(0)
		for i := range 3 {
			h := granted(t, start(ctx, sem(i).Acquire))
			in, highest = append(in, h), h.Token()
		}
		var line []<-chan attempt
		for i := range 6 {
			line = append(line, sc.joins(t, ctx, i%3, 1, sem(i%3).Acquire))
		}
		for i, next := range line {
			for _, later := range line[i:] {
				waiting(t, later)
			}
			began := time.Now()
			must(t, in[2-i%3].Release(ctx))                             // not always the one that came first
			h := granted(t, next)                                       // SEM-L1: whoever left
			if took := time.Since(began); took > 200*time.Millisecond { // two writes
				t.Errorf("let in after %v, want at most 200ms", took)
			}
			if h.Token() <= highest { // HELD-S2
				t.Errorf("token %v after %v, want a greater one", h.Token(), highest)
			}
			in[2-i%3], highest = h, h.Token()
		}
		must(t, sc.c.Quiesce(ctx))
		list, err := sem(0).Holders(ctx)
		must(t, err)
		if len(list) != 3 || !list[0].Holding || !list[2].Holding || list[0].Token >= list[2].Token {
			t.Errorf("holders: %+v, want 3 that hold, in the order of their tokens", list)
		}
		g.says(t, 3, 3)
		for _, h := range in {
			must(t, h.Release(ctx))
		}
		g.says(t, 0, 3)
		stop()
	})
}

// AcquireN takes all its units at one moment or none, in its turn.
func TestSemaphoreSeveralUnits(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		watching, stop := context.WithCancel(ctx)
		defer stop()
		g := measure(t, watching, sc.s[2], "/app/lock/sem", 4)
		a, b := granted(t, start(ctx, units(sc.s[0], 4, 2))), granted(t, start(ctx, units(sc.s[1], 4, 1)))
		all := sc.joins(t, ctx, 0, 1, units(sc.s[0], 4, 4))
		one := sc.joins(t, ctx, 1, 1, units(sc.s[1], 4, 1)) // there is room for it, but it is not its turn
		waiting(t, one)
		must(t, a.Release(ctx))
		waiting(t, all)
		g.says(t, 1, 3) // SEM-S2: no part of four
		must(t, b.Release(ctx))
		h := granted(t, all)
		g.says(t, 4, 4)
		if n := len(h.Guards()); n != 4 {
			t.Errorf("%d guards, want 4", n)
		}
		waiting(t, one)
		_, err := semaphore(sc.s[1], 4).TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		must(t, h.Release(ctx))
		must(t, granted(t, one).Release(ctx))
		stop()
	})
}

// A shared limit applies to all at once. Lowering it revokes nothing (SEM-S3).
func TestSemaphoreSharedLimit(t *testing.T) {
	onScene(t, zktest.Config{Base: zk.Config{ReapInterval: time.Second}}, func(t *testing.T, ctx context.Context, sc *scene) {
		sem := func(i, initial int) *recipes.Semaphore {
			return &recipes.Semaphore{Session: sc.s[i], Path: "/app/shared", Limit: initial, SharedLimit: true}
		}
		_, err := sem(0, 0).Acquire(ctx)
		wants(t, err, recipes.ErrMismatch) // there is none
		must(t, sem(0, 0).SetLimit(ctx, 2))
		must(t, sc.c.Quiesce(ctx))
		a := granted(t, start(ctx, sem(0, 9).Acquire)) // what is stored counts
		b := granted(t, start(ctx, sem(1, 0).Acquire))
		c := sc.joins(t, ctx, 1, 1, sem(1, 9).Acquire)
		d := sc.joins(t, ctx, 2, 1, sem(2, 9).Acquire)
		waiting(t, c)
		must(t, sem(2, 0).SetLimit(ctx, 4)) // both go in
		hc, hd := granted(t, c), granted(t, d)
		must(t, sem(0, 0).SetLimit(ctx, 1))
		must(t, sc.c.Quiesce(ctx))
		for _, h := range []*recipes.Held{a, b, hc, hd} {
			isHeld(t, h) // SEM-S3
			must(t, h.Verify(ctx))
		}
		e := sc.joins(t, ctx, 1, 1, sem(1, 9).Acquire)
		for _, h := range []*recipes.Held{a, b, hc} {
			must(t, h.Release(ctx))
			waiting(t, e) // SEM-S3
		}
		must(t, hd.Release(ctx))
		he := granted(t, e)
		must(t, sem(0, 0).SetLimit(ctx, 0)) // a pause
		must(t, sc.c.Quiesce(ctx))
		must(t, he.Release(ctx))
		f := sc.joins(t, ctx, 0, 1, sem(0, 9).Acquire)
		_, err = sem(1, 9).TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		time.Sleep(3 * sc.s[0].Timeout())
		waiting(t, f)
		must(t, sem(1, 0).SetLimit(ctx, 1))
		must(t, granted(t, f).Release(ctx))
		// It outlives a time without users, although what the users left is reaped.
		must(t, sem(1, 0).SetLimit(ctx, 3))
		eventually(t, "not reaped", func() bool { return len(below(t, ctx, sc.c.Member(sc.at[0]), "/app/shared")) == 1 }) // keep
		time.Sleep(20 * time.Second)
		h := granted(t, start(ctx, sem(0, 1).Acquire))
		data, _, err := sc.s[0].Get(ctx, "/app/shared")
		must(t, err)
		if string(data) != "3" {
			t.Errorf("the limit is %q, want 3", data)
		}
		must(t, h.Release(ctx))
	})
}

// The limit is stored as kazoo's decimal text. Curator leaves it empty, and we
// fill it in. A caller with another limit gets an error on every call, and
// changes nothing.
func TestSemaphoreLimitsDisagree(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		const path = "/app/lock/sem"
		try := func(i, limit int) error {
			h, err := recipes.NewSemaphore(sc.s[i], path, limit).Acquire(ctx)
			if err == nil {
				must(t, h.Release(ctx))
			}
			return err
		}
		for _, data := range []string{"", "3"} {
			_, err := sc.s[0].Create(ctx, path, []byte(data), zk.Persistent|zk.Parents)
			must(t, err)
			must(t, sc.c.Quiesce(ctx))
			must(t, try(0, 3))
			got, _, err := sc.s[0].Get(ctx, path)
			must(t, err)
			if string(got) != "3" {
				t.Errorf("%q became %q, want \"3\"", data, got)
			}
			must(t, sc.s[0].DeleteTree(ctx, path))
		}
		// A new release has another limit: each goes by its own, at once.
		var old []*recipes.Held
		for range 2 {
			old = append(old, granted(t, start(ctx, recipes.NewSemaphore(sc.s[0], path, 2).Acquire)))
		}
		must(t, sc.c.Quiesce(ctx))
		more := granted(t, start(ctx, recipes.NewSemaphore(sc.s[1], path, 3).Acquire))
		for _, limit := range []int{1, 2, 3} {
			_, err := recipes.NewSemaphore(sc.s[2], path, limit).TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
		}
		for _, h := range append(old, more) {
			must(t, h.Release(ctx))
		}
		must(t, try(1, math.MaxInt))
		must(t, sc.s[0].DeleteTree(ctx, path))
		for range 2 { // what is stored can be read
			must(t, try(1, math.MaxInt))
		}
		must(t, sc.s[0].DeleteTree(ctx, path))
		_, err := sc.s[0].Create(ctx, path, []byte(strconv.Itoa(math.MaxInt)), zk.Persistent) // as earlier releases stored it
		must(t, err)
		must(t, sc.c.Quiesce(ctx))
		must(t, try(1, math.MaxInt))
		must(t, sc.s[0].DeleteTree(ctx, path))
		for _, data := range []string{"x", "3.5", "-1", "99999999999999999999", "{}", "\x00\x00\x00\x03"} {
			z, err := sc.s[0].Create(ctx, path, []byte(data), zk.Persistent)
			must(t, err)
			err = try(0, 3)
			wants(t, err, recipes.ErrMismatch)
			if d, ok := errors.AsType[*recipes.DecodeError](err); !ok || d.Path != path || d.Zxid != z.Stat.Mzxid {
				t.Errorf("%q: got %v, want a DecodeError of %s at %v", data, err, path, z.Stat.Mzxid)
			}
			must(t, sc.s[0].Delete(ctx, path, zk.AnyVersion))
		}
		// A waiter gets an error if the limit is overwritten with invalid data.
		h := granted(t, start(ctx, recipes.NewSemaphore(sc.s[0], path, 1).Acquire))
		next := sc.joins(t, ctx, 1, 1, recipes.NewSemaphore(sc.s[1], path, 1).Acquire)
		_, err = sc.s[2].Set(ctx, path, []byte("two"), zk.AnyVersion)
		must(t, err)
		wants(t, soon(t, "still waiting", next).err, recipes.ErrMismatch)
		sc.none(t, ctx, 1)
		must(t, h.Release(ctx))
	})
}

// A lagging member admits nobody on stale knowledge of the waiters or the
// limit.
func TestSemaphoreOnLaggingMember(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		l := leader(t, ctx, sc.c)
		lagging, other := 0, 1
		if sc.at[1] != l {
			other = 2
		}
		if sc.at[other] != l || sc.at[lagging] == l {
			t.Fatal("the sessions are on the wrong members, want only the other one on the leader")
		}
		sem := func(i int) *recipes.Semaphore {
			return &recipes.Semaphore{Session: sc.s[i], Path: "/app/shared", Limit: 2, SharedLimit: true}
		}
		for what, change := range map[string]func() (undo func()){
			"somebody waits for two": func() func() {
				some, cancel := context.WithCancel(ctx)
				next := start(some, func(ctx context.Context) (*recipes.Held, error) { return sem(other).AcquireN(ctx, 2) })
				eventually(t, "not in the wait queue", func() bool { return sc.c.Member(l).Stats().Ephemerals == 2 })
				return func() { cancel(); <-next }
			},
			"the limit was lowered": func() func() {
				must(t, sem(other).SetLimit(ctx, 1))
				return func() { must(t, sem(other).SetLimit(ctx, 2)) }
			},
		} {
			h := granted(t, start(ctx, sem(other).Acquire))
			must(t, sc.c.Quiesce(ctx))
			holdClients(sc.c)
			sc.c.Network().Slow(zktest.Name(l), zktest.Name(sc.at[lagging]), 300*time.Millisecond)
			undo := change()
			if n := sc.c.Member(sc.at[lagging]).Stats().Ephemerals; n != 1 {
				t.Fatalf("%s: it has heard of %d, want 1", what, n)
			}
			if _, err := sem(lagging).TryAcquire(ctx); !errors.Is(err, recipes.ErrNotAcquired) { // SEM-S1, SEM-L1
				t.Errorf("%s: got %v, want ErrNotAcquired", what, err)
			}
			healCluster(sc.c)
			undo()
			must(t, h.Release(ctx))
			eventually(t, "left", func() bool { return sc.c.Member(l).Stats().Ephemerals == 0 })
			must(t, sc.c.Quiesce(ctx))
		}
	})
}

// containers creates directories, from the top, as Curator does.
func containers(t *testing.T, ctx context.Context, s *zk.Session, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := s.Create(ctx, path, []byte{}, zk.Container|zk.Parents); !errors.Is(err, zk.ErrNodeExists) {
			must(t, err)
		}
	}
}

// Curator's leases and waiters on the same path count.
func TestSemaphoreSharesPathWithCurator(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		const path = "/app/lock/sem"
		curator := func(dir, name string) zk.Znode {
			containers(t, ctx, sc.s[1], path, path+"/"+dir)
			z, err := sc.s[1].Create(ctx, path+"/"+dir+"/_c_"+someUUID+"-"+name+"-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
			must(t, err)
			must(t, sc.c.Quiesce(ctx))
			return z
		}
		remove := func(z zk.Znode) {
			must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			must(t, sc.c.Quiesce(ctx))
		}
		lease := curator("leases", "lease")
		h := granted(t, start(ctx, semaphore(sc.s[0], 2).Acquire))
		if !strings.Contains(h.Path(), path+"/leases/_c_") || !strings.Contains(h.Path(), "-lease-") {
			t.Errorf("path %s, want %s/leases/_c_ and -lease- in it", h.Path(), path)
		}
		next := sc.joins(t, ctx, 0, 1, semaphore(sc.s[0], 2).Acquire)
		waiting(t, next)
		remove(lease)
		n := granted(t, next)
		must(t, n.Release(ctx))
		// Curator's program holds its lock while it waits for its lease: we
		// stand behind it, although there is room.
		lock := curator("locks", "lock")
		_, err := semaphore(sc.s[0], 2).TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		next = sc.joins(t, ctx, 0, 1, semaphore(sc.s[0], 2).Acquire)
		waiting(t, next)
		lease = curator("leases", "lease")
		remove(lock)
		waiting(t, next)
		remove(lease)
		must(t, granted(t, next).Release(ctx))
		must(t, h.Release(ctx))
	})
}

// An acquire that is interrupted at any step, by a canceled context or a
// suspension, leaves no lease that nobody owns.
//
// Bug to avoid: an interrupted acquire leaves a lease that blocks all
// (CURATOR-315, CURATOR-335, CURATOR-462).
func TestInterruptedAcquireLeavesNoLease(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		for i := range size(60, 16) {
			r := rand.New(rand.NewPCG(uint64(i), 29))
			h := granted(t, start(ctx, semaphore(sc.s[1], 1).Acquire))
			must(t, sc.c.Quiesce(ctx))
			sc.c.Network().Latency(time.Millisecond, 2*time.Millisecond)
			some, cancel := context.WithCancel(ctx)
			next := start(some, semaphore(sc.s[0], 1).Acquire)
			time.Sleep(time.Duration(r.IntN(12000)) * time.Microsecond)
			released := start(ctx, func(ctx context.Context) (*recipes.Held, error) { return nil, h.Release(ctx) }) // at any step of the other
			time.Sleep(time.Duration(r.IntN(12000)) * time.Microsecond)
			if i%2 == 0 {
				cancel()
			} else {
				partitionMembers(sc.c, []int{0}, []int{1}, []int{2}) // nobody can expire it
				eventually(t, "not suspended", func() bool { return sc.s[0].State() == zk.StateSuspended })
			}
			healCluster(sc.c)
			must(t, soon(t, "not released", released).err)
			a := soon(t, "it hangs", next)
			if a.err == nil {
				must(t, a.h.Release(ctx))
			} else if i%2 != 0 {
				t.Errorf("got %v, want no error", a.err)
			}
			cancel()
			must(t, granted(t, start(ctx, semaphore(sc.s[2], 1).Acquire)).Release(ctx))
			sc.none(t, ctx, 0)
			sc.active(t, 0)
		}
	})
}

// Concurrent tries never exceed the limit, at any index of the log.
//
// Bug to avoid: a semaphore has more leases than its limit (kazoo #213).
func TestSemaphoreNeverExceedsLimit(t *testing.T) {
	onScene(t, zktest.Config{Base: zk.Config{WatchBuffer: 1 << 16}}, func(t *testing.T, ctx context.Context, sc *scene) {
		watching, stop := context.WithCancel(ctx)
		defer stop()
		const limit = 3
		g := measure(t, watching, sc.s[2], "/app/lock/sem", limit)
		for range 10 { // nobody waits: all see room
			in := make(chan *recipes.Held, 3*limit)
			var all sync.WaitGroup
			for w := range cap(in) {
				all.Go(func() {
					h, err := semaphore(sc.s[w%3], limit).TryAcquire(ctx)
					if err != nil && !errors.Is(err, recipes.ErrNotAcquired) {
						t.Errorf("got %v, want no error or ErrNotAcquired", err)
					}
					in <- h
				})
			}
			all.Wait()
			for range cap(in) {
				if h := <-in; h != nil {
					must(t, h.Release(ctx))
				}
			}
			must(t, sc.c.Quiesce(ctx))
			g.says(t, 0, limit)
		}
		sc.c.Network().Latency(0, 2*time.Millisecond)
		var all sync.WaitGroup
		for w := range 12 {
			r := rand.New(rand.NewPCG(uint64(w), 30))
			all.Go(func() {
				sem := semaphore(sc.s[w%3], limit)
				for range size(200, testsize.Pick(10, 25)) {
					try := sem.TryAcquire
					switch r.IntN(4) {
					case 0:
						try = sem.Acquire
					case 1:
						try = func(ctx context.Context) (*recipes.Held, error) { return sem.AcquireN(ctx, 2) }
					}
					h, err := try(ctx)
					if err != nil {
						if !errors.Is(err, recipes.ErrNotAcquired) {
							t.Errorf("got %v, want ErrNotAcquired", err)
						}
						continue
					}
					time.Sleep(time.Duration(r.IntN(3)) * time.Millisecond)
					if err := h.Release(ctx); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		healCluster(sc.c)
		must(t, sc.c.Quiesce(ctx))
		g.says(t, 0, limit) // SEM-S1: and it was used to the full
		stop()
	})
}

// A first waiter that dies, or fails to leave, does not block the wait queue
// forever.
//
// Bug to avoid: a dead waiter stays first in the queue (kazoo #429).
func TestFailedFirstWaiterDoesNotBlockOthers(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, how := range []string{"canceled, partitioned", "canceled, answers lost", "expired", "suspended"} {
			h := granted(t, start(ctx, semaphore(sc.s[1], 1).Acquire))
			some, cancel := context.WithCancel(ctx)
			head := sc.joins(t, some, 0, 1, semaphore(sc.s[0], 1).Acquire)
			next := sc.joins(t, ctx, 2, 1, semaphore(sc.s[2], 1).Acquire)
			switch how {
			case "canceled, partitioned":
				isolateMember(sc.c, sc.at[0])
			case "canceled, answers lost":
				sc.c.DropForwards(sc.at[0], 4)
			case "suspended":
				sc.suspend(t, 0)
			case "expired":
				must(t, sc.c.Expire(ctx, sc.s[0]))
				s, err := newSession(ctx, sc.c.Member(sc.at[0]), zk.SessionConfig{})
				must(t, err)
				sc.s[0] = s
			}
			cancel()
			if err := soon(t, "still waiting", head).err; !errors.Is(err, context.Canceled) && !errors.Is(err, zk.ErrSessionExpired) {
				t.Fatalf("%s: got %v, want a cancellation or an expiry", how, err)
			}
			must(t, h.Release(ctx))
			healCluster(sc.c)
			must(t, granted(t, next).Release(ctx)) // SEM-L2
			sc.none(t, ctx, 0)
			sc.active(t, 0)
		}
	})
}

// One value is for all goroutines.
//
// Bug to avoid: a recipe is not safe for concurrent use (CURATOR-376).
func TestSemaphoreIsSafeForConcurrentUse(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		const limit = 5
		sem := semaphore(sc.s[0], limit)
		lock := recipes.NewLock(sc.s[0], "/app/lock/l")
		var mu sync.Mutex
		in, most := 0, 0
		var all sync.WaitGroup
		for i := range 64 {
			all.Go(func() {
				for range size(20, 4) {
					h, err := sem.Acquire(ctx)
					if err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					in++
					most = max(most, in)
					mu.Unlock()
					if _, err := sem.Holders(ctx); err != nil {
						t.Error(err)
					}
					if i%8 == 0 {
						err = errors.Join(err, lock.Do(ctx, func(context.Context, *recipes.Held) error { return nil }))
					}
					time.Sleep(time.Millisecond)
					mu.Lock()
					in--
					mu.Unlock()
					if err := errors.Join(err, h.Release(ctx)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if most > limit || most < 2 { // SEM-S1
			t.Errorf("%d in at once, want 2 to %d", most, limit)
		}
	})
}

// After all members restart, the units of the dead holders are freed.
//
// Bug to avoid: units are not freed after a restart (CURATOR-595).
func TestSemaphoreFreesUnitsAfterRestart(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range 3 {
			_, err := recipes.NewSemaphore(source(ctx, c.Member(i)), "/sem", 3).Acquire(ctx)
			must(t, err)
		}
		_, err := recipes.NewSemaphore(source(ctx, c.Member(0)), "/sem", 3).TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		must(t, c.Quiesce(ctx))
		for i := range 3 {
			must(t, crashMember(c, i))
		}
		for i := range 3 {
			must(t, c.Restart(ctx, i))
		}
		for i := range 3 {
			must(t, c.Member(i).Ready(ctx))
		}
		var in []*recipes.Held
		for i := range 3 {
			in = append(in, granted(t, start(ctx, recipes.NewSemaphore(source(ctx, c.Member(i)), "/sem", 3).Acquire)))
		}
		for _, h := range in {
			must(t, h.Release(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// With any number of waiters, a release wakes the first, which then wakes the
// next. Nobody lists the wait queue.
func TestSemaphoreManyWaiters(t *testing.T) {
	n := testsize.Pick(200, 1000)
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		reads := func() (calls, scanned int64) {
			must(t, sc.c.Quiesce(ctx))
			synctest.Wait()
			for _, m := range sc.at {
				st := sc.c.Member(m).Stats()
				calls, scanned = calls+st.Reads, scanned+st.Scanned
			}
			return calls, scanned
		}
		const limit = 4
		var in []*recipes.Held
		highest := zk.Token(0)
		for range limit {
			h := granted(t, start(ctx, semaphore(sc.s[0], limit).Acquire))
			in, highest = append(in, h), h.Token()
		}
		_, scanned := reads()
		held := make(chan *recipes.Held)
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				h, err := semaphore(sc.s[i%3], limit).Acquire(ctx)
				if err != nil {
					t.Error(err)
				}
				held <- h
			})
		}
		eventually(t, "they are not all in the wait queue", func() bool { return sc.c.Member(sc.at[0]).Stats().Ephemerals == n+limit })
		must(t, sc.c.Quiesce(ctx))
		synctest.Wait()
		if _, over := reads(); over-scanned > int64(2*n) { // a new waiter looks only at its predecessor
			t.Errorf("%.1f siblings looked at by each that came, want at most 2", float64(over-scanned)/float64(n))
		}
		var watches int64
		for _, m := range sc.at {
			watches += sc.c.Member(m).Stats().Watches
		}
		if watches != int64(2*n+1+limit) { // two of each, one more of the first waiter, one of each holder
			t.Errorf("%d watches of %d waiters, want %d", watches, n, 2*n+1+limit)
		}
		time.Sleep(time.Minute) // the first waiter checks once that the holders' znodes are ephemeral
		zxid := sc.s[0].LastZxid()
		before, scanned := reads()
		time.Sleep(time.Minute)
		if r, _ := reads(); sc.s[0].LastZxid() != zxid || r != before { // waiting is free
			t.Errorf("%d log entries and %d reads in an idle minute, want none", sc.s[0].LastZxid()-zxid, r-before)
		}
		for i := range n {
			must(t, in[i%limit].Release(ctx))
			h := <-held
			if h == nil {
				t.Fatal("a waiter got no permit, want one for each")
			}
			if h.Token() <= highest { // HELD-S2
				t.Fatalf("token %v after %v, want a greater one", h.Token(), highest)
			}
			in[i%limit], highest = h, h.Token()
		}
		all.Wait()
		// The first waiter wakes and goes in: 2 reads for its place, 5 for the
		// room; the next one becomes the first: as many.
		r, over := reads()
		r -= before
		if r > int64(16*n) {
			t.Errorf("%.1f local reads for a hand-over, want at most 16", float64(r)/float64(n))
		}
		if over != scanned { // the admitted waiter is first, so it scans nothing
			t.Errorf("%.1f siblings looked at for a hand-over, want none", float64(over-scanned)/float64(n))
		}
		if z := sc.s[0].LastZxid(); z-zxid != zk.Zxid(2*n) { // a release and a lease each
			t.Errorf("%d log entries for %d hand-overs, want two each", z-zxid, n)
		}
		for _, h := range in {
			must(t, h.Release(ctx))
		}
	})
}

// Semaphores that were used leave nothing, at all three levels.
func TestSemaphoresLeaveNoDirectories(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range 20 {
			sem := recipes.NewSemaphore(source(ctx, c.Member(i%3)), fmt.Sprintf("/sems/%d/deep", i), 1)
			h, err := sem.TryAcquire(ctx)
			must(t, err)
			next := start(ctx, sem.Acquire)
			_, err = sem.TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			must(t, h.Release(ctx))
			must(t, granted(t, next).Release(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// The reaper takes the directories away between any two steps: no call fails
// for it.
func TestSemaphoreSurvivesReapedParent(t *testing.T) {
	bubble(t, 3, zktest.Config{Base: zk.Config{ReapInterval: 100 * time.Millisecond}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, 2*time.Millisecond)
		reaped := 0
		for i := range size(400, 80) {
			r := rand.New(rand.NewPCG(uint64(i), 20))
			sem := recipes.NewSemaphore(source(ctx, c.Member(i%3)), "/a/b/sem", 2)
			fn := sem.Acquire
			if r.IntN(2) == 0 {
				fn = sem.TryAcquire
			}
			h, err := fn(ctx)
			must(t, err) // E7
			if strings.HasSuffix(h.Path(), "-0000000000") {
				reaped++
			}
			must(t, h.Verify(ctx))
			must(t, h.Release(ctx))
			time.Sleep(time.Duration(r.IntN(120)) * time.Millisecond)
		}
		if reaped < 3 {
			t.Errorf("reaped %d times, want at least 3", reaped)
		}
		healCluster(c)
	})
}

// A limit stays although a user without SharedLimit has made the path a container.
func TestSemaphoreLimitStaysInAContainer(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		setLimit := func(path string) {
			t.Helper()
			for _, n := range []int{3, 2} {
				must(t, (&recipes.Semaphore{Session: s, Path: path, SharedLimit: true}).SetLimit(ctx, n))
			}
		}
		must(t, recipes.Do(ctx, recipes.NewSemaphore(s, "/used", 8).Acquire, func(context.Context, *recipes.Held) error {
			setLimit("/used")
			return nil
		}))
		time.Sleep(10 * time.Second)
		holds(t, ctx, s, "/used", "2")

		use := func(s *zk.Session, path string) {
			t.Helper()
			shared := &recipes.Semaphore{Session: s, Path: path, Limit: 8, SharedLimit: true}
			must(t, recipes.Do(ctx, shared.Acquire, func(context.Context, *recipes.Held) error { return nil }))
		}
		use(s, "/shared")
		setLimit("/shared")
		time.Sleep(10 * time.Second)
		must(t, s.DeleteTree(ctx, "/shared"))

		noWrite := zk.OpenACL()
		noWrite[0].Perm &^= zk.PermWrite
		use(s.WithACL(noWrite...), "/fixed")

		const warning = "may lose it"
		if log.Has(warning) {
			t.Errorf("got the log %q, want no warning", log.String())
		}
		must(t, recipes.Do(ctx, recipes.NewSemaphore(s, "/guarded", 8).Acquire, func(context.Context, *recipes.Held) error {
			noCreate := zk.OpenACL()
			noCreate[0].Perm &^= zk.PermCreate
			_, err := s.Do(ctx, zk.OpSetACL("/guarded", noCreate, zk.AnyVersion))
			setLimit("/guarded")
			holds(t, ctx, s, "/guarded", "2")
			return err
		}))
		if !log.Has(warning) {
			t.Errorf("got the log %q, want a warning that the limit may go", log.String())
		}
	})
}

func TestSemaphoreLimitStaysInAContainerThatWasWritten(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		must(t, failureOf(s.Create(ctx, "/s", nil, zk.Container))) // as Curator does
		must(t, recipes.Do(ctx, recipes.NewSemaphore(s, "/s", 8).Acquire, func(context.Context, *recipes.Held) error {
			return (&recipes.Semaphore{Session: s, Path: "/s", SharedLimit: true}).SetLimit(ctx, 2)
		}))
		time.Sleep(10 * time.Second)
		holds(t, ctx, s, "/s", "2")
	})
}
