// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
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

// grantLog has every grant of one path, and checks them against each other.
type grantLog struct {
	mu       sync.Mutex
	grants   []*recipes.Held
	operator bool // somebody deletes znodes by hand: until that is applied two may be valid (HELD-S1)
}

// enter records a grant as soon as it is acquired.
func (g *grantLog) enter(t *testing.T, h *recipes.Held) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.grants {
		if o.Token() == h.Token() {
			t.Errorf("token %v was granted twice", h.Token())
		}
		older := o
		if o.Token() > h.Token() { // h was noted late
			older = h
		}
		if !g.operator && older.Valid() { // HELD-S1
			t.Errorf("%v and %v are valid, want only one", o.Token(), h.Token())
		}
	}
	if n := len(g.grants); !g.operator && n > 0 && g.grants[n-1].Token() >= h.Token() { // HELD-S2
		t.Errorf("token %v after %v, want a greater one", h.Token(), g.grants[n-1].Token())
	}
	g.grants = append(g.grants, h)
}

func (g *grantLog) len() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.grants)
}

// work acquires and releases until ctx is canceled. It tolerates the errors
// that faults cause.
func (g *grantLog) work(t *testing.T, ctx context.Context, l *recipes.Lock, try bool, hold time.Duration) {
	for ctx.Err() == nil {
		acquire := l.Acquire
		if try {
			acquire = l.TryAcquire
		}
		h, err := acquire(ctx)
		if (h == nil) == (err == nil) {
			t.Errorf("got %v and %v, want either a grant or an error", h, err)
		}
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, recipes.ErrNotAcquired) && !errors.Is(err, recipes.ErrBroken) && !errors.Is(err, zk.ErrSessionExpired) && !errors.Is(err, zk.ErrClosed) {
				t.Errorf("got %v, want ErrNotAcquired, ErrBroken, ErrSessionExpired or ErrClosed", err)
			}
			if errors.Is(err, zk.ErrClosed) {
				return
			}
			recipes.Backoff{}.Wait(ctx, 3)
			continue
		}
		g.enter(t, h)
		under, cancel := h.Context(ctx)
		select {
		case <-under.Done():
		case <-time.After(hold):
		}
		cancel()
		h.Release(context.WithoutCancel(ctx))
	}
}

// A partitioned holder loses the lock before another is granted it.
//
// Bug to avoid: a holder continues after expiry, without a signal (CURATOR-206,
// etcd #10811, docker/libkv #156).
func TestPartitionedHolderLosesLockBeforeNextGrant(t *testing.T) {
	seeds := size(1000, testsize.Pick(10, 40))
	const each = 100 // in one ensemble
	for from := 0; from < seeds; from += each {
		t.Run(fmt.Sprint(from), func(t *testing.T) {
			bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 2 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				for seed := from; seed < min(from+each, seeds); seed++ {
					r := rand.New(rand.NewPCG(uint64(seed), 1))
					at := r.IntN(3) // leader or not
					l, other := recipes.NewLock(source(ctx, c.Member(at)), "/l"), recipes.NewLock(source(ctx, c.Member((at+1)%3)), "/l")
					h := acquire(t, ctx, l)
					next := queue(t, ctx, other)
					lost := stopwatch(h.Lost())
					time.Sleep(time.Duration(r.Int64N(int64(3 * time.Second))))
					isolateMember(c, at)
					a := soon(t, "not granted", next)
					must(t, a.err)
					if h.Valid() { // HELD-S1, P11
						t.Fatalf("seed %d: the grant is still valid beside the next one", seed)
					}
					if at := lost(); !at.Before(a.at) {
						t.Fatalf("seed %d: lost at %v, the next was granted at %v, want the loss first", seed, at, a.at)
					}
					isLost(t, h, zk.ErrSuspended)
					healCluster(c)
					must(t, a.h.Release(ctx))
					must(t, h.Release(ctx))
					must(t, c.Quiesce(ctx))
				}
				residue(t, ctx, c, "/")
			})
		})
	}
}

// Packets vanish without an error: the holder knows within the lease.
//
// Bug to avoid: a loss is noticed minutes later when packets vanish
// (consul #18271).
func TestHolderNoticesSilenceWithinLease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		time.Sleep(time.Minute)
		holdClients(sc.c)
		sc.c.Network().Drop(1)
		began := time.Now()
		soon(t, "not lost", h.Lost())
		if took := time.Since(began); took > sc.s[0].Timeout() {
			t.Errorf("noticed after %v, want at most %v", took, sc.s[0].Timeout())
		}
		isLost(t, h, zk.ErrSuspended)
	})
}

