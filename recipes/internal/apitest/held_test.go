// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// reaction is how a waiter or a holder reacts to an event.
type reaction struct {
	event string
	who   string
	fn    func(t *testing.T, ctx context.Context, sc *scene)
}

// reactions has the cells of the table "What happens by default" in
// docs/internals/spec/recipes.md that only Lock is tested for. grantReactions has the
// rest.
var reactions = []reaction{
	{"session suspended", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		sc.suspend(t, 0)
		try := start(ctx, sc.locks[0].TryAcquire)
		waiting(t, try)
		healCluster(sc.c)
		wants(t, soon(t, "no reply", try).err, recipes.ErrNotAcquired)
		must(t, h.Release(ctx))
	}},
	{"session expired", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		must(t, sc.c.Expire(ctx, sc.s[0]))
		_, err := sc.locks[0].TryAcquire(ctx)
		wants(t, err, zk.ErrSessionExpired)
	}},
	{"leader changes", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		l := leader(t, ctx, sc.c)
		try := start(ctx, func(ctx context.Context) (*recipes.Held, error) {
			for {
				if h, err := sc.locks[0].TryAcquire(ctx); !errors.Is(err, recipes.ErrNotAcquired) {
					return h, err
				}
				time.Sleep(time.Millisecond)
			}
		})
		for i := range 3 {
			if i > 0 {
				must(t, sc.c.Member(l).TransferLeadership(ctx, ""))
			}
			time.Sleep(50 * time.Millisecond)
			waiting(t, try)
		}
		must(t, h.Release(ctx))
		must(t, granted(t, try).Release(ctx))
	}},
	{"no quorum", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
		try := start(ctx, sc.locks[0].TryAcquire)
		time.Sleep(30 * time.Second)
		waiting(t, try)
		healCluster(sc.c)
		must(t, granted(t, try).Release(ctx))
	}},
	{"ctx is canceled", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		isolateMember(sc.c, sc.at[0])
		some, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := sc.locks[0].TryAcquire(some)
		wants(t, err, context.DeadlineExceeded)
		healCluster(sc.c)
		must(t, h.Release(ctx))
	}},
	{"holder's process dies", "tries", func(t *testing.T, ctx context.Context, sc *scene) {
		acquire(t, ctx, sc.locks[0])
		must(t, crashMember(sc.c, sc.at[0]))
		_, err := sc.locks[1].TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		time.Sleep(3 * sc.s[0].Timeout())
		h, err := sc.locks[1].TryAcquire(ctx)
		must(t, err)
		must(t, h.Release(ctx))
	}},
	{"holder's member closes", "both", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		next := queue(t, ctx, sc.locks[1])
		began := time.Now()
		must(t, sc.c.Member(sc.at[0]).Shutdown(ctx))
		n := granted(t, next)
		if took := time.Since(began); took > sc.s[0].Timeout()/2 {
			t.Errorf("granted after %v, want at most %v", took, sc.s[0].Timeout()/2)
		}
		isLost(t, h, zk.ErrClosed)
		_, err := sc.locks[0].TryAcquire(ctx)
		wants(t, err, zk.ErrClosed)
		must(t, h.Release(ctx))
		must(t, n.Release(ctx))
	}},
	{"snapshot installed", "waits behind who stays", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		between := queue(t, ctx, sc.locks[2])
		next := queue(t, ctx, sc.locks[0])
		bySnapshot(t, ctx, sc.c, sc.at[0], sc.s[1], func() {
			must(t, h.Release(ctx))
			h = granted(t, between)
		})
		waiting(t, next) // LOCK-S1
		must(t, h.Release(ctx))
		must(t, granted(t, next).Release(ctx))
	}},
	{"snapshot installed", "holds", func(t *testing.T, ctx context.Context, sc *scene) {
		s, err := newSession(ctx, sc.c.Member(sc.at[0]), zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		l := recipes.NewLock(s, "/app/lock")
		h := acquire(t, ctx, l)
		next := queue(t, ctx, sc.locks[1])
		bySnapshot(t, ctx, sc.c, sc.at[0], sc.s[1], func() {})
		isHeld(t, h)
		must(t, h.Verify(ctx))
		waiting(t, next)
		bySnapshot(t, ctx, sc.c, sc.at[0], sc.s[1], func() { must(t, sc.s[1].Delete(ctx, h.Path(), zk.AnyVersion)) })
		isLost(t, h, zk.ErrNoNode) // HELD-L1, WT-35
		must(t, granted(t, next).Release(ctx))
		must(t, s.Close())
	}},
	{"snapshot installed", "has its znode deleted while it waits", func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		next := queue(t, ctx, sc.locks[0])
		mine := listContenders(t, ctx, sc.locks[1])[1].Path
		bySnapshot(t, ctx, sc.c, sc.at[0], sc.s[1], func() { must(t, sc.s[1].Delete(ctx, mine, zk.AnyVersion)) })
		wants(t, soon(t, "still waiting", next).err, recipes.ErrBroken)
		must(t, h.Release(ctx))
	}},
}

