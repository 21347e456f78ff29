// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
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

// call acquires a grant.
type call = func(ctx context.Context) (*recipes.Held, error)

// exclusion is a use of a recipe in which a holder keeps a waiter out.
type exclusion struct {
	name         string
	holds, waits func(s *zk.Session) call
	tries        func(s *zk.Session) call // the non-blocking form of waits; may be nil
	znodes       [2]int                   // of the holder, and of the waiter
	waitDir      string                   // where a foreign child may be
	waitersShare bool                     // waiters do not exclude each other
}

// calls returns list, and x.tries if there is one.
func (x exclusion) calls(list ...func(*zk.Session) call) []func(*zk.Session) call {
	if x.tries != nil {
		list = append(list, x.tries)
	}
	return list
}

func rwLock(s *zk.Session) *recipes.RWLock { return recipes.NewRWLock(s, "/app/lock/rw") }

func semaphore(s *zk.Session, limit int) *recipes.Semaphore {
	return recipes.NewSemaphore(s, "/app/lock/sem", limit)
}

func lockAll(s *zk.Session, paths ...string) call {
	return func(ctx context.Context) (*recipes.Held, error) { return recipes.LockAll(ctx, s, paths...) }
}

func units(s *zk.Session, limit, n int) call {
	return func(ctx context.Context) (*recipes.Held, error) { return semaphore(s, limit).AcquireN(ctx, n) }
}

func appLock(s *zk.Session) *recipes.Lock { return recipes.NewLock(s, "/app/lock") }

var exclusions = []exclusion{
	{
		name:   "a lock",
		holds:  func(s *zk.Session) call { return appLock(s).Acquire },
		waits:  func(s *zk.Session) call { return appLock(s).Acquire },
		tries:  func(s *zk.Session) call { return appLock(s).TryAcquire },
		znodes: [2]int{1, 1}, waitDir: "/app/lock",
	},
	{
		name:   "a reader waits for a writer",
		holds:  func(s *zk.Session) call { return rwLock(s).Lock },
		waits:  func(s *zk.Session) call { return rwLock(s).RLock },
		tries:  func(s *zk.Session) call { return rwLock(s).TryRLock },
		znodes: [2]int{1, 1}, waitDir: "/app/lock/rw", waitersShare: true,
	},
	{
		name:   "a writer waits for a reader",
		holds:  func(s *zk.Session) call { return rwLock(s).RLock },
		waits:  func(s *zk.Session) call { return rwLock(s).Lock },
		tries:  func(s *zk.Session) call { return rwLock(s).TryLock },
		znodes: [2]int{1, 1}, waitDir: "/app/lock/rw",
	},
	{
		name: "a writer waits for one that was downgraded",
		holds: func(s *zk.Session) call {
			return func(ctx context.Context) (*recipes.Held, error) {
				h, err := rwLock(s).Lock(ctx)
				if err != nil {
					return nil, err
				}
				return rwLock(s).Downgrade(ctx, h)
			}
		},
		waits:  func(s *zk.Session) call { return rwLock(s).Lock },
		tries:  func(s *zk.Session) call { return rwLock(s).TryLock },
		znodes: [2]int{1, 1}, waitDir: "/app/lock/rw",
	},
	{
		name:   "all locks wait for one of them",
		holds:  func(s *zk.Session) call { return lockAll(s, "/app/lock/a", "/app/lock/c") },
		waits:  func(s *zk.Session) call { return lockAll(s, "/app/lock/d", "/app/lock/b", "/app/lock/c") },
		znodes: [2]int{2, 3}, waitDir: "/app/lock/c",
	},
	{
		name:   "a semaphore of one",
		holds:  func(s *zk.Session) call { return semaphore(s, 1).Acquire },
		waits:  func(s *zk.Session) call { return semaphore(s, 1).Acquire },
		tries:  func(s *zk.Session) call { return semaphore(s, 1).TryAcquire },
		znodes: [2]int{1, 1}, waitDir: "/app/lock/sem/locks",
	},
	{
		name:   "several units of a semaphore",
		holds:  func(s *zk.Session) call { return units(s, 4, 3) },
		waits:  func(s *zk.Session) call { return units(s, 4, 2) },
		znodes: [2]int{3, 1}, waitDir: "/app/lock/sem/locks",
	},
}

// joins starts a call and returns once its znodes are in the wait queue.
func (sc *scene) joins(t *testing.T, ctx context.Context, i, znodes int, fn call) <-chan attempt {
	t.Helper()
	must(t, sc.c.Quiesce(ctx))
	n := sc.c.Member(sc.at[i]).Stats().Ephemerals
	done := start(ctx, fn)
	eventually(t, "nobody has joined the wait queue", func() bool { return sc.c.Member(sc.at[i]).Stats().Ephemerals >= n+znodes })
	synctest.Wait()
	return done
}

// znodes are the ephemerals of session i, by path, as the ensemble has them.
func (sc *scene) znodes(t *testing.T, ctx context.Context, i int) (list []zk.Znode) {
	t.Helper()
	must(t, sc.s[1].Sync(ctx))
	must(t, sc.c.Member(sc.at[1]).View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk("/") {
			if err != nil {
				return err
			}
			if z.Stat.EphemeralOwner == sc.s[i].ID() {
				list = append(list, z)
			}
		}
		return nil
	}))
	return list
}

func (sc *scene) none(t *testing.T, ctx context.Context, i int) {
	t.Helper()
	eventually(t, "something of it is left", func() bool { return len(sc.znodes(t, ctx, i)) == 0 })
}