// A new session does not adopt what the dying one has left.
//
// Bug to avoid: a new session adopts the znode of the session that is ending
// (CURATOR-604, CURATOR-498).
func TestNewSessionDoesNotAdoptOldZnode(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		l := recipes.NewLock(source(ctx, c.Member(at)), "/l")
		competitor := recipes.NewLock(session(t, ctx, c.Member((at+1)%3)), "/l")
		for _, waits := range []bool{false, true} {
			var first <-chan attempt
			var h *recipes.Held
			if waits {
				h = acquire(t, ctx, competitor)
				must(t, c.Quiesce(ctx))
				first = queue(t, ctx, l)
			} else {
				h = acquire(t, ctx, l)
			}
			old, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			dying := make(chan error, 1)
			go func() { dying <- c.Expire(ctx, old) }()
			var again <-chan attempt
			<-old.Done()
			again = start(ctx, l.Acquire) // at once
			must(t, <-dying)
			if waits {
				wants(t, soon(t, "still waiting", first).err, zk.ErrSessionExpired)
				must(t, h.Release(ctx))
			}
			n := granted(t, again)
			must(t, c.Quiesce(ctx))
			list := listContenders(t, ctx, competitor)
			if n.Session() == old || len(list) != 1 || list[0].Session == old.ID() || list[0].Session != n.Session().ID() || n.Token() <= h.Token() { // P12
				t.Fatalf("granted to %v, in the wait queue %+v, want a new session, alone there and with a greater token", n.Session().ID(), list)
			}
			must(t, n.Release(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// A waiter whose znode is replaced by another session's, under the same name,
// has lost its place.
func TestWaiterDetectsReplacedZnode(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		next := queue(t, ctx, sc.locks[1])
		path := listContenders(t, ctx, sc.locks[0])[1].Path
		_, err := sc.s[2].Txn(ctx, zk.OpDelete(path, zk.AnyVersion), zk.OpCreate(path, nil, zk.Ephemeral))
		must(t, err)
		wants(t, soon(t, "waits by the znode of another", next).err, recipes.ErrBroken)
		must(t, sc.s[2].Delete(ctx, path, zk.AnyVersion))
		must(t, h.Release(ctx))
	})
}

// The leader dies after it has committed, before the reply: each write takes
// effect once (P3).
//
// Bug to avoid: if the leadership is lost during a commit, a write is applied
// twice or forgotten (hashicorp/raft #561, consul #2893).
func TestLockWritesOnceWhenLeaderDies(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var h *recipes.Held
		for i, write := range []struct {
			name string
			call func(l *recipes.Lock) error
		}{
			{"acquire", func(l *recipes.Lock) (err error) { h, err = l.Acquire(ctx); return err }},
			{"release", func(l *recipes.Lock) error { return h.Release(ctx) }},
			{"try", func(l *recipes.Lock) (err error) { h, err = l.TryAcquire(ctx); return err }},
			{"revoke", func(l *recipes.Lock) error { return recipes.Revoke(ctx, h.Session(), localContenders(t, ctx, l)[0]) }},
			{"break", func(l *recipes.Lock) error { return l.Break(ctx, localContenders(t, ctx, l)[0]) }},
			{"grace", func(l *recipes.Lock) (err error) { l.Grace = time.Second; h, err = l.Acquire(ctx); return err }},
			{"release", func(l *recipes.Lock) error { return h.Release(ctx) }},
		} {
			var at int
			lead := leader(t, ctx, c)
			if h != nil { // the holder's member must not be the leader
				at = slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return c.Member(i) == memberOf(ctx, h.Session()) })
				if at == lead {
					must(t, c.Member(at).TransferLeadership(ctx, ""))
					lead = leader(t, ctx, c)
				}
			} else {
				at = (lead + 1) % 3
			}
			third := 3 - at - lead
			must(t, c.Quiesce(ctx))
			src, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			l := recipes.NewLock(src, "/l")
			var before zk.Stat
			s, err := source(ctx, c.Member(third)).Session(ctx)
			must(t, err)
			must(t, c.Quiesce(ctx))
			before, _, err = s.Exists(ctx, "/l")
			must(t, err)
			synctest.Wait() // until the stream that is to be cut has its reply
			holdClients(c)
			z := c.Member(third).Applied()
			c.Network().Cut(zktest.Name(lead), zktest.Name(at))
			done := make(chan error, 1)
			go func() { done <- write.call(l) }()
			eventually(t, write.name+" was not committed", func() bool { return c.Member(third).Applied() > z })
			must(t, crashMember(c, lead))
			healCluster(c)
			must(t, soon(t, write.name+": no reply", done))
			must(t, c.Restart(ctx, lead))
			must(t, c.Member(lead).Ready(ctx))
			must(t, c.Quiesce(ctx))
			after, _, err := s.Exists(ctx, "/l")
			must(t, err)
			changes := map[string]int32{"revoke": 0}
			if want, ok := changes[write.name]; ok && after.Cversion != before.Cversion+want || !ok && i > 0 && after.Cversion != before.Cversion+1 {
				t.Errorf("%s: %d changes of the wait queue, want 1, or none for a revoke", write.name, after.Cversion-before.Cversion)
			}
			wantLine := map[string]int{"acquire": 1, "try": 1, "revoke": 1, "grace": 1}[write.name]
			if list := listContenders(t, ctx, recipes.NewLock(s, "/l")); len(list) != wantLine {
				t.Errorf("%s: in the wait queue %+v, want %d contenders", write.name, list, wantLine)
			}
		}
		residue(t, ctx, c, "/")
	})
}