func TestLockReactions(t *testing.T) {
	for _, r := range reactions {
		t.Run(fmt.Sprintf("%s, who %s", r.event, r.who), func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				r.fn(t, ctx, sc)
			})
		})
	}
}

// Lost closes by a local timer: no later than the lease's end, whatever the
// network does (HELD-L1).
func TestLostByTimer(t *testing.T) {
	for name, cut := range map[string]func(sc *scene){
		"isolated":   func(sc *scene) { isolateMember(sc.c, sc.at[0]) },
		"all lost":   func(sc *scene) { holdClients(sc.c); sc.c.Network().Drop(1) },
		"paused":     func(sc *scene) { sc.c.Pause(sc.at[0]) },
		"others die": func(sc *scene) { crashMember(sc.c, sc.at[1]); crashMember(sc.c, sc.at[2]) },
	} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, name == "isolated")
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				h := acquire(t, ctx, sc.locks[0])
				time.Sleep(time.Minute)
				isHeld(t, h)
				cut(sc)
				time.Sleep(time.Second) // what was on its way has arrived
				deadline := sc.s[0].Deadline()
				soon(t, "not lost", h.Lost())
				if now := time.Now(); now.After(deadline) || h.Valid() { // HELD-L1
					t.Errorf("lost %v after the lease's end, want it invalid by then", now.Sub(deadline))
				}
				isLost(t, h, zk.ErrSuspended)
				sc.c.Resume(sc.at[0])
				for _, m := range sc.at {
					must(t, sc.c.Restart(ctx, m))
				}
				healCluster(sc.c)
				for _, m := range sc.at { // a restarted member refuses reads until then
					must(t, sc.c.Member(m).Ready(ctx))
				}
			})
		})
	}
}

// At the lease's end by the local clock, the grant is invalid, even if no timer
// has fired yet (HELD-L1, P11).
func TestInvalidAtDeadline(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		for range 20 {
			h := acquire(t, ctx, sc.locks[0])
			isolateMember(sc.c, sc.at[0])
			time.Sleep(100 * time.Millisecond) // what was on its way has arrived
			deadline := sc.s[0].Deadline()
			time.Sleep(time.Until(deadline) - time.Nanosecond)
			isHeld(t, h)
			time.Sleep(time.Nanosecond)
			if h.Valid() { // HELD-L1
				t.Fatal("valid at the lease's end")
			}
			if err := h.Err(); !errors.Is(err, recipes.ErrLost) || !errors.Is(err, zk.ErrSuspended) {
				t.Fatalf("got %v, want ErrLost and ErrSuspended", err)
			}
			healCluster(sc.c)
			sc.active(t, 0)
			isLost(t, h, zk.ErrSuspended)
			must(t, h.Release(ctx))
		}
	})
}