// grantReactions is the table "What happens by default" of
// docs/internals/spec/recipes.md, for every kind of waiter and holder. The events hit the
// first session.
//
// Bug to avoid: a release fails where the directory is empty (CURATOR-307).
var grantReactions = []struct {
	event string
	who   string
	fn    func(t *testing.T, ctx context.Context, sc *scene, x exclusion)
}{
	{"session suspended", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		place := sc.znodes(t, ctx, 0)
		sc.suspend(t, 0)
		waiting(t, next)
		healCluster(sc.c)
		sc.active(t, 0)
		waiting(t, next)
		if now := sc.znodes(t, ctx, 0); len(now) != len(place) || now[0].Path != place[0].Path {
			t.Fatalf("in the wait queue: %+v, want %+v", now, place)
		}
		must(t, h.Release(ctx))
		must(t, granted(t, next).Release(ctx))
	}},
	{"session suspended", "is next", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		muteMember(sc.c, sc.at[0]) // its heartbeats do not arrive
		eventually(t, "not suspended", func() bool { return sc.s[0].State() == zk.StateSuspended })
		must(t, h.Release(ctx))
		waiting(t, next)
		healCluster(sc.c)
		must(t, granted(t, next).Release(ctx))
	}},
	{"session suspended", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		sc.suspend(t, 0)
		isLost(t, h, zk.ErrSuspended)
		waiting(t, next)
		healCluster(sc.c)
		sc.active(t, 0)
		must(t, sc.s[0].Err())
		isLost(t, h, zk.ErrSuspended) // permanently
		must(t, granted(t, next).Release(ctx))
		sc.none(t, ctx, 0)
	}},
	{"session expired", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		must(t, sc.c.Expire(ctx, sc.s[0]))
		synctest.Wait()
		select {
		case a := <-next: // at once, no time has passed since
			wants(t, a.err, zk.ErrSessionExpired)
		default:
			t.Fatal("it waits although its session is over")
		}
		isHeld(t, h)
		must(t, h.Release(ctx))
	}},
	{"session expired", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		lostAt := stopwatch(h.Lost())
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		over := sc.c.Expire(ctx, sc.s[0])
		a := soon(t, "not granted", next)
		must(t, errors.Join(over, a.err))
		if end := lostAt(); end.After(a.at) { // HELD-S1
			t.Fatalf("granted at %v, lost at %v, want the loss first", a.at, end)
		}
		isLost(t, h, zk.ErrSuspended)
		if a.h.Token() <= h.Token() { // HELD-S2
			t.Errorf("token %v after %v, want a greater one", a.h.Token(), h.Token())
		}
		must(t, h.Release(ctx)) // there is nothing to release, and that is no error
		must(t, a.h.Release(ctx))
	}},
	{"leader changes", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		watches := sc.c.Member(sc.at[0]).Stats().Watches
		for range 3 {
			must(t, sc.c.Member(sc.at[0]).TransferLeadership(ctx, ""))
			waiting(t, next)
			isHeld(t, h)
			must(t, h.Verify(ctx))
		}
		if n := sc.c.Member(sc.at[0]).Stats().Watches; n != watches { // P17
			t.Errorf("%d watches, want %d as before", n, watches)
		}
		must(t, h.Release(ctx))
		must(t, granted(t, next).Release(ctx))
	}},
	{"leader crashes", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		s, err := newSession(ctx, sc.c.Member(sc.at[0]), zk.SessionConfig{Timeout: 10 * time.Second}) // elections take less
		must(t, err)
		h := granted(t, start(ctx, x.holds(s)))
		l := leader(t, ctx, sc.c)
		must(t, crashMember(sc.c, l))
		if leader(t, ctx, sc.c) == l {
			t.Fatal("the leader is the same, want another")
		}
		must(t, h.Verify(ctx))
		isHeld(t, h)
		must(t, sc.c.Restart(ctx, l))
		must(t, sc.c.Member(l).Ready(ctx))
		isHeld(t, h)
		must(t, h.Release(ctx))
	}},
	{"no quorum", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
		time.Sleep(30 * time.Second)
		if sc.s[0].State() != zk.StateSuspended {
			t.Fatalf("got %v, want a suspended session", sc.s[0].State())
		}
		waiting(t, next)
		healCluster(sc.c)
		must(t, h.Release(ctx))
		must(t, granted(t, next).Release(ctx))
	}},
	{"no quorum", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		deadline := sc.s[0].Deadline()
		partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
		soon(t, "not lost", h.Lost())
		if time.Now().After(deadline.Add(sc.s[0].Timeout())) { // HELD-L1; a renewal may have been in flight
			t.Errorf("lost %v after the lease it had when the quorum was lost, want at most %v", time.Since(deadline), sc.s[0].Timeout())
		}
		isLost(t, h, zk.ErrSuspended)
		waiting(t, next)
		if n := sc.c.Member(sc.at[1]).Stats().Ephemerals; n != x.znodes[0]+x.znodes[1] {
			t.Errorf("%d znodes, want %d: none is deleted without a quorum", n, x.znodes[0]+x.znodes[1])
		}
		healCluster(sc.c)
		must(t, granted(t, next).Release(ctx))
	}},
	{"ctx is canceled", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		for _, cut := range []bool{false, true} {
			h := granted(t, start(ctx, x.holds(sc.s[1])))
			some, cancel := context.WithCancelCause(ctx)
			next := sc.joins(t, some, 0, x.znodes[1], x.waits(sc.s[0]))
			after := sc.joins(t, ctx, 2, x.znodes[1], x.waits(sc.s[2]))
			if cut {
				isolateMember(sc.c, sc.at[0])
			}
			cancel(zk.ErrNotMember)
			began := time.Now()
			a := soon(t, "still waiting", next)
			wants(t, a.err, context.Canceled, zk.ErrNotMember)
			if a.at != began {
				t.Error("the call returned later, want it to return at once")
			}
			waiting(t, after)
			must(t, h.Release(ctx))
			if cut {
				time.Sleep(time.Second)
				if !x.waitersShare {
					waiting(t, after) // the canceled waiter cannot delete its znode yet
				}
				healCluster(sc.c)
			}
			must(t, granted(t, after).Release(ctx)) // it has left nothing that blocks
			sc.none(t, ctx, 0)
		}
	}},
	{"ctx is canceled", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		for _, get := range x.calls(x.holds) {
			some, cancel := context.WithCancel(ctx)
			h := granted(t, start(some, get(sc.s[0])))
			cancel()
			time.Sleep(2 * sc.s[0].Timeout())
			isHeld(t, h)
			must(t, h.Verify(ctx))
			must(t, h.Release(ctx))
		}
	}},
	{"holder's process dies", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		began := time.Now()
		must(t, crashMember(sc.c, sc.at[0]))
		h := granted(t, next)
		if took := time.Since(began); took < sc.s[0].Timeout()/2 || took > 3*sc.s[0].Timeout() {
			t.Errorf("granted after %v, its timeout is %v, want half to three times that", took, sc.s[0].Timeout())
		}
		must(t, h.Release(ctx))
	}},
	{"waiter's process dies", "waits behind", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		after := sc.joins(t, ctx, 2, x.znodes[1], x.waits(sc.s[2]))
		must(t, crashMember(sc.c, sc.at[0]))
		must(t, h.Release(ctx))
		must(t, granted(t, after).Release(ctx))
	}},
	{"holder's session closes", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		began := time.Now()
		must(t, sc.s[0].Close())
		isLost(t, h, zk.ErrClosed)
		n := granted(t, next)
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("granted after %v, want at most 200ms", took)
		}
		must(t, n.Release(ctx))
	}},
	{"waiter's session closes", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		must(t, sc.s[0].Close())
		wants(t, soon(t, "still waiting", next).err, zk.ErrClosed)
		must(t, h.Release(ctx))
	}},
	{"operator deletes a znode", "waits", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		for i := range x.znodes[1] {
			h := granted(t, start(ctx, x.holds(sc.s[1])))
			next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
			must(t, sc.s[1].Delete(ctx, sc.znodes(t, ctx, 0)[i].Path, zk.AnyVersion))
			wants(t, soon(t, "still waiting", next).err, recipes.ErrBroken)
			isHeld(t, h)
			sc.none(t, ctx, 0) // nothing of it is left, and it did not join again at the end
			must(t, h.Release(ctx))
		}
	}},
	{"operator deletes a znode", "holds", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		for i := range x.znodes[0] {
			h := granted(t, start(ctx, x.holds(sc.s[0])))
			next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
			must(t, sc.s[0].Delete(ctx, sc.znodes(t, ctx, 0)[i].Path, zk.AnyVersion)) // acknowledged once it is applied here
			isLost(t, h, zk.ErrNoNode)                                                // HELD-L1
			_, err := sc.s[1].Txn(ctx, h.Guards()...)
			wants(t, err, zk.ErrGuard) // HELD-S3: of whichever znode
			wants(t, h.Verify(ctx), recipes.ErrLost)
			n := granted(t, next)       // what is left of it was deleted too
			if n.Token() <= h.Token() { // HELD-S2
				t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
			}
			sc.none(t, ctx, 0)
			must(t, h.Release(ctx))
			isHeld(t, n) // HELD-S4
			must(t, n.Release(ctx))
		}
	}},
	{"operator deletes the parent", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		after := sc.joins(t, ctx, 2, x.znodes[1], x.waits(sc.s[2]))
		must(t, sc.s[0].DeleteTree(ctx, "/app"))
		isLost(t, h, zk.ErrNoNode)
		wants(t, soon(t, "still waiting", next).err, recipes.ErrBroken)
		wants(t, soon(t, "still waiting", after).err, recipes.ErrBroken)
		n := granted(t, start(ctx, x.holds(sc.s[0])))
		if seq, _ := zk.Sequence(n.Path()); seq > int64(x.znodes[0]) {
			t.Errorf("path %s, want a sequence number of at most %d", n.Path(), x.znodes[0])
		}
		if n.Token() <= h.Token() { // HELD-S2: sequence numbers begin again, tokens do not
			t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
		}
		must(t, n.Release(ctx))
	}},
	{"foreign child", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		if path, ok := strings.CutSuffix(x.waitDir, "/locks"); ok {
			containers(t, ctx, sc.s[2], path) // a semaphore writes its limit there
		}
		foreign := func(name string) {
			_, err := sc.s[2].Create(ctx, x.waitDir+"/"+name, nil, zk.Ephemeral|zk.Sequential|zk.Parents)
			must(t, err)
		}
		foreign("x-")
		h := granted(t, start(ctx, x.holds(sc.s[0])))
		foreign("_c_")
		next := sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		foreign("lock-")
		isHeld(t, h)
		must(t, h.Release(ctx))
		must(t, granted(t, next).Release(ctx))
		if x.tries != nil {
			h := granted(t, start(ctx, x.tries(sc.s[1])))
			must(t, h.Release(ctx))
			h = granted(t, start(ctx, x.holds(sc.s[0])))
			must(t, sc.c.Quiesce(ctx))
			_, err := x.tries(sc.s[1])(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			sc.none(t, ctx, 1)
			must(t, h.Release(ctx))
		}
		must(t, sc.s[2].Close())
	}},
	{"snapshot installed", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		h := granted(t, start(ctx, x.holds(sc.s[1])))
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		leaveBehind(t, ctx, sc.c, sc.at[0], sc.s[1], func() { must(t, h.Release(ctx)) })
		healCluster(sc.c)
		must(t, granted(t, next).Release(ctx)) // WT-35: it was the release that the snapshot brought
	}},
	{"restored from a backup", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		before := granted(t, start(ctx, x.holds(sc.s[1])))
		must(t, sc.c.Quiesce(ctx))
		var backup bytes.Buffer
		_, err := sc.c.Member(sc.at[1]).Backup(ctx, &backup)
		must(t, err)
		next := sc.joins(t, ctx, 0, x.znodes[1], x.waits(sc.s[0]))
		must(t, sc.c.Member(sc.at[2]).Restore(ctx, &backup))
		wants(t, soon(t, "still waiting", next).err, zk.ErrSessionExpired) // all sessions end
		soon(t, "not lost", before.Lost())
		wants(t, before.Err(), recipes.ErrLost) // by the deletion of its znode or the end of its session, whichever it sees first
		for _, s := range sc.s {
			wants(t, soon(t, "still alive", start(ctx, x.waits(s))).err, zk.ErrSessionExpired)
		}
		s, err := source(ctx, sc.c.Member(sc.at[1])).Session(ctx)
		must(t, err)
		n := granted(t, start(ctx, x.holds(s))) // the backup's ephemerals do not come back: nobody is in the way
		if n.Token() <= before.Token() {        // HELD-S2
			t.Errorf("token %v after %v, want a greater one", n.Token(), before.Token())
		}
		_, err = s.Txn(ctx, before.Guards()...)
		wants(t, err, zk.ErrGuard) // HELD-S3
		must(t, before.Release(ctx))
		must(t, n.Verify(ctx)) // HELD-S4
		must(t, n.Release(ctx))
	}},
	{"whole ensemble restarts", "both", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		granted(t, start(ctx, x.holds(sc.s[0])))
		sc.joins(t, ctx, 1, x.znodes[1], x.waits(sc.s[1]))
		for _, m := range sc.at {
			must(t, crashMember(sc.c, m))
		}
		for _, m := range sc.at {
			must(t, sc.c.Restart(ctx, m))
		}
		for _, m := range sc.at {
			must(t, sc.c.Member(m).Ready(ctx))
		}
		h := granted(t, start(ctx, x.waits(session(t, ctx, sc.c.Member(sc.at[1]))))) // the dead holders' grants are freed
		must(t, h.Release(ctx))
	}},
	{"free or not", "tries", func(t *testing.T, ctx context.Context, sc *scene, x exclusion) {
		if x.tries == nil {
			return
		}
		for range 2 {
			h := granted(t, start(ctx, x.holds(sc.s[1])))
			must(t, sc.c.Quiesce(ctx))
			holdClients(sc.c)
			writes := sc.c.Member(sc.at[0]).Stats().Writes
			_, err := x.tries(sc.s[0])(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			if n := sc.c.Member(sc.at[0]).Stats().Writes - writes; n != 0 { // LOCK-S3: nothing to leave behind
				t.Errorf("%d writes, want none", n)
			}
			moveClients(sc.c)
			must(t, h.Release(ctx))
			h = granted(t, start(ctx, x.tries(sc.s[0])))
			must(t, h.Release(ctx))
		}
	}},
}