// Failed tries leave nothing, however many there are and however they fail.
//
// Bug to avoid: a failed try leaves its znode (kazoo #732).
func TestFailedTriesLeaveNothing(t *testing.T) {
	n := size(10_000, testsize.Pick(300, 2000))
	bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 3 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, 3*time.Millisecond)
		var all, faults sync.WaitGroup
		g := &grantLog{}
		for w := range 10 {
			r := rand.New(rand.NewPCG(uint64(w), 6))
			all.Go(func() {
				for range n / 10 {
					l := recipes.NewLock(source(ctx, c.Member(r.IntN(3))), "/l")
					some, cancel := context.WithTimeout(ctx, time.Duration(r.IntN(60))*time.Millisecond)
					h, err := l.TryAcquire(some)
					cancel()
					if (h == nil) == (err == nil) {
						t.Errorf("got %v and %v, want either a grant or an error", h, err)
					}
					if err == nil {
						g.enter(t, h)
						time.Sleep(time.Duration(r.IntN(5)) * time.Millisecond)
						h.Release(ctx)
					}
				}
			})
		}
		chaos, stop := context.WithCancel(ctx)
		faults.Go(func() {
			r := rand.New(rand.NewPCG(1, 6))
			for chaos.Err() == nil {
				at := r.IntN(3)
				switch r.IntN(3) {
				case 0:
					c.DropForwards(at, 1+r.IntN(3))
				case 1:
					c.Isolate(at)
				case 2:
					c.Member(at).TransferLeadership(chaos, "")
				}
				time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
				healCluster(c)
				c.Network().Latency(0, 3*time.Millisecond)
				time.Sleep(50 * time.Millisecond)
			}
		})
		all.Wait()
		stop()
		faults.Wait()
		if len(g.grants) == 0 {
			t.Error("no try had success")
		}
		healCluster(c)
		residue(t, ctx, c, "/")
	})
}

// A canceled wait deletes its znode even if the member's write queue is full
// (E10).
//
// Bug to avoid: the cleanup runs under the canceled context (vitess #15756).
func TestCanceledWaitCleansUpWhenThrottled(t *testing.T) {
	const queued = 8
	onScene(t, zktest.Config{Base: zk.Config{MaxQueuedWrites: queued}}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		some, cancel := context.WithCancel(ctx)
		gone := queue(t, some, sc.locks[0])
		isolateMember(sc.c, sc.at[0])
		l := sc.s[0].Listener()
		done := make(chan *zk.Call, 100)
		for range 100 {
			l.Go(ctx, done, zk.OpCheck("/", zk.AnyVersion))
			synctest.Wait()
		}
		_, err := sc.s[0].Txn(context.Background()) // does not wait for room
		wants(t, err, zk.ErrThrottled)
		cancel()
		wants(t, soon(t, "still waiting", gone).err, context.Canceled)
		synctest.Wait()
		healCluster(sc.c)
		for range 100 {
			<-done
		}
		must(t, h.Release(ctx))
		eventually(t, "a ghost is in the wait queue", func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 0 })
	})
}

// A waiter whose session has ended is not granted the lock, in whatever order
// it learns of the expiry and the release.
//
// Bug to avoid: a lock is granted after the wait without a check of the lease
// (etcd #11456, etcd #16221).
func TestExpiredWaiterIsNotGranted(t *testing.T) {
	for _, how := range []string{"expires", "suspended", "expires while partitioned", "snapshot"} {
		t.Run(how, func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				h := acquire(t, ctx, sc.locks[1])
				must(t, sc.c.Quiesce(ctx))
				next := queue(t, ctx, sc.locks[0])
				if how == "expires" {
					must(t, sc.c.Expire(ctx, sc.s[0]))
					must(t, h.Release(ctx))
					wants(t, soon(t, "still waiting", next).err, zk.ErrSessionExpired)
					return
				}
				expire := func() {
					must(t, sc.c.Member(sc.at[1]).KillSession(ctx, sc.s[0].ID()))
					eventually(t, "not expired", func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 1 })
				}
				switch how {
				case "suspended":
					sc.suspend(t, 0)
				case "snapshot":
					leaveBehind(t, ctx, sc.c, sc.at[0], sc.s[1], expire)
				default:
					isolateMember(sc.c, sc.at[0])
					expire()
				}
				must(t, h.Release(ctx))
				waiting(t, next)
				healCluster(sc.c)
				a := soon(t, "still waiting", next)
				if how == "suspended" {
					must(t, a.err)
					isHeld(t, a.h)
					must(t, a.h.Release(ctx))
				} else {
					wants(t, a.err, zk.ErrSessionExpired) // WT-35
				}
			})
		})
	}
}