// A grant ends locally before its release is proposed, so no other can be
// granted first (HELD-S5).
func TestHeldEndsLocallyBeforeRelease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, how := range []string{"release", "close"} {
			h := acquire(t, ctx, sc.locks[0])
			must(t, sc.c.Quiesce(ctx))
			next := queue(t, ctx, sc.locks[1])
			isolateMember(sc.c, sc.at[0])
			done := make(chan error, 1)
			go func() {
				if how == "release" {
					done <- h.Release(ctx)
				} else {
					done <- sc.s[0].Close()
				}
			}()
			synctest.Wait() // HELD-S5: the proposal is not committed, and the grant has ended
			if h.Valid() {
				t.Errorf("%s: the grant is still valid", how)
			}
			select {
			case <-h.Lost():
			default:
				t.Errorf("%s: the grant is not lost", how)
			}
			waiting(t, next)
			healCluster(sc.c)
			must(t, soon(t, "no reply", done))
			must(t, granted(t, next).Release(ctx))
		}
	})
}

// A guarded transaction commits only while the grant's znode exists (HELD-S3).
func TestGuardFailsAfterLoss(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		_, err := sc.s[0].Create(ctx, "/value", nil, zk.Persistent)
		must(t, err)
		h := acquire(t, ctx, sc.locks[0])
		write := func(s *zk.Session, h *recipes.Held) error {
			_, err := s.Txn(ctx, h.Guard(), zk.OpSet("/value", []byte("x"), zk.AnyVersion))
			return err
		}
		must(t, write(sc.s[0], h))
		must(t, write(sc.s[1], h)) // any session of the same prefix
		// A new znode with the same name does not satisfy the guard.
		other := h.Path()
		must(t, sc.s[1].Delete(ctx, other, zk.AnyVersion))
		_, err = sc.s[1].Create(ctx, other, nil, zk.Ephemeral)
		must(t, err)
		wants(t, write(sc.s[0], h), zk.ErrGuard) // HELD-S3
		must(t, h.Release(ctx))
		if _, ok, err := sc.s[1].Exists(ctx, other); err != nil || !ok { // HELD-S4
			t.Fatal("a release deleted what somebody else had made")
		}
		wants(t, h.Verify(ctx), recipes.ErrLost)
		must(t, sc.s[1].Delete(ctx, other, zk.AnyVersion))
		// A holder that is partitioned has its write refused once another was
		// granted.
		h = acquire(t, ctx, sc.locks[0])
		next := queue(t, ctx, sc.locks[1])
		isolateMember(sc.c, sc.at[0])
		late := make(chan error, 1)
		go func() { late <- write(sc.s[0], h) }()
		n := granted(t, next)
		must(t, write(sc.s[1], n))
		healCluster(sc.c)
		if err := soon(t, "no reply", late); err == nil {
			t.Fatal("a write under a lost right was committed")
		}
		must(t, n.Release(ctx))
	})
}

// Verify asks the leader: it sees what this member has not heard of yet.
func TestVerifyAsksTheLeader(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		must(t, h.Verify(ctx))
		must(t, sc.c.Quiesce(ctx))
		l := leader(t, ctx, sc.c)
		holdClients(sc.c)
		sc.c.Network().Slow(zktest.Name(l), zktest.Name(sc.at[0]), 300*time.Millisecond)
		by := sc.s[1]
		if sc.at[1] != l {
			by = sc.s[2]
		}
		must(t, by.Delete(ctx, h.Path(), zk.AnyVersion))
		isHeld(t, h) // as far as this member knows
		wants(t, h.Verify(ctx), recipes.ErrLost, zk.ErrNoNode)
		healCluster(sc.c)
		h = acquire(t, ctx, sc.locks[0])
		isolateMember(sc.c, sc.at[0])
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, h.Verify(some), context.DeadlineExceeded)
		isHeld(t, h) // an unknown result is not a loss
		soon(t, "not lost", h.Lost())
		some, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, h.Verify(some), recipes.ErrLost, zk.ErrSuspended)
		healCluster(sc.c)
	})
}