// some thins out a table of recipes by events. Each event runs with one recipe
// by default, and with all in the long form.
func some(recipe, event int) bool {
	return *full || (recipe+event)%testsize.Pick(len(exclusions), 1) == 0
}

func TestGrantReactions(t *testing.T) {
	for i, x := range exclusions {
		for j, r := range grantReactions {
			if !some(i, j) {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s, who %s", x.name, r.event, r.who), func(t *testing.T) {
				testsize.LongUnless(t, r.event != "whole ensemble restarts")
				onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
					r.fn(t, ctx, sc, x)
				})
			})
		}
	}
}

// Wherever ctx is canceled, the call returns a grant or an error, and an error
// leaves no znode.
//
// Bug to avoid: a call returns no error although its context is done
// (etcd #10111).
func TestGrantCanceledAtEachStep(t *testing.T) {
	step := testsize.Pick[time.Duration](7500, 1500) * time.Microsecond
	for _, x := range exclusions {
		t.Run(x.name, func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				for _, busy := range []bool{false, true} {
					for i, get := range x.calls(x.holds, x.waits) {
						var h *recipes.Held
						if busy {
							h = granted(t, start(ctx, x.holds(sc.s[1])))
						}
						sc.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
						outcomes := map[bool]int{}
						for d := time.Duration(0); d < 60*time.Millisecond; d += step {
							some, cancel := context.WithTimeout(ctx, d)
							got, err := get(sc.s[0])(some)
							cancel()
							if (got == nil) == (err == nil) {
								t.Fatalf("cut after %v: %v and %v, want either a grant or an error", d, got, err)
							}
							if err == nil {
								if busy && i > 0 { // holders may share, as readers do
									t.Fatal("granted while another holds it")
								}
								must(t, got.Release(ctx))
							} else if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, recipes.ErrNotAcquired) {
								t.Fatalf("cut after %v: %v, want DeadlineExceeded or ErrNotAcquired", d, err)
							}
							outcomes[err == nil]++
						}
						healCluster(sc.c)
						if outcomes[false] == 0 || !busy && outcomes[true] == 0 {
							t.Errorf("outcomes %v, want some failures and, unless the lock is busy, some grants", outcomes)
						}
						sc.none(t, ctx, 0) // SEM-L2: neither a place in the wait queue nor a lease
						if busy {
							must(t, h.Verify(ctx))
							must(t, h.Release(ctx))
						}
					}
				}
			})
		})
	}
}