// An expired waiter does not wait for those before it.
//
// Bug to avoid: an expired waiter waits for all before it (etcd #19597).
func TestExpiredWaitersReturnAtOnce(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		second := queue(t, ctx, sc.locks[2])
		must(t, sc.c.Quiesce(ctx))
		var rest []<-chan attempt
		for range 50 {
			rest = append(rest, queue(t, ctx, sc.locks[0]))
		}
		over := stopwatch(sc.s[0].Done())
		must(t, sc.c.Expire(ctx, sc.s[0]))
		at := over()
		for _, waiter := range rest { // all at once, whatever they were doing
			a := soon(t, "still waiting", waiter)
			wants(t, a.err, zk.ErrSessionExpired)
			if a.at != at {
				t.Errorf("it returned %v after the end, want at once", a.at.Sub(at))
			}
		}
		isHeld(t, h)
		waiting(t, second)
		must(t, h.Release(ctx))
		must(t, granted(t, second).Release(ctx))
	})
}

// Wherever ctx is canceled, Do either runs its function or fails, and leaves no
// znode.
func TestDoCanceledAtEachStep(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, busy := range []bool{false, true} {
			if busy {
				defer acquire(t, ctx, sc.locks[1]).Close()
			}
			sc.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
			outcomes := map[bool]int{}
			for d := time.Duration(0); d < 30*time.Millisecond; d += 500 * time.Microsecond {
				some, cancel := context.WithTimeout(ctx, d)
				ran := false
				err := sc.locks[0].Do(some, func(context.Context, *recipes.Held) error { ran = true; return nil })
				cancel()
				if ran != (err == nil) || !ran && !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("canceled after %v: ran %v, %v, want a run and no error, or no run and DeadlineExceeded", d, ran, err)
				}
				outcomes[ran]++
			}
			healCluster(sc.c)
			if outcomes[false] == 0 || (outcomes[true] == 0) != busy {
				t.Errorf("outcomes %v, want some that did not run, and some that did unless the lock is busy", outcomes)
			}
			sc.none(t, ctx, 0)
		}
	})
}

// A release that comes late, or twice, deletes nobody else's lock.
//
// Bug to avoid: a late unlock deletes a newer lock (etcd #22082).
func TestLateReleaseSparesNextHolder(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		l := leader(t, ctx, sc.c)
		h := acquire(t, ctx, sc.locks[0])
		must(t, sc.c.Quiesce(ctx))
		next := queue(t, ctx, sc.locks[1])
		synctest.Wait() // until the stream that is to be cut has its reply
		holdClients(sc.c)
		sc.c.Network().Cut(zktest.Name(l), zktest.Name(sc.at[0])) // the reply does not arrive
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, h.Release(some), context.DeadlineExceeded)
		n := granted(t, next)
		late := make(chan error, 1)
		go func() { late <- h.Release(ctx) }()
		synctest.Wait()
		healCluster(sc.c)
		must(t, soon(t, "no reply", late))
		must(t, h.Release(ctx))
		must(t, n.Verify(ctx)) // HELD-S4
		isHeld(t, n)
		// The same session again: the name is another, and so is the incarnation.
		must(t, n.Release(ctx))
		again := acquire(t, ctx, sc.locks[0])
		must(t, h.Release(ctx))
		must(t, again.Verify(ctx))
		must(t, again.Release(ctx))
		// Even the name may be taken again while a release is on its way: it
		// deletes the incarnation that it holds.
		h = acquire(t, ctx, sc.locks[0])
		must(t, sc.c.Quiesce(ctx))
		holdClients(sc.c)
		sc.c.Network().Isolate(zktest.Name(sc.at[0]))
		short, stop := context.WithTimeout(ctx, 500*time.Millisecond)
		defer stop()
		wants(t, h.Release(short), context.DeadlineExceeded)
		must(t, sc.s[1].Delete(ctx, h.Path(), zk.AnyVersion))
		_, err := sc.s[1].Create(ctx, h.Path(), nil, zk.Ephemeral)
		must(t, err)
		healCluster(sc.c)
		must(t, h.Release(ctx))
		if st, ok, err := sc.s[1].Exists(ctx, h.Path()); !ok || st.EphemeralOwner != sc.s[1].ID() { // HELD-S4
			t.Errorf("a late release deleted a newer znode: %+v, %v", st, err)
		}
		must(t, sc.s[1].Delete(ctx, h.Path(), zk.AnyVersion))
	})
}