// A grant's context ends with the grant, with its parent, and with its cancel
// function.
//
// Bug to avoid: a holder has no way to learn of its loss
// (samuel/go-zookeeper #20, etcd #6127).
func TestHeldContext(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		type key struct{}
		h := acquire(t, ctx, sc.locks[0])
		parent, end := context.WithCancelCause(context.WithValue(ctx, key{}, 1))
		first, cancel := h.Context(parent)
		defer cancel()
		second, cancel := h.Context(ctx)
		third, stop := h.Context(ctx)
		if first.Value(key{}) != 1 {
			t.Error("the context lacks its parent's value, want 1")
		}
		defer cancel()
		stop()
		wants(t, context.Cause(third), context.Canceled)
		end(zk.ErrNotMember)
		wants(t, context.Cause(first), zk.ErrNotMember)
		must(t, second.Err())
		isHeld(t, h)
		must(t, h.Release(ctx))
		<-second.Done()
		wants(t, context.Cause(second), recipes.ErrReleased)
		late, cancel := h.Context(ctx)
		defer cancel()
		wants(t, context.Cause(late), recipes.ErrReleased)
		h = acquire(t, ctx, sc.locks[0])
		under, cancel := h.Context(ctx)
		defer cancel()
		isolateMember(sc.c, sc.at[0])
		<-under.Done()
		wants(t, context.Cause(under), recipes.ErrLost, zk.ErrSuspended)
		healCluster(sc.c)
	})
}

// Repeated releases free the lock once, and never another holder's (HELD-S4).
// An unacknowledged release continues, and the next call waits for it
// (HELD-L2).
func TestReleaseIsIdempotent(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		next := queue(t, ctx, sc.locks[1])
		isolateMember(sc.c, sc.at[0])
		gone, cancel := context.WithCancel(ctx)
		cancel()
		err := h.Release(gone)
		wants(t, err, context.Canceled)
		if !zk.MaybeApplied(err) || h.Valid() { // HELD-L2
			t.Fatalf("error %v, valid %v, want MaybeApplied and false", err, h.Valid())
		}
		again := make(chan error, 1)
		go func() { again <- h.Release(ctx) }()
		synctest.Wait()
		select {
		case <-again:
			t.Fatal("it does not wait for the deletion")
		default:
		}
		healCluster(sc.c)
		must(t, soon(t, "no reply", again))
		n := granted(t, next)
		holdClients(sc.c)
		writes := sc.c.Member(sc.at[0]).Stats().Writes
		for range 3 {
			must(t, h.Release(ctx)) // HELD-S4
		}
		if w := sc.c.Member(sc.at[0]).Stats().Writes; w != writes {
			t.Errorf("%d writes to release what was released, want none", w-writes)
		}
		isHeld(t, n)
		must(t, n.Verify(ctx))
		must(t, n.Release(ctx))
		// Concurrent releases wait for the same write.
		h = acquire(t, ctx, sc.locks[0])
		all := make(chan error, 10)
		for range 10 {
			go func() { all <- h.Release(ctx) }()
		}
		for range 10 {
			must(t, <-all)
		}
		if len(listContenders(t, ctx, sc.locks[0])) != 0 {
			t.Error("answered before it was gone")
		}
	})
}

// Several handles on one grant: the last release counts.
//
// Bug to avoid: a lock is only partly reentrant, and a try blocks on the
// caller's own lock (kazoo #291, #315).
func TestRetainKeepsLockUntilLastRelease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for k := range 4 {
			h := acquire(t, ctx, sc.locks[0])
			handles := []*recipes.Held{h}
			for i := range k {
				again := handles[i].Retain()
				if again.Token() != h.Token() || again.Path() != h.Path() || again.Lost() != h.Lost() {
					t.Error("the second Held has another token, path or channel, want the same grant")
				}
				handles = append(handles, again)
			}
			for i, one := range handles {
				if n := len(listContenders(t, ctx, sc.locks[0])); n != 1 {
					t.Fatalf("%d in the wait queue before release %d of %d, want 1", n, i, len(handles))
				}
				must(t, one.Verify(ctx))
				must(t, one.Release(ctx))
				must(t, one.Release(ctx)) // counts once
				wants(t, one.Err(), recipes.ErrReleased)
				if i < k {
					isHeld(t, handles[k])
				}
			}
			select {
			case <-h.Lost():
			default:
				t.Error("the grant is not lost")
			}
			if n := len(listContenders(t, ctx, sc.locks[0])); n != 0 {
				t.Fatalf("%d in the wait queue after %d releases, want none", n, len(handles))
			}
			// What has ended cannot be retained.
			dead := h.Retain()
			wants(t, dead.Err(), recipes.ErrReleased)
			must(t, dead.Release(ctx))
		}
		// Nor through a handle that was released, although another one holds.
		h := acquire(t, ctx, sc.locks[0])
		kept := h.Retain()
		must(t, h.Release(ctx))
		wants(t, h.Retain().Err(), recipes.ErrReleased)
		must(t, h.Retain().Release(ctx))
		isHeld(t, kept)
		must(t, kept.Release(ctx))
	})
}