// Whichever reply is lost, there is one contender, and the call knows it.
//
// Bug to avoid: a create is committed, its answer is lost, and the orphaned
// znode blocks everyone (CURATOR-45, CURATOR-79, samuel/go-zookeeper PR #237,
// accumulo #637).
func TestGrantSurvivesLostReplies(t *testing.T) {
	for _, x := range exclusions {
		t.Run(x.name, func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				for n := range 6 {
					for i, get := range x.calls(x.holds) {
						sc.c.DropForwards(sc.at[0], n)
						h, err := get(sc.s[0])(ctx)
						must(t, err)
						must(t, sc.c.Quiesce(ctx))
						list := sc.znodes(t, ctx, 0)
						if len(list) != x.znodes[i] || !slices.Contains(slices.Collect(paths(list)), h.Path()) || h.Verify(ctx) != nil { // P3
							t.Fatalf("%d replies lost: holds %s, znodes %+v, want %d znodes, among them that of a grant that verifies", n, h.Path(), list, x.znodes[i])
						}
						sc.c.DropForwards(sc.at[0], n)
						must(t, h.Release(ctx))
						sc.c.DropForwards(sc.at[0], 0)
						if left := sc.znodes(t, ctx, 0); len(left) != 0 {
							t.Fatalf("%d replies lost: left %+v, want none", n, left)
						}
					}
				}
			})
		})
	}
}