// A release that fails is not forgotten.
//
// Bug to avoid: a release that has failed is forgotten (CURATOR-486,
// etcd #22123).
func TestFailedReleaseIsRetried(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		gone, cancel := context.WithCancel(ctx)
		cancel()
		for _, again := range []bool{true, false} {
			h := acquire(t, ctx, sc.locks[0])
			next := queue(t, ctx, sc.locks[1])
			isolateMember(sc.c, sc.at[0])
			wants(t, h.Release(gone), context.Canceled)
			healCluster(sc.c)
			if again {
				must(t, h.Release(ctx)) // HELD-L2
				if n := len(listContenders(t, ctx, sc.locks[0])); n != 1 {
					t.Errorf("%d in the wait queue, want 1", n)
				}
			}
			must(t, granted(t, next).Release(ctx)) // also where nobody asks again
		}
	})
}

// An acquire survives a suspension at any step.
//
// Bug to avoid: acquire hangs after suspension (kazoo #282, kazoo PR #170).
func TestAcquireSurvivesSuspensionAtEachStep(t *testing.T) {
	steps := testsize.Pick(8, 24)
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		for i := range steps {
			acquire := sc.locks[0].Acquire
			if i%2 == 1 {
				acquire = sc.locks[0].TryAcquire
			}
			var h *recipes.Held
			if i%4 == 0 {
				h, _ = sc.locks[1].Acquire(ctx)
			}
			sc.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
			next := start(ctx, acquire)
			time.Sleep(time.Duration(i) * 500 * time.Microsecond)
			partitionMembers(sc.c, []int{0}, []int{1}, []int{2}) // nobody can expire it
			eventually(t, "not suspended", func() bool { return sc.s[0].State() == zk.StateSuspended })
			healCluster(sc.c)
			sc.active(t, 0)
			if h != nil {
				must(t, h.Release(ctx))
			}
			a := soon(t, "it hangs", next)
			must(t, a.err)
			// A lease counts from its request, so the first one after a partition can end during Verify.
			if !a.h.Valid() || a.h.Verify(ctx) != nil {
				isLost(t, a.h, zk.ErrSuspended)
			}
			must(t, a.h.Release(ctx))
			eventually(t, "it is still in the wait queue", func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 0 })
		}
	})
}

// The order of numbers holds where an int32 would turn negative, and where they
// grow past ten digits.
//
// Bug to avoid: sequence numbers turn negative (go-zookeeper #65,
// ZOOKEEPER-2944).
func TestLockOrdersLargeSequenceNumbers(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		numbers := []string{"2147483646", "2147483647", "2147483648", "2147483649", "4294967296", "9999999999", "10000000000", "10000000001"}
		for i := range numbers {
			name := fmt.Sprintf("/app/lock/_c_%x%s-lock-%s", i, someUUID[1:], numbers[len(numbers)-1-i]) // names in the other order
			_, err := sc.s[0].Create(ctx, name, nil, zk.Ephemeral)
			must(t, err)
		}
		list := listContenders(t, ctx, sc.locks[0])
		if len(list) != len(numbers)+1 || list[0].Token != h.Token() {
			t.Fatalf("in the wait queue: %+v, want %d contenders, and token %v first", list, len(numbers)+1, h.Token())
		}
		for i, c := range list[1:] {
			if fmt.Sprintf("%010d", c.Seq) != numbers[i] || !strings.HasSuffix(c.Path, numbers[i]) { // DM-29
				t.Errorf("%s is at %d, want the number %s there", c.Path, i, numbers[i])
			}
			before, ok, err := sc.s[0].Preceding(ctx, c.Path, func(string) bool { return true })
			must(t, err)
			if !ok || before.Path != list[i].Path { // E5
				t.Errorf("before %s is %s, want %s", c.Path, before.Path, list[i].Path)
			}
		}
		must(t, h.Verify(ctx))
		for _, c := range list {
			must(t, sc.locks[1].Break(ctx, c))
		}
	})
}