// A loss reaches all handles, and stays a loss after the release.
func TestLossReachesAllHandles(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		again := h.Retain()
		must(t, sc.s[0].Delete(ctx, h.Path(), zk.AnyVersion))
		isLost(t, h, zk.ErrNoNode)
		isLost(t, again, zk.ErrNoNode)
		must(t, h.Release(ctx))
		must(t, again.Release(ctx))
		isLost(t, h, zk.ErrNoNode)
		isLost(t, again, zk.ErrNoNode)
		sc.suspend(t, 0)
		healCluster(sc.c)
	})
}

// HELD-L2
func TestReleaseOutlastsTheContextThatItEnds(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		sc.c.Network().Latency(time.Millisecond, time.Millisecond)
		lock := recipes.NewLock(sc.s[0], "/app/lock")
		must(t, recipes.Do(ctx, lock.Acquire, func(ctx context.Context, h *recipes.Held) error { return h.Release(ctx) }))

		rw := recipes.NewRWLock(sc.s[0], "/app/lock")
		must(t, recipes.Do(ctx, rw.Lock, func(ctx context.Context, write *recipes.Held) error {
			read, err := rw.Downgrade(ctx, write)
			if err != nil {
				return err
			}
			return read.Close()
		}))
	})
}

// Every recipe works on a fenced session. After the lock is lost, each write
// fails soon with ErrLost, and is not retried as a conflict. Reads still work
// (HELD-S6).
func TestFencedRecipesFailAfterLoss(t *testing.T) {
	reads := map[string]bool{"OpenQueue": true, "Atomically": true, "NewCache": true, "Follow": true, "NewValue": true, "Migrate": true, "NewLatch": true} // the latter two the second time
	for _, how := range []struct {
		name  string
		cause error
		lose  func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held)
	}{
		{"deleted", recipes.ErrLost, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) {
			must(t, session(t, ctx, c.Member(1)).Delete(ctx, h.Path(), zk.AnyVersion))
			must(t, c.Quiesce(ctx))
		}},
		{"expired", recipes.ErrLost, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) {
			must(t, c.Expire(ctx, h.Session()))
		}},
		{"released", recipes.ErrReleased, func(t *testing.T, ctx context.Context, c *zktest.Cluster, h *recipes.Held) { must(t, h.Release(ctx)) }},
	} {
		t.Run(how.name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				h := acquire(t, ctx, recipes.NewLock(session(t, ctx, c.Member(0)), "/right"))
				fenced := h.Fenced()
				for name, use := range uses() {
					_, err := fenced.Create(ctx, "/"+name, []byte(`"x"`), zk.Persistent)
					must(t, err)
					if err := use(ctx, fenced, "/"+name); err != nil {
						t.Errorf("%s: got %v, want no error", name, err)
					}
				}
				how.lose(t, ctx, c, h)
				time.Sleep(time.Second)
				for name, use := range uses() {
					began, err := time.Now(), error(nil)
					cost := spend(t, ctx, c, func() { err = use(ctx, fenced, "/"+name) })
					if took := time.Since(began); cost.Writes != 0 || took > 10*time.Second {
						t.Errorf("%s has cost %+v and %v, want no writes and at most 10s", name, cost, took)
					}
					if reads[name] && fenced.Err() == nil {
						must(t, err)
					} else if !errors.Is(err, how.cause) || errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("%s: got %v, want %v", name, err, how.cause)
					}
				}
			})
		})
	}
}