// lockFaults is what can go wrong during a call. The first session is the
// victim, and the third one's member leads. nil cancels the call.
var lockFaults = map[string]func(t *testing.T, ctx context.Context, sc *scene, r *rand.Rand){
	"suspend": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
		for sc.s[0].State() == zk.StateActive {
			time.Sleep(10 * time.Millisecond)
		}
	},
	"isolate": func(t *testing.T, ctx context.Context, sc *scene, r *rand.Rand) {
		isolateMember(sc.c, sc.at[0])
		time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
	},
	"isolate until it is expired": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		isolateMember(sc.c, sc.at[0])
		time.Sleep(3 * sc.s[0].Timeout())
	},
	"expire": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) { must(t, sc.c.Expire(ctx, sc.s[0])) },
	"crash the leader": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		l := sc.at[2]
		must(t, crashMember(sc.c, l))
		leader(t, ctx, sc.c)
		must(t, sc.c.Restart(ctx, l))
		must(t, sc.c.Member(l).Ready(ctx))
	},
	"lose replies": func(_ *testing.T, _ context.Context, sc *scene, r *rand.Rand) {
		sc.c.DropForwards(sc.at[0], 1+r.IntN(4))
	},
	"change leader": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		sc.c.Member(sc.at[0]).TransferLeadership(ctx, "")
	},
	"cancel": nil,
	"delete a znode": func(t *testing.T, ctx context.Context, sc *scene, r *rand.Rand) {
		if list := sc.znodes(t, ctx, 0); len(list) > 0 {
			z := list[r.IntN(len(list))]
			must(t, recipes.NewLock(sc.s[1], "/x").Break(ctx, recipes.Contender{Path: z.Path, Token: zk.Token(z.Stat.Czxid)}))
		}
	},
	"delete the parent": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		if err := sc.s[1].DeleteTree(ctx, "/app/lock"); err != nil && !errors.Is(err, zk.ErrNoNode) {
			t.Errorf("got %v, want no error or ErrNoNode", err)
		}
	},
	"snapshot": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand) {
		isolateMember(sc.c, sc.at[0])
		forceSnapshot(t, ctx, sc.c, sc.at[0], sc.s[1])
	},
}

// faultScene returns a scene for lockFaults. The leader hosts no session, so it
// can crash.
func faultScene(t *testing.T, ctx context.Context, c *zktest.Cluster) *scene {
	t.Helper()
	at := follower(t, ctx, c)
	sc := &scene{c: c, at: [3]int{at, (at + 1) % 3, (at + 2) % 3}}
	if leader(t, ctx, c) == sc.at[1] {
		sc.at[1], sc.at[2] = sc.at[2], sc.at[1]
	}
	for i := range sc.s {
		s, err := newSession(ctx, c.Member(sc.at[min(i, 1)]), zk.SessionConfig{Timeout: time.Duration(min(i, 1)) * time.Minute})
		must(t, err)
		sc.s[i], sc.locks[i] = s, appLock(s)
	}
	return sc
}