// Every call that waits returns as soon as its context is canceled, whatever it
// waits for.
//
// Bug to avoid: a call takes no context, or ignores it (go-zookeeper PR #67,
// etcd PR #14399).
func TestLockCallsObeyContext(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		must(t, sc.c.Quiesce(ctx))
		holder := listContenders(t, ctx, sc.locks[0])[0]
		nothing := func(context.Context, *recipes.Held) error { return nil }
		calls := map[string]func(ctx context.Context) error{
			"acquire":     func(ctx context.Context) error { _, err := sc.locks[0].Acquire(ctx); return err },
			"acquire far": func(ctx context.Context) error { _, err := sc.locks[1].Acquire(ctx); return err },
			"try":         func(ctx context.Context) error { _, err := sc.locks[0].TryAcquire(ctx); return err },
			"do":          func(ctx context.Context) error { return sc.locks[1].Do(ctx, nothing) },
			"break": func(ctx context.Context) error {
				return sc.locks[0].Break(ctx, recipes.Contender{Path: holder.Path, Token: 1})
			},
			"revoke":  func(ctx context.Context) error { return recipes.Revoke(ctx, sc.s[0], holder) },
			"verify":  h.Verify,
			"backoff": func(ctx context.Context) error { return recipes.Backoff{Base: 1 << 60}.Wait(ctx, 0) },
			"release": h.Release, // the last one
		}
		names := []string{"acquire", "acquire far", "try", "do", "break", "revoke", "verify", "backoff", "release"}
		isolateMember(sc.c, sc.at[0])
		cause := errors.New("enough")
		// A context that has ended before is seen by all of them.
		gone, cancel := context.WithCancelCause(ctx)
		cancel(cause)
		for _, name := range names[:len(names)-1] {
			wants(t, calls[name](gone), context.Canceled, cause)
		}
		_, err := sc.locks[0].Contenders(gone)
		wants(t, err, context.Canceled)
		for _, name := range names {
			some, cancel := context.WithCancelCause(ctx)
			defer cancel(nil)
			done := make(chan error, 1)
			go func() { done <- calls[name](some) }()
			time.Sleep(10 * time.Millisecond)
			select {
			case err := <-done:
				t.Errorf("%s does not wait: %v", name, err)
				continue
			default:
			}
			cancel(cause)
			synctest.Wait()
			select {
			case err := <-done:
				wants(t, err, context.Canceled, cause)
			default:
				t.Errorf("%s continues waiting", name)
			}
		}
	})
}

// Every method can be called while holding the lock, or on a loss: zk holds no
// mutex while user code runs.
//
// Bug to avoid: a callback that uses the recipe deadlocks (CURATOR-495,
// kazoo #381).
func TestLockCallsAreSafeWhileHolding(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		l := sc.locks[0]
		every := func(h *recipes.Held) {
			list := listContenders(t, ctx, l)
			if len(list) == 0 {
				t.Fatal("nobody is in the wait queue")
			}
			_, err := l.TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			some, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err = l.Acquire(some) // a second one waits for the first, whoever calls
			wants(t, err, context.DeadlineExceeded)
			wants(t, l.Do(some, func(context.Context, *recipes.Held) error { return nil }), context.DeadlineExceeded)
			must(t, recipes.Revoke(ctx, sc.s[0], list[0]))
			soon(t, "not revoked", h.Revoked())
			must(t, h.Verify(ctx))
			must(t, h.Retain().Release(ctx))
			under, stop := h.Context(ctx)
			must(t, under.Err())
			stop()
			must(t, l.Break(ctx, list[0]))
			soon(t, "not lost", h.Lost())
			must(t, h.Release(ctx))
		}
		err := l.Do(ctx, func(under context.Context, h *recipes.Held) error {
			every(h)
			<-under.Done()
			return nil
		})
		wants(t, err, recipes.ErrLost, zk.ErrNoNode)
		h := acquire(t, ctx, l)
		done := make(chan struct{})
		go func() { // it does not matter which goroutine learns of the loss
			defer close(done)
			<-h.Lost()
			n := acquire(t, ctx, l)
			every(n)
		}()
		must(t, h.Release(ctx))
		soon(t, "it hangs", done)
	})
}

// No error hides another.
//
// Bug to avoid: a second error hides the first (CURATOR-41).
func TestLockJoinsAllErrors(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		mine := errors.New("mine")
		err := sc.locks[0].Do(ctx, func(under context.Context, h *recipes.Held) error {
			must(t, sc.s[0].Delete(ctx, h.Path(), zk.AnyVersion))
			<-under.Done()
			return fmt.Errorf("stopped: %w", errors.Join(mine, context.Cause(under)))
		})
		wants(t, err, mine, recipes.ErrLost, zk.ErrNoNode)
		err = sc.locks[0].Do(ctx, func(under context.Context, h *recipes.Held) error {
			isolateMember(sc.c, sc.at[0])
			return mine
		})
		wants(t, err, mine, context.DeadlineExceeded, zk.ErrUnavailable) // the release's own
		healCluster(sc.c)
		some, cancel := context.WithCancelCause(ctx)
		h := acquire(t, ctx, sc.locks[1])
		next := queue(t, some, sc.locks[0])
		cancel(mine)
		wants(t, soon(t, "still waiting", next).err, mine, context.Canceled)
		must(t, h.Release(ctx))
	})
}

// The reaper, or an operator, takes the directory away between any two steps:
// no call fails for it.
//
// Bug to avoid: the parent is reaped between steps (CURATOR-180, CURATOR-724).
func TestLockSurvivesReapedParent(t *testing.T) {
	bubble(t, 3, zktest.Config{Base: zk.Config{ReapInterval: 100 * time.Millisecond}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, 2*time.Millisecond)
		reaped := 0
		g := &grantLog{}
		for i := range 120 {
			r := rand.New(rand.NewPCG(uint64(i), 20))
			l := recipes.NewLock(source(ctx, c.Member(i%3)), "/a/b/l")
			acquire := l.Acquire
			if i%2 == 0 {
				acquire = l.TryAcquire
			}
			if i%5 == 0 {
				l.Grace = time.Second
			}
			h, err := acquire(ctx)
			must(t, err) // E7
			g.enter(t, h)
			if i > 0 && strings.HasSuffix(h.Path(), "-0000000000") {
				reaped++
			}
			must(t, h.Verify(ctx))
			must(t, h.Release(ctx))
			time.Sleep(time.Duration(r.IntN(120)) * time.Millisecond)
		}
		if reaped == 0 {
			t.Error("nothing was ever reaped")
		}
		healCluster(c)
		residue(t, ctx, c, "/")
	})
}