// A grant is force-released between its holder's writes. The first rejected
// write returns ErrLost, also if the grant has several znodes.
func TestFencedWriteDetectsLoss(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, far := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(1))
		written := int64(0)
		for i := range 60 {
			h, err := recipes.LockAll(ctx, s, "/a", "/b", "/c")
			must(t, err)
			must(t, far.Sync(ctx))
			line, err := recipes.NewLock(far, []string{"/a", "/b", "/c"}[i%3]).Contenders(ctx)
			must(t, err)
			broken := make(chan error, 1)
			go func() { broken <- recipes.NewLock(far, "/a").Break(ctx, line[0]) }()
			counter := recipes.NewCounter(h.Fenced(), "/n")
			for err == nil {
				if _, _, err = counter.Add(ctx, 1); err == nil {
					written++
				}
			}
			wants(t, err, recipes.ErrLost)
			must(t, <-broken)
			must(t, h.Close())
		}
		must(t, far.Sync(ctx))
		n, err := recipes.NewCounter(far, "/n").Get(ctx)
		must(t, err)
		if n != written {
			t.Errorf("%d were counted, and %d are there, want the same", written, n)
		}
	})
}

// Writes under nested grants depend on both. The inner grant can be released
// after the outer one is lost.
func TestNestedFencesNeedBothLocks(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, far := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(1))
		breaks := func(h *recipes.Held) {
			t.Helper()
			must(t, far.Delete(ctx, h.Path(), zk.AnyVersion))
			must(t, c.Quiesce(ctx))
		}
		for _, outer := range []bool{true, false} {
			h := acquire(t, ctx, recipes.NewLock(s, "/outer"))
			inner := acquire(t, ctx, recipes.NewLock(h.Fenced(), "/inner"))
			value := recipes.NewValue[int](inner.Fenced(), "/value")
			must(t, value.Set(ctx, 1))
			if outer {
				breaks(h)
				isHeld(t, inner)
			} else {
				breaks(inner)
				isHeld(t, h)
				must(t, recipes.NewValue[int](h.Fenced(), "/value").Set(ctx, 2))
			}
			wants(t, value.Set(ctx, 3), recipes.ErrLost)
			_, err := value.Update(ctx, func(n int) (int, error) { return n + 1, nil })
			wants(t, err, recipes.ErrLost)
			_, _, err = value.Get(ctx)
			must(t, err)
			must(t, inner.Release(ctx))
			must(t, acquire(t, ctx, recipes.NewLock(far, "/inner")).Release(ctx)) // nothing is left in its wait queue
			must(t, h.Release(ctx))
		}
		if names := below(t, ctx, c.Member(0), "/inner"); len(names) != 0 {
			t.Errorf("%q are left, want none", names)
		}
	})
}

// A queue's workers stop with the grant that fences them, and release their
// jobs. A presence under that grant can still be removed.
func TestFencedWorkStopsAfterLoss(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		h := acquire(t, ctx, recipes.NewLock(source(ctx, m), "/right"))
		presence := recipes.NewPresence(h.Fenced(), "/here", nil)
		must(t, presence.Start(ctx))
		queue := recipes.NewQueue[int](h.Fenced(), "/q")
		must(t, queue.Put(ctx, 1))
		begun, finish, done := make(chan int, 10), make(chan struct{}), make(chan error, 1)
		go func() {
			done <- queue.Work(ctx, 2, recipes.Retry[int]{}, func(_ context.Context, m *recipes.Message[int]) error {
				begun <- m.Value
				<-finish
				return nil
			})
		}()
		soon(t, "nobody works", begun)
		must(t, recipes.NewLock(source(ctx, c.Member(1)), "/right").Break(ctx, recipes.Contender{Path: h.Path(), Token: h.Token()}))
		close(finish)
		must(t, recipes.NewQueue[int](source(ctx, c.Member(1)), "/q").Put(ctx, 2)) // which wakes the other one
		wants(t, soon(t, "they work without the grant", done), recipes.ErrLost)
		for want := range 2 {
			item, err := recipes.NewQueue[int](source(ctx, c.Member(2)), "/q").Take(ctx)
			must(t, err)
			if item != want+1 {
				t.Errorf("received %d, want %d", item, want+1)
			}
		}
		wants(t, presence.Set(ctx, []byte("new")), recipes.ErrLost)
		must(t, presence.Stop(ctx))
		if names := below(t, ctx, m, "/"); slices.Contains(names, "/here") {
			t.Errorf("there are %q, want /here gone", names)
		}
	})
}