// Whatever fails at any step of any call, the result is a grant or an error. No
// two grants are valid at once, waiters are granted, and nothing is left.
func TestGrantSurvivesFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	rounds := size(20, 1)
	for i, x := range exclusions {
		for j, name := range slices.Sorted(maps.Keys(lockFaults)) {
			fault := lockFaults[name]
			if !some(i, j) {
				continue
			}
			t.Run(x.name+"/"+name, func(t *testing.T) {
				bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 3 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					operator := strings.HasPrefix(name, "delete")
					for round := range 4 * rounds {
						what := []string{"hold", "wait", "wait for who leaves", "release"}[round%4]
						r := rand.New(rand.NewPCG(uint64(round), uint64(len(name)+100*len(x.name))))
						sc := faultScene(t, ctx, c)
						var competitor, mine *recipes.Held
						call := x.holds(sc.s[0])
						switch what {
						case "wait", "wait for who leaves":
							call, competitor = x.waits(sc.s[0]), granted(t, start(ctx, x.holds(sc.s[1])))
						case "release":
							mine = granted(t, start(ctx, x.holds(sc.s[0])))
							call = func(ctx context.Context) (*recipes.Held, error) { return nil, mine.Release(ctx) }
						}
						must(t, c.Quiesce(ctx))
						c.Network().Latency(0, 3*time.Millisecond)
						some, cancel := context.WithCancel(ctx)
						done := start(some, call)
						time.Sleep(time.Duration(r.IntN(15000)) * time.Microsecond)
						if what == "wait for who leaves" { // at any step
							left := start(ctx, func(ctx context.Context) (*recipes.Held, error) { return nil, competitor.Release(ctx) })
							time.Sleep(time.Duration(r.IntN(15000)) * time.Microsecond)
							defer func() { must(t, soon(t, "not released", left).err) }()
						}
						if fault == nil {
							cancel()
						} else {
							fault(t, ctx, sc, r)
						}
						healCluster(c)
						if competitor != nil {
							must(t, competitor.Release(ctx))
						}
						a := soon(t, what+" hangs", done)
						cancel()
						if what != "release" && (a.h == nil) == (a.err == nil) {
							t.Fatalf("got %v and %v, want either a grant or an error", a.h, a.err)
						}
						if err := a.err; err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, zk.ErrSessionExpired) &&
							!(operator && (errors.Is(err, recipes.ErrBroken) || errors.Is(err, recipes.ErrLost))) {
							t.Errorf("%s: got %v, want no error, unless an operator has interfered", what, err)
						}
						if mine != nil && fault != nil && a.err != nil {
							t.Errorf("release: %v", a.err)
						}
						if mine != nil && mine.Valid() { // HELD-S5
							t.Error("the grant is valid after its release, want it invalid")
						}
						must(t, c.Quiesce(ctx))
						if a.h != nil && a.h.Valid() { // a client that moves hears of a deletion after its member
							must(t, a.h.Session().Sync(ctx))
							synctest.Wait()
						}
						if a.h != nil && a.h.Valid() {
							must(t, a.h.Verify(ctx))
						}
						next := start(ctx, x.waits(sc.s[1]))
						if a.h != nil {
							if a.h.Valid() && what == "hold" {
								waiting(t, next) // HELD-S1
							}
							must(t, a.h.Release(ctx))
						}
						last := granted(t, next)
						for _, earlier := range []*recipes.Held{competitor, mine, a.h} {
							if earlier != nil && earlier.Token() >= last.Token() { // HELD-S2
								t.Errorf("token %v after %v, want a greater one", last.Token(), earlier.Token())
							}
						}
						must(t, last.Release(ctx))
						sc.none(t, ctx, 0)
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

// The leader dies after it has committed, before the reply: each write of each
// recipe takes effect once (P3).
func TestGrantWritesOnceWhenLeaderDies(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := newSession(ctx, c.Member(0), zk.SessionConfig{Timeout: 30 * time.Second}) // elections take less
		must(t, err)
		const other = "/app/other"
		shared := &recipes.Semaphore{Session: s, Path: "/app/shared", Limit: 1, SharedLimit: true}
		lease := recipes.NewTimedLease(s, "/app/timed", "a", time.Hour)
		var h, in *recipes.Held
		got := func(fn call) func() error {
			return func() (err error) { h, err = fn(ctx); return err }
		}
		release := func() error { return h.Release(ctx) }
		for _, w := range []struct {
			name       string
			call       func() error
			ephemerals int // afterwards
		}{
			{"write lock", got(rwLock(s).Lock), 1},
			{"downgrade", func() (err error) { h, err = rwLock(s).Downgrade(ctx, h); return err }, 1},
			{"release of a read lock", release, 0},
			{"try read lock", got(rwLock(s).TryRLock), 1},
			{"release of a read lock", release, 0},
			{"lock all", got(lockAll(s, other+"/a", other+"/b")), 2},
			{"release of all", release, 0},
			{"limit", func() error { return shared.SetLimit(ctx, 3) }, 0},
			{"units", got(func(ctx context.Context) (*recipes.Held, error) { return shared.AcquireN(ctx, 3) }), 3},
			{"joining, the limit raised", func() error {
				in = h
				next := start(ctx, shared.Acquire)
				eventually(t, "not in the wait queue", func() bool { return c.Member(0).Stats().Ephemerals == 4 })
				must(t, shared.SetLimit(ctx, 4))
				a := <-next
				h = a.h
				return a.err
			}, 4},
			{"release of a unit", release, 3},
			{"release of units", func() error { return in.Release(ctx) }, 0},
			{"timed lease", got(lease.Try), 0},
			{"renewal", got(lease.Try), 0},
			{"release of a lease", release, 0},
			{"try a unit", got(shared.TryAcquire), 1},
			{"revoke", func() error {
				return recipes.Revoke(ctx, s, recipes.Contender{Path: h.Path(), Token: h.Token()})
			}, 1},
			{"release of a unit", release, 0},
		} {
			leaderDiesAfterCommit(t, ctx, c, w.name, w.call)
			if n := c.Member(1).Stats().Ephemerals; n != w.ephemerals {
				t.Errorf("%s: %d ephemerals, want %d", w.name, n, w.ephemerals)
			}
			if st, ok, err := s.Exists(ctx, "/app/timed/lease_holder"); err != nil || w.name == "renewal" && (!ok || st.Version != 1) || w.name == "release of a lease" && ok {
				t.Errorf("%s: version %d of the lease, there: %v, %v, want version 1 after a renewal and no lease after a release", w.name, st.Version, ok, err)
			}
		}
		must(t, s.Delete(ctx, shared.Path+"/leases", zk.AnyVersion))
		must(t, s.DeleteTree(ctx, shared.Path))
		residue(t, ctx, c, "/")
	})
}

// Any session can revoke any grant. The holder is notified at once (REV-L1),
// and keeps the grant (REV-S1).
func TestEveryGrantCanBeRevoked(t *testing.T) {
	for _, x := range exclusions {
		t.Run(x.name, func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				for i := range x.znodes[0] { // whichever of its znodes
					h := granted(t, start(ctx, x.holds(sc.s[0])))
					revoked := h.Revoked()
					z := sc.znodes(t, ctx, 0)[i]
					began := time.Now()
					must(t, recipes.Revoke(ctx, sc.s[1], recipes.Contender{Path: z.Path, Token: zk.Token(z.Stat.Czxid)}))
					must(t, sc.c.Quiesce(ctx))
					synctest.Wait()
					select {
					case <-revoked: // REV-L1
					default:
						t.Fatal("the grant is not revoked")
					}
					if took := time.Since(began); took > time.Second {
						t.Errorf("revoked after %v, want at most 1s", took)
					}
					time.Sleep(2 * sc.s[0].Timeout())
					isHeld(t, h) // REV-S1
					must(t, h.Verify(ctx))
					must(t, h.Release(ctx))
				}
			})
		})
	}
}