// Locks that were used leave no directories, however many there were (LOCK-L3).
//
// Bug to avoid: empty directories pile up (Netflix/curator #307, CURATOR-173).
func TestLocksLeaveNoDirectories(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		before := c.Member(0).Stats()
		for i := range 60 {
			l := recipes.NewLock(source(ctx, c.Member(i%3)), fmt.Sprintf("/locks/%d/deep", i))
			l.Grace = time.Duration(i%2) * time.Second
			h, err := l.TryAcquire(ctx)
			must(t, err)
			_, err = l.TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			must(t, h.Release(ctx))
		}
		residue(t, ctx, c, "/") // LOCK-L3
		must(t, c.Quiesce(ctx))
		if after := c.Member(0).Stats(); after.Znodes != before.Znodes || after.Ephemerals != 0 || after.DataBytes != before.DataBytes {
			t.Errorf("%d znodes of %d bytes and %d ephemerals, want %d of %d and none", after.Znodes, after.DataBytes, after.Ephemerals, before.Znodes, before.DataBytes)
		}
	})
}

// Ten changes of leader, by transfer or by crash, cost no lock and no place in
// a wait queue.
//
// Bug to avoid: a Raft election causes locks to be lost (consul #912,
// consul #5437).
func TestLocksSurviveLeaderChanges(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const home = 0 // it hosts the sessions, and does not crash
		var held []*recipes.Held
		var lines []<-chan attempt
		for i := range 5 {
			l := recipes.NewLock(session(t, ctx, c.Member(home)), fmt.Sprint("/l/", i))
			held = append(held, acquire(t, ctx, l))
			lines = append(lines, queue(t, ctx, recipes.NewLock(session(t, ctx, c.Member(home)), l.Path)))
		}
		for i := range 10 {
			l := leader(t, ctx, c)
			if i%2 == 0 || l == home {
				must(t, c.Member(home).TransferLeadership(ctx, ""))
			} else {
				must(t, crashMember(c, l))
				leader(t, ctx, c)
				must(t, c.Restart(ctx, l))
				must(t, c.Member(l).Ready(ctx))
			}
			time.Sleep(2 * time.Second)
			for j, h := range held {
				isHeld(t, h) // P17
				must(t, h.Verify(ctx))
				waiting(t, lines[j])
			}
		}
		for j, h := range held {
			must(t, h.Release(ctx))
			must(t, granted(t, lines[j]).Release(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// On a bad network at most one holds it at any time, and tokens increase.
//
// Bug to avoid: a lock has several holders on a bad network (consul #2332).
func TestLockIsExclusiveOnBadNetwork(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many rounds")
	seeds, rounds := size(100, testsize.Pick(1, 3)), size(25, testsize.Pick(10, 25))
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, 3, zktest.Config{Seed: uint64(seed), Base: zk.Config{SessionTimeout: 2 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				g := &grantLog{}
				working, stop := context.WithCancel(ctx)
				var all sync.WaitGroup
				for i := range 6 {
					all.Go(func() {
						g.work(t, working, recipes.NewLock(source(ctx, c.Member(i%3)), "/l"), i == 5, 30*time.Millisecond)
					})
				}
				r := rand.New(rand.NewPCG(uint64(seed), 23))
				for range rounds {
					c.Network().Latency(0, time.Duration(r.IntN(80))*time.Millisecond)
					switch at := r.IntN(3); r.IntN(6) {
					case 0:
						c.Network().Drop(.05)
					case 1:
						isolateMember(c, at)
					case 2:
						c.Network().Cut(zktest.Name(at), zktest.Name((at+1+r.IntN(2))%3))
					case 3:
						c.Network().Reset(zktest.Name(at), zktest.Name((at+1)%3))
					case 4:
						c.Pause(at)
						time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
						c.Resume(at)
					case 5:
						c.DropForwards(at, 2)
					}
					time.Sleep(time.Duration(r.IntN(4000)) * time.Millisecond)
					healCluster(c)
					time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
				}
				healCluster(c)
				time.Sleep(10 * time.Second)
				n := g.len()
				time.Sleep(time.Second)
				if more := g.len() - n; more == 0 || n < 50 {
					t.Errorf("%d grants, %d more in the last second, want at least 50 and some more", n, more)
				}
				stop()
				all.Wait()
				residue(t, ctx, c, "/")
			})
		})
	}
}

// Only handles are reentrant, and a try never blocks on the caller's own lock.
func TestOnlyHandlesAreReentrant(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, ops := range []string{"r", "Rrr", "RRrrr", "RrRrr", "Rrtr", "tRrtr", "RtrRttrr"} {
			h := acquire(t, ctx, sc.locks[0])
			handles, released := []*recipes.Held{h}, 0
			for i, op := range ops {
				switch op {
				case 'R':
					handles = append(handles, handles[len(handles)-1].Retain())
				case 'r':
					must(t, handles[released].Release(ctx))
					released++
				case 't':
					began := time.Now()
					_, err := sc.locks[0].TryAcquire(ctx)
					wants(t, err, recipes.ErrNotAcquired)
					if took := time.Since(began); took > time.Second {
						t.Errorf("%s: a try took %v, want at most 1s", ops, took)
					}
				}
				free := len(listContenders(t, ctx, sc.locks[0])) == 0
				if last := i == len(ops)-1; free != last {
					t.Fatalf("%s: free after step %d: %v, want %v", ops, i, free, last)
				}
			}
		}
	})
}