// The costs match the comments of the recipes.
func TestGrantCosts(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		costs := sc.costs(t, ctx)
		watches := func(what string, want int64) {
			t.Helper()
			if n := sc.total().Watches; n != want {
				t.Errorf("%s: %d watches, want %d", what, n, want)
			}
		}
		rw, other := rwLock(sc.s[0]), rwLock(sc.s[1])
		var h, h2 *recipes.Held
		get := func(fn call) func() {
			return func() {
				var err error
				h, err = fn(ctx)
				must(t, err)
			}
		}
		release := func() { must(t, h.Release(ctx)) }
		for what, fn := range map[string]call{
			"read lock": rw.RLock, "write lock": rw.Lock, "all of three": lockAll(sc.s[0], "/app/lock/a", "/app/lock/b", "/app/lock/c"),
			"a unit": semaphore(sc.s[0], 5).Acquire, "three units": units(sc.s[0], 5, 3), "try a unit": semaphore(sc.s[0], 5).TryAcquire,
			"try read lock": rw.TryRLock, "try write lock": rw.TryLock,
		} {
			costs(what, 1, 0, 12, get(fn))
			costs("release "+what, 1, 0, 0, release)
		}
		get(rw.Lock)()
		costs("busy try to read", 0, 1, 8, func() { _, err := other.TryRLock(ctx); wants(t, err, recipes.ErrNotAcquired) })
		costs("busy try to write", 0, 1, 8, func() { _, err := other.TryLock(ctx); wants(t, err, recipes.ErrNotAcquired) })
		var next <-chan attempt
		costs("a reader joins", 1, 0, 5, func() { next = sc.joins(t, ctx, 1, 1, other.RLock) })
		watches("a reader waits", 3) // the holder's, two of the waiter
		costs("downgrade, and the reader goes in", 1, 0, 8, func() {
			var err error
			h, err = rw.Downgrade(ctx, h)
			must(t, err)
			h2 = granted(t, next)
		})
		release()
		must(t, h2.Release(ctx))

		one := func(i int) *recipes.Semaphore { return recipes.NewSemaphore(sc.s[i], "/app/lock/one", 1) }
		sem := one(0)
		get(sem.Acquire)()
		costs("busy try of a unit", 0, 1, 8, func() { _, err := sem.TryAcquire(ctx); wants(t, err, recipes.ErrNotAcquired) })
		costs("joining the wait queue for a unit", 1, 0, 12, func() { next = sc.joins(t, ctx, 1, 1, one(1).Acquire) })
		watches("a unit is waited for", 4) // the holder's, three of the first waiter
		after := sc.joins(t, ctx, 2, 1, one(2).Acquire)
		watches("a unit is waited for by two", 6)       // and two of the other one
		costs("hand-over of a unit", 2, 0, 16, func() { // the release, and the lease of the first waiter
			release()
			h = granted(t, next)
		})
		release()
		must(t, granted(t, after).Release(ctx))
		watches("nobody is left", 0)

		get(lockAll(sc.s[0], "/app/lock/a", "/app/lock/b", "/app/lock/c"))()
		costs("joining three lines", 1, 0, 12+graceWatches(3), func() { next = sc.joins(t, ctx, 1, 3, lockAll(sc.s[1], "/app/lock/a", "/app/lock/b", "/app/lock/c")) })
		watches("three locks are waited for", 9+graceWatches(3)) // the holder's, two for each path
		costs("hand-over of three locks", 1, 0, 12, func() {
			release()
			h = granted(t, next)
		})
		watches("three locks are held", 3)
		release()

		shared := &recipes.Semaphore{Session: sc.s[0], Path: "/app/shared", SharedLimit: true}
		must(t, shared.SetLimit(ctx, 1))
		must(t, shared.SetLimit(ctx, 2)) // creates keep
		costs("a limit", 1, 0, 1, func() { must(t, shared.SetLimit(ctx, 3)) })

		lease := recipes.NewTimedLease(sc.s[0], "/app/lock/timed", "a", time.Hour)
		costs("a timed lease", 1, 0, 6, get(lease.Try))
		watches("a timed lease is held", 1)
		costs("renewal of a timed lease", 1, 0, 4, get(lease.Try))
		costs("busy try of a timed lease", 0, 1, 6, func() {
			_, err := recipes.NewTimedLease(sc.s[1], "/app/lock/timed", "b", time.Hour).Try(ctx)
			wants(t, err, recipes.ErrNotAcquired)
		})
		costs("release of a timed lease", 1, 0, 0, release)
	})
}

// Bad arguments are refused with a typed error, before anything is written.
func TestGrantRejectsBadArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		rw := recipes.NewRWLock(s, "/l")
		read, err := rw.RLock(ctx)
		must(t, err)
		alone, err := recipes.NewRWLock(s, "/other").Lock(ctx)
		must(t, err)
		lock, err := recipes.NewLock(s, "/m").Acquire(ctx)
		must(t, err)
		write, err := recipes.NewRWLock(s, "/w").Lock(ctx)
		must(t, err)
		kept := write.Retain()
		holdClients(c)
		before := c.Member(0).Stats().Writes
		down := func(l *recipes.RWLock, ctx context.Context, h *recipes.Held) error {
			_, err := l.Downgrade(ctx, h)
			return err
		}
		take := func(m *recipes.Semaphore, n int) error { _, err := m.AcquireN(ctx, n); return err }
		try := func(l *recipes.TimedLease) error { _, err := l.Try(ctx); return err }
		all := func(ctx context.Context, src zk.SessionSource, paths ...string) error {
			_, err := recipes.LockAll(ctx, src, paths...)
			return err
		}
		sem := recipes.NewSemaphore(s, "/s", 2)
		shared := &recipes.Semaphore{Session: s, Path: "/s", SharedLimit: true}
		for what, err := range map[string]error{
			"upgrade":                      down(rw, ctx, read),
			"downgrade of another path":    down(rw, ctx, alone),
			"downgrade of a lock":          down(recipes.NewRWLock(s, "/m"), ctx, lock),
			"downgrade of nothing":         down(rw, ctx, nil),
			"downgrade without ctx":        down(rw, nil, alone),
			"downgrade of a retained lock": down(recipes.NewRWLock(s, "/w"), ctx, write),
			"no units":                     take(sem, 0),
			"fewer than no units":          take(sem, -1),
			"more units than there are":    take(sem, 3),
			"no limit":                     take(recipes.NewSemaphore(s, "/s", 0), 1),
			"a limit below 0":              take(recipes.NewSemaphore(s, "/s", -1), 1),
			"a relative path":              take(recipes.NewSemaphore(s, "s", 1), 1),
			"a limit that is not shared":   sem.SetLimit(ctx, 3),
			"a shared limit below 0":       shared.SetLimit(ctx, -1),
			"no holder":                    try(recipes.NewTimedLease(s, "/t", "", time.Hour)),
			"no time":                      try(recipes.NewTimedLease(s, "/t", "me", 0)),
			"fewer than no slots":          try(&recipes.TimedLease{Session: s, Path: "/t", Holder: "me", For: time.Hour, Slots: -1}),
			"no source":                    try(recipes.NewTimedLease(nil, "/t", "me", time.Hour)),
			"all of nothing":               all(ctx, s),
			"all without ctx":              all(nil, s, "/a"),
			"all from nowhere":             all(ctx, nil, "/a"),
			"all, one of them relative":    all(ctx, s, "/a", "b"),
		} {
			if !errors.Is(err, zk.ErrBadArguments) {
				t.Errorf("%s: got %v, want ErrBadArguments", what, err)
			}
		}
		if err := down(rw, ctx, read); !strings.Contains(err.Error(), "cannot be upgraded") {
			t.Errorf("%v does not say that it cannot be upgraded", err)
		}
		if n := c.Member(0).Stats().Writes - before; n != 0 {
			t.Errorf("%d writes, want none", n)
		}
		for _, h := range []*recipes.Held{read, alone, lock, write, kept} {
			isHeld(t, h)
			must(t, h.Release(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// All znodes of a grant are released together, by its last handle.
func TestRetainKeepsAllZnodes(t *testing.T) {
	for _, x := range exclusions {
		t.Run(x.name, func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				h := granted(t, start(ctx, x.holds(sc.s[0])))
				before := slices.Collect(paths(sc.znodes(t, ctx, 0)))
				if len(before) != x.znodes[0] || len(h.Guards()) != x.znodes[0] || !slices.Contains(before, h.Path()) {
					t.Fatalf("%q, the path is %s, want %d znodes, each with a guard, and the path among them", before, h.Path(), x.znodes[0])
				}
				again := h.Retain()
				must(t, h.Release(ctx))
				isHeld(t, again)
				if now := slices.Collect(paths(sc.znodes(t, ctx, 0))); !slices.Equal(now, before) {
					t.Fatalf("the znodes are %q, want %q as before", now, before)
				}
				must(t, again.Release(ctx))
				if left := sc.znodes(t, ctx, 0); len(left) != 0 {
					t.Fatalf("left: %+v, want none", left)
				}
				wants(t, again.Err(), recipes.ErrReleased)
			})
		})
	}
}

func paths(list []zk.Znode) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		for _, z := range list {
			if !yield(z.Path) {
				return
			}
		}
	}
}

// Do releases every kind of grant when its function returns, panics or is
// canceled.
func TestDoReleasesEveryGrant(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		jobs := recipes.NewQueue[string](source(ctx, m), "/app/jobs")
		must(t, jobs.Put(ctx, "job"))
		held := func(acquire func(context.Context) (*recipes.Held, error)) func(ctx context.Context, fn func(context.Context) error) error {
			return func(ctx context.Context, fn func(context.Context) error) error {
				return recipes.Do(ctx, acquire, func(ctx context.Context, h *recipes.Held) error {
					if !h.Valid() {
						t.Error("it is not held")
					}
					return fn(ctx)
				})
			}
		}
		rw := recipes.NewRWLock(source(ctx, m), "/app/rw")
		gate := recipes.NewBarrier(source(ctx, m), "/app/gate")
		for name, do := range map[string]func(ctx context.Context, fn func(context.Context) error) error{
			"Lock":      held(recipes.NewLock(source(ctx, m), "/app/lock").Acquire),
			"write":     held(rw.Lock),
			"read":      held(rw.TryRLock),
			"Semaphore": held(recipes.NewSemaphore(source(ctx, m), "/app/sem", 1).Acquire),
			"LockAll": held(func(ctx context.Context) (*recipes.Held, error) {
				return recipes.LockAll(ctx, source(ctx, m), "/app/a", "/app/b")
			}),
			"TimedLease": held(recipes.NewTimedLease(source(ctx, m), "/app/lease", "me", time.Hour).Try),
			"Election": func(ctx context.Context, fn func(context.Context) error) error {
				campaign := func(ctx context.Context) (*recipes.Leadership, error) {
					return recipes.NewElection(source(ctx, m), "/app/election").Campaign(ctx, []byte("me"))
				}
				return recipes.Do(ctx, campaign, func(ctx context.Context, l *recipes.Leadership) error {
					return errors.Join(l.Proclaim(ctx, nil), fn(ctx))
				})
			},
			"Queue": func(ctx context.Context, fn func(context.Context) error) error {
				return recipes.Do(ctx, jobs.Receive, func(ctx context.Context, _ *recipes.Message[string]) error { return fn(ctx) })
			},
			"Barrier": gate.Do,
		} {
			real := errors.New("real")
			wants(t, do(ctx, func(context.Context) error { return real }), real)
			func() {
				defer func() { recover() }()
				do(ctx, func(context.Context) error { panic("a bug") })
			}()
			some, stop := context.WithCancel(ctx)
			err := do(some, func(ctx context.Context) error { stop(); <-ctx.Done(); return ctx.Err() })
			if !recipes.Ended(some, err) {
				t.Errorf("%s: got %v, want the context's error", name, err)
			}
			quick, cancel := context.WithTimeout(ctx, time.Second)
			if err := do(quick, func(context.Context) error { return nil }); err != nil {
				t.Errorf("%s was not released: %v", name, err)
			}
			cancel()
		}
		if _, up, err := session(t, ctx, m).Exists(ctx, "/app/gate"); up || err != nil {
			t.Error("the gate is shut for everybody")
		}
		wants(t, recipes.Do(ctx, rw.Lock, nil), zk.ErrBadArguments)
		wants(t, gate.Do(ctx, nil), zk.ErrBadArguments)
	})
}