// TestGrantSurvivesFaults for the calls that it lacks: TryAcquire, and Acquire
// with a grace period. There is never a second holder, and no znode is left.
func TestTryAcquireAndGraceSurviveFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	rounds := size(12, testsize.Pick(1, 4))
	for n, name := range slices.Sorted(maps.Keys(lockFaults)) {
		fault := lockFaults[name]
		for k, what := range []string{"try", "try busy", "grace"} {
			if !testsize.Long() && (n+k)%3 > 0 { // each fault once
				continue
			}
			t.Run(name+" during "+what, func(t *testing.T) {
				bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 3 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					g := &grantLog{operator: strings.HasPrefix(name, "delete")}
					for round := range rounds {
						r := rand.New(rand.NewPCG(uint64(round), uint64(len(name)+100*len(what))))
						sc := faultScene(t, ctx, c)
						if what == "grace" {
							sc.locks[0].Grace = 100 * time.Millisecond
						}
						var competitor *recipes.Held
						if strings.HasSuffix(what, "busy") {
							competitor = acquire(t, ctx, sc.locks[1])
							g.enter(t, competitor)
						}
						var other <-chan attempt // comes before the call under test where that has to wait anyway
						if competitor != nil {
							other = queue(t, ctx, sc.locks[2])
						}
						must(t, c.Quiesce(ctx))
						c.Network().Latency(0, 3*time.Millisecond)
						some, cancel := context.WithCancel(ctx)
						done := make(chan attempt, 1)
						go func() {
							var a attempt
							if what == "grace" {
								a.h, a.err = sc.locks[0].Acquire(some)
							} else {
								a.h, a.err = sc.locks[0].TryAcquire(some)
							}
							if a.h != nil {
								g.enter(t, a.h)
							}
							done <- a
						}()
						time.Sleep(time.Duration(r.IntN(15000)) * time.Microsecond)
						if fault == nil {
							cancel()
						} else {
							fault(t, ctx, sc, r)
						}
						healCluster(c)
						if competitor != nil {
							must(t, competitor.Release(ctx))
						}
						if other == nil {
							other = start(ctx, sc.locks[2].Acquire)
						}
						take := func(other <-chan attempt) {
							a := soon(t, "the other one is not granted", other)
							if a.err != nil {
								if !g.operator || !errors.Is(a.err, recipes.ErrBroken) {
									t.Fatalf("got %v, want no error, or ErrBroken after an operator's deletion", a.err)
								}
								return
							}
							g.enter(t, a.h)
							must(t, a.h.Release(ctx))
						}
						var a attempt
						select { // in whichever order they queued
						case a = <-done:
						case b := <-other:
							first := make(chan attempt, 1)
							first <- b
							take(first)
							other = nil
							a = soon(t, what+" hangs", done)
						case <-time.After(10 * time.Minute):
							t.Fatal("both hang")
						}
						if (a.h == nil) == (a.err == nil) {
							t.Errorf("got %v and %v, want either a grant or an error", a.h, a.err)
						}
						if err := a.err; err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, recipes.ErrNotAcquired) && !errors.Is(err, zk.ErrSessionExpired) &&
							!(g.operator && errors.Is(err, recipes.ErrBroken)) {
							t.Errorf("error %v, want Canceled, ErrNotAcquired, ErrSessionExpired or, with an operator, ErrBroken", err)
						}
						if a.h != nil {
							must(t, a.h.Release(ctx))
						}
						if other != nil {
							take(other) // whatever became of the first
						}
						cancel()
						eventually(t, "somebody is left in the wait queue", func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 0 })
						for _, s := range sc.s {
							must(t, s.Close())
						}
						must(t, c.Quiesce(ctx))
					}
					residue(t, ctx, c, "/")
				})
			})
		}
	}
}
