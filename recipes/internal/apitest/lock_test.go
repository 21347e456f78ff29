// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"regexp"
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

// A released lock leaves no znode, no watch, and eventually no directory
// (LOCK-L3).
func TestLockLeavesNothingAfterRelease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		var last zk.Token
		for i, l := range sc.locks {
			h := acquire(t, ctx, l)
			if h.Token() <= last { // HELD-S2
				t.Fatalf("token %v after %v, want a greater one", h.Token(), last)
			}
			last = h.Token()
			isHeld(t, h)
			must(t, h.Verify(ctx))
			list := listContenders(t, ctx, l)
			if len(list) != 1 || !list[0].Holding || list[0].Path != h.Path() || list[0].Token != h.Token() || list[0].Session != sc.s[i].ID() {
				t.Fatalf("in the wait queue: %+v, want only %s, holding with token %v and session %v", list, h.Path(), h.Token(), sc.s[i].ID())
			}
			if want := fmt.Sprintf("%s %v", hostName(sc.s[i]), sc.s[i].ID()); string(list[0].Data) != want {
				t.Errorf("data %q, want %q", list[0].Data, want)
			}
			if h.Session() != sc.s[i] {
				t.Error("the grant has another session than its lock")
			}
			must(t, h.Release(ctx))
			wants(t, h.Err(), recipes.ErrReleased)
			wants(t, h.Verify(ctx), recipes.ErrReleased)
			if errors.Is(h.Err(), recipes.ErrLost) {
				t.Error("Err is ErrLost after a release, want another error")
			}
			if list := listContenders(t, ctx, l); len(list) != 0 {
				t.Fatalf("left in the wait queue: %+v, want none", list)
			}
		}
		eventually(t, "the container was not reaped", func() bool { // LOCK-L3
			_, ok, err := sc.s[0].Exists(ctx, "/app/lock")
			must(t, err)
			return !ok
		})
		if list := listContenders(t, ctx, sc.locks[0]); list != nil {
			t.Fatalf("without a directory: %+v, want none", list)
		}
	})
}

// Waiters are granted in the order of their creates, each right after a
// release.
func TestLockIsGrantedInOrder(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		var line []<-chan attempt
		for i := range 12 {
			line = append(line, queue(t, ctx, sc.locks[i%3])) // the third and fourth on one Lock value: two contenders
		}
		give := make([]context.CancelFunc, 0)
		for _, i := range []int{3, 4, 9} { // some give up
			gone, cancel := context.WithCancel(ctx)
			give = append(give, cancel)
			line = slices.Insert(line, i, queue(t, gone, sc.locks[1]))
		}
		for i, cancel := range give {
			cancel()
			wants(t, soon(t, "not canceled", line[[]int{3, 4, 9}[i]]).err, context.Canceled)
		}
		for _, i := range []int{9, 4, 3} {
			line = slices.Delete(line, i, i+1)
		}
		for i, next := range line {
			for _, later := range line[i:] {
				waiting(t, later) // LOCK-S1
			}
			last, began := h.Token(), time.Now()
			must(t, h.Release(ctx))
			h = granted(t, next)                                        // LOCK-S2
			if took := time.Since(began); took > 100*time.Millisecond { // LOCK-L1
				t.Errorf("granted %v after the release, want at most 100ms", took)
			}
			if h.Token() <= last { // HELD-S2
				t.Errorf("token %v after %v, want a greater one", h.Token(), last)
			}
		}
		must(t, h.Release(ctx))
	})
}

// A crashed holder's successor is granted within timeout, margin and an
// election (LOCK-L2).
func TestLockHolderCrashes(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprint("leader ", leads), func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at := follower(t, ctx, c)
				other := (at + 1) % 3
				if leads {
					at = leader(t, ctx, c)
					other = (at + 1) % 3
				}
				a, b := session(t, ctx, c.Member(at)), session(t, ctx, c.Member(other))
				h := acquire(t, ctx, recipes.NewLock(a, "/l"))
				next := queue(t, ctx, recipes.NewLock(b, "/l"))
				must(t, crashMember(c, at))
				isLost(t, h, zk.ErrClosed)
				began := time.Now()
				n := granted(t, next)
				if took := time.Since(began); took > a.Timeout()+2*time.Second+3*time.Second { // LOCK-L2
					t.Errorf("granted %v after the crash, want at most %v", took, a.Timeout()+5*time.Second)
				}
				if n.Token() <= h.Token() {
					t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
				}
				must(t, n.Release(ctx))
				residue(t, ctx, c, "/l")
			})
		})
	}
}

// A Lock on a member continues working after the session has expired, one on a
// session does not.
func TestLockOnMemberSurvivesExpiry(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		l := recipes.NewLock(source(ctx, m), "/l")
		h := acquire(t, ctx, l)
		bound := recipes.NewLock(h.Session(), "/l")
		must(t, c.Expire(ctx, h.Session()))
		isLost(t, h, zk.ErrSuspended) // it was, before it expired
		must(t, h.Release(ctx))       // there is nothing to release
		_, err := bound.Acquire(ctx)
		wants(t, err, zk.ErrSessionExpired)
		_, err = bound.TryAcquire(ctx)
		wants(t, err, zk.ErrSessionExpired)
		_, err = bound.Contenders(ctx)
		wants(t, err, zk.ErrSessionExpired)
		n := acquire(t, ctx, l)
		if n.Session() == h.Session() || n.Token() <= h.Token() {
			t.Error("the old session, or an old token")
		}
		must(t, n.Release(ctx))
		residue(t, ctx, c, "/")
	})
}

// Two prefixes of one session are two places.
func TestLockBelowPrefix(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, p := range []string{"/a", "/b"} {
			_, err := s.Create(ctx, p, nil, zk.Persistent)
			must(t, err)
		}
		a := acquire(t, ctx, recipes.NewLock(s.Sub("/a"), "/l"))
		b := acquire(t, ctx, recipes.NewLock(s.Sub("/b"), "/l"))
		_, err := recipes.NewLock(s, "/a/l").TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		if !strings.HasPrefix(a.Path(), "/l/") {
			t.Errorf("path %s, want one below /l", a.Path())
		}
		_, err = a.Session().Txn(ctx, a.Guard(), zk.OpCreate("/done", nil, zk.Persistent))
		must(t, err)
		must(t, a.Release(ctx))
		must(t, b.Release(ctx))
		must(t, s.DeleteTree(ctx, "/a"))
		must(t, s.DeleteTree(ctx, "/b"))
		residue(t, ctx, c, "/")
	})
}

// Bad arguments are refused with a typed error, before anything is written.
func TestLockArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		h := acquire(t, ctx, recipes.NewLock(s, "/l"))
		holdClients(c)
		before := c.Member(0).Stats().Writes
		fine := listContenders(t, ctx, recipes.NewLock(s, "/l"))[0]
		nothing := func(context.Context, *recipes.Held) error { return nil }
		for name, call := range map[string]func(ctx context.Context, l *recipes.Lock) error{
			"acquire":    func(ctx context.Context, l *recipes.Lock) error { _, err := l.Acquire(ctx); return err },
			"try":        func(ctx context.Context, l *recipes.Lock) error { _, err := l.TryAcquire(ctx); return err },
			"do":         func(ctx context.Context, l *recipes.Lock) error { return l.Do(ctx, nothing) },
			"contenders": func(ctx context.Context, l *recipes.Lock) error { _, err := l.Contenders(ctx); return err },
		} {
			for why, err := range map[string]error{
				"nil context":   call(nil, recipes.NewLock(s, "/l")),
				"nil source":    call(ctx, recipes.NewLock(nil, "/l")),
				"no path":       call(ctx, recipes.NewLock(s, "")),
				"relative path": call(ctx, recipes.NewLock(s, "l")),
				"empty name":    call(ctx, recipes.NewLock(s, "/a//b")),
				"dots":          call(ctx, recipes.NewLock(s, "/a/../b")),
				"slash":         call(ctx, recipes.NewLock(s, "/a/")),
			} {
				if !errors.Is(err, zk.ErrBadArguments) {
					t.Errorf("%s, %s: got %v, want ErrBadArguments", name, why, err)
				}
			}
		}
		l := recipes.NewLock(s, "/l")
		for what, err := range map[string]error{
			"do nothing":          l.Do(ctx, nil),
			"break without ctx":   l.Break(nil, fine),
			"revoke without ctx":  recipes.Revoke(nil, s, fine),
			"release without ctx": h.Release(nil),
			"verify without ctx":  h.Verify(nil),
			"backoff without ctx": recipes.Backoff{}.Wait(nil, 0),
			"break nothing":       l.Break(ctx, recipes.Contender{}),
			"revoke nothing":      recipes.Revoke(ctx, s, recipes.Contender{}),
			"revoke from nowhere": recipes.Revoke(ctx, nil, fine),
			"break from nowhere":  recipes.NewLock(nil, "/l").Break(ctx, fine),
		} {
			if !errors.Is(err, zk.ErrBadArguments) {
				t.Errorf("%s: got %v, want ErrBadArguments", what, err)
			}
		}
		isHeld(t, h)
		if n := c.Member(0).Stats().Writes - before; n != 0 {
			t.Errorf("%d writes, want none", n)
		}
		under, cancel := h.Context(nil)
		must(t, under.Err())
		cancel()
		must(t, h.Release(ctx))
		residue(t, ctx, c, "/")
	})
}

// A lock can live at the root, among other znodes.
func TestLockAtRoot(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		l := recipes.NewLock(s, "/")
		h := acquire(t, ctx, l)
		if !regexp.MustCompile(`^/_c_[0-9a-f-]{36}-lock-\d{10}$`).MatchString(h.Path()) {
			t.Errorf("path %s, want /_c_<UUID>-lock-<number>", h.Path())
		}
		_, err := l.TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		must(t, h.Release(ctx))
		h, err = l.TryAcquire(ctx)
		must(t, err)
		must(t, h.Release(ctx))
		residue(t, ctx, c, "/")
	})
}

// TryAcquire gets a free lock, never waits for a holder, and leaves no znode
// when it fails.
func TestTryAcquireNeverWaits(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for i, l := range sc.locks {
			h, err := l.TryAcquire(ctx)
			must(t, err)
			for _, o := range sc.locks {
				_, err := o.TryAcquire(ctx)
				wants(t, err, recipes.ErrNotAcquired)
			}
			if list := listContenders(t, ctx, l); len(list) != 1 { // LOCK-S3
				t.Fatalf("in the wait queue: %+v, want one", list)
			}
			// A foreign child makes no difference.
			_, err = sc.s[0].Create(ctx, "/app/lock/foreign", nil, zk.Ephemeral)
			must(t, err)
			_, err = sc.locks[(i+1)%3].TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			must(t, h.Release(ctx))
			h, err = sc.locks[(i+2)%3].TryAcquire(ctx)
			must(t, err)
			_, err = l.TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			must(t, h.Release(ctx))
			must(t, sc.s[0].Delete(ctx, "/app/lock/foreign", zk.AnyVersion))
		}
	})
}

// TryAcquire decides on current state, even on a member that lags.
func TestTryAcquireIsCurrent(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		l := leader(t, ctx, sc.c)
		lagging := 1
		if sc.at[1] == l {
			lagging = 2
		}
		// The first holds and releases; the lagging one learns of neither until
		// it asks.
		hold := func() *recipes.Held {
			h := acquire(t, ctx, sc.locks[0])
			must(t, sc.c.Quiesce(ctx))
			return h
		}
		h := hold()
		holdClients(sc.c)
		// A link that counts as bad would make the leader step down, and end the lag.
		sc.c.Network().Slow(zktest.Name(l), zktest.Name(sc.at[lagging]), 50*time.Millisecond)
		must(t, h.Release(ctx))
		if len(localContenders(t, ctx, sc.locks[lagging])) != 1 {
			t.Fatal("it has heard of the release already")
		}
		h, err := sc.locks[lagging].TryAcquire(ctx)
		must(t, err)
		must(t, h.Release(ctx))
		must(t, sc.c.Quiesce(ctx))
		h = acquire(t, ctx, sc.locks[0])
		if len(localContenders(t, ctx, sc.locks[lagging])) != 0 {
			t.Fatal("it has heard of the grant already")
		}
		before, _, err := sc.s[0].Exists(ctx, "/app/lock")
		must(t, err)
		_, err = sc.locks[lagging].TryAcquire(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		healCluster(sc.c)
		must(t, sc.c.Quiesce(ctx))
		if after, _, err := sc.s[0].Exists(ctx, "/app/lock"); err != nil || after.Cversion != before.Cversion { // LOCK-S3
			t.Errorf("the wait queue was changed: %+v, %v", after, err)
		}
		must(t, h.Release(ctx))
	})
}

// Many tries at once: at most one gets it, and the others leave nothing.
func TestConcurrentTriesHaveOneWinner(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, foreign := range []bool{false, true} {
			if foreign {
				_, err := sc.s[0].Create(ctx, "/app/lock/foreign", nil, zk.Ephemeral|zk.Parents)
				must(t, err)
			}
			var mu sync.Mutex
			var got []*recipes.Held
			var all sync.WaitGroup
			for i := range 60 {
				all.Go(func() {
					h, err := sc.locks[i%3].TryAcquire(ctx)
					if err != nil {
						if !errors.Is(err, recipes.ErrNotAcquired) {
							t.Errorf("got %v, want ErrNotAcquired", err)
						}
						return
					}
					mu.Lock()
					defer mu.Unlock()
					got = append(got, h)
				})
			}
			all.Wait()
			if len(got) > 1 || !foreign && len(got) == 0 { // LOCK-S1
				t.Fatalf("%d got it, want 1, or at most 1 beside a foreign client", len(got))
			}
			must(t, sc.c.Quiesce(ctx))
			if n := len(listContenders(t, ctx, sc.locks[0])); n != len(got) { // LOCK-S3
				t.Fatalf("%d in the wait queue, %d got it, want as many", n, len(got))
			}
			if st, _, err := sc.s[0].Exists(ctx, "/app/lock"); err != nil || !foreign && st.Cversion != 1 { // LOCK-S3: no loser created a znode
				t.Fatalf("%d changes of the wait queue, %v, want 1 unless a foreign client takes part", st.Cversion, err)
			}
			for _, h := range got {
				must(t, h.Release(ctx))
			}
		}
		must(t, sc.s[0].Delete(ctx, "/app/lock/foreign", zk.AnyVersion))
	})
}

// A change that makes an operation more expensive fails here.
func TestLockCosts(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		costs := sc.costs(t, ctx)
		l := sc.locks[0]
		h := acquire(t, ctx, l)
		must(t, h.Release(ctx)) // the directory is there
		costs("lock and unlock", 2, 0, 6, func() {
			h := acquire(t, ctx, l)
			must(t, h.Release(ctx))
		})
		costs("lock and unlock by trying", 2, 0, 10, func() {
			h, err := l.TryAcquire(ctx)
			must(t, err)
			must(t, h.Release(ctx))
		})
		h = acquire(t, ctx, l)
		costs("busy try", 0, 1, 8, func() {
			_, err := sc.locks[1].TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
		})
		costs("validity", 0, 0, 0, func() {
			for range 100 {
				isHeld(t, h)
			}
		})
		costs("verify", 0, 1, 1, func() { must(t, h.Verify(ctx)) })
		var next <-chan attempt
		costs("joining the wait queue", 1, 0, 10, func() {
			next = start(ctx, sc.locks[1].Acquire)
			eventually(t, "not in the wait queue", func() bool { return sc.c.Member(sc.at[1]).Stats().Watches == 2+graceWatches(1) })
		})
		if n := sc.total().Watches; n != 3+graceWatches(1) { // the holder's, and two of the waiter
			t.Errorf("%d watches, want %d", n, 3+graceWatches(1))
		}
		own := listContenders(t, ctx, sc.locks[1])[1].Path
		costs("waking for nothing", 50, 0, 150, func() {
			for range 50 {
				_, err := sc.s[1].Set(ctx, own, nil, zk.AnyVersion)
				must(t, err)
				synctest.Wait()
			}
		})
		if n := sc.total().Watches; n != 3+graceWatches(1) { // they do not pile up
			t.Errorf("%d watches, want %d", n, 3+graceWatches(1))
		}
		costs("hand-over", 1, 0, 4, func() {
			must(t, h.Release(ctx))
			h = granted(t, next)
		})
		must(t, h.Release(ctx))
		graceful := recipes.NewLock(sc.s[0], "/app/lock")
		graceful.Grace = time.Second
		costs("with grace", 3, 0, 6, func() {
			h := acquire(t, ctx, graceful)
			must(t, h.Release(ctx))
		})
	})
}

// With any number of waiters, a release wakes one. Waking lists nothing, and
// waiting writes nothing.
func TestLockManyWaiters(t *testing.T) {
	n := testsize.Pick(200, 1000)
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		reads := func() (calls, scanned int64) {
			synctest.Wait()
			for _, m := range sc.at {
				st := sc.c.Member(m).Stats()
				calls, scanned = calls+st.Reads, scanned+st.Scanned
			}
			return calls, scanned
		}
		h := acquire(t, ctx, sc.locks[0])
		_, scanned := reads()
		held := make(chan *recipes.Held)
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				h, err := sc.locks[i%3].Acquire(ctx)
				if err != nil {
					t.Error(err)
				}
				held <- h
			})
		}
		eventually(t, "they are not all in the wait queue", func() bool {
			return sc.c.Member(sc.at[0]).Stats().Ephemerals == n+1
		})
		must(t, sc.c.Quiesce(ctx))
		if _, over := reads(); over-scanned > int64(2*n) { // a new waiter looks only at its predecessor
			t.Errorf("%.1f siblings looked at by each that came, want at most 2", float64(over-scanned)/float64(n))
		}
		if w := sc.c.Member(sc.at[0]).Stats().Watches + sc.c.Member(sc.at[1]).Stats().Watches + sc.c.Member(sc.at[2]).Stats().Watches; w != int64(2*n+1) {
			t.Errorf("%d watches of %d waiters, want %d", w, n, 2*n+1)
		}
		zxid := sc.s[0].LastZxid()
		before, scanned := reads()
		time.Sleep(time.Minute)
		if r, _ := reads(); sc.s[0].LastZxid() != zxid || r != before { // waiting is free
			t.Errorf("%d log entries and %d reads in an idle minute, want none", sc.s[0].LastZxid()-zxid, r-before)
		}
		for range n {
			last := h.Token()
			must(t, h.Release(ctx))
			h = <-held
			if h == nil {
				t.Fatal("a waiter got no grant, want one for each")
			}
			if h.Token() <= last { // LOCK-S2: the order of creates is that of tokens
				t.Fatalf("token %v after %v, want a greater one", h.Token(), last)
			}
		}
		all.Wait()
		r, over := reads()
		r -= before
		if r > int64(4*n) {
			t.Errorf("%.1f local reads for a hand-over, want at most 4", float64(r)/float64(n))
		}
		if over != scanned { // the new holder is first, so it scans nothing
			t.Errorf("%.1f siblings looked at for a hand-over, want none", float64(over-scanned)/float64(n))
		}
		if z := sc.s[0].LastZxid(); z-zxid != zk.Zxid(n) { // one entry for each release
			t.Errorf("%d log entries for %d hand-overs, want one each", z-zxid, n)
		}
		must(t, h.Release(ctx))
	})
}

// Break removes that incarnation of a contender, and no other.
func TestBreakRemovesOneContender(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		second, third := queue(t, ctx, sc.locks[1]), queue(t, ctx, sc.locks[2])
		operator := recipes.NewLock(sc.s[1], "/app/lock")
		list := listContenders(t, ctx, operator)
		if len(list) != 3 || !list[0].Holding || list[1].Holding || list[2].Holding {
			t.Fatalf("in the wait queue: %+v, want 3, of which only the first holds", list)
		}
		other := list[1]
		other.Token++ // another incarnation of the name
		must(t, operator.Break(ctx, other))
		waiting(t, second)
		must(t, operator.Break(ctx, list[1]))
		wants(t, soon(t, "still in the wait queue", second).err, recipes.ErrBroken)
		must(t, operator.Break(ctx, list[0]))
		n := granted(t, third)
		if n.Token() <= h.Token() { // HELD-S2
			t.Errorf("token %v after %v, want a greater one", n.Token(), h.Token())
		}
		eventually(t, "not lost", func() bool { return !h.Valid() })
		isLost(t, h, zk.ErrNoNode)
		wants(t, h.Verify(ctx), recipes.ErrLost)
		must(t, operator.Break(ctx, list[0])) // it is gone already
		must(t, h.Release(ctx))
		isHeld(t, n)
		must(t, n.Release(ctx))
	})
}

// Break does not claim success when the operator's own session has ended before
// anything was done.
func TestBreakFailsWhenSessionEnds(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		must(t, sc.c.Quiesce(ctx))
		list := listContenders(t, ctx, sc.locks[0])
		isolateMember(sc.c, sc.at[0])
		done := make(chan error, 1)
		go func() {
			time.Sleep(100 * time.Millisecond)
			done <- sc.locks[0].Break(ctx, list[0])
		}()
		must(t, sc.c.Member(sc.at[1]).KillSession(ctx, sc.s[0].ID()))
		eventually(t, "not expired", func() bool {
			all, err := sc.c.Member(sc.at[1]).Sessions(ctx)
			must(t, err)
			return !slices.ContainsFunc(all, func(i zk.SessionInfo) bool { return i.ID == sc.s[0].ID() })
		})
		healCluster(sc.c)
		wants(t, soon(t, "no reply", done), zk.ErrSessionExpired)
		isHeld(t, h)
		must(t, h.Release(ctx))
	})
}

// Revoke only notifies the holder. Requests in Curator's and ZooKeeper's
// formats are recognised.
func TestRevokeOnlyNotifiesHolder(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, how := range []string{"Revoke", "__REVOKE__", "unlock"} {
			h := acquire(t, ctx, sc.locks[0])
			must(t, sc.c.Quiesce(ctx))
			next := queue(t, ctx, sc.locks[1])
			revoked := h.Revoked()
			again := h.Retain()
			if h.Revoked() != revoked || again.Revoked() != revoked {
				t.Error("another channel for the same grant")
			}
			must(t, again.Release(ctx))
			_, err := sc.s[1].Set(ctx, h.Path(), []byte("something else"), zk.AnyVersion)
			must(t, err)
			must(t, sc.c.Quiesce(ctx))
			synctest.Wait()
			select {
			case <-revoked:
				t.Fatal("revoked by other data")
			default:
			}
			list := listContenders(t, ctx, sc.locks[1])
			other := list[0]
			other.Token--
			must(t, recipes.Revoke(ctx, sc.s[1], other)) // another incarnation: nobody is asked
			if how == "Revoke" {
				must(t, recipes.Revoke(ctx, sc.s[1], list[0]))
			} else {
				_, err := sc.s[1].Set(ctx, h.Path(), []byte(how), zk.AnyVersion)
				must(t, err)
			}
			soon(t, "not revoked", revoked)
			time.Sleep(time.Minute)
			isHeld(t, h) // asking ends nothing
			waiting(t, next)
			must(t, h.Release(ctx))
			must(t, granted(t, next).Release(ctx))
		}
	})
}

// Do runs fn under the lock, always releases it, and returns all errors.
func TestDoAlwaysReleases(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		l, failed := sc.locks[0], errors.New("failed")
		free := func() {
			t.Helper()
			if list := listContenders(t, ctx, l); len(list) != 0 {
				t.Fatalf("in the wait queue: %+v, want none", list)
			}
		}
		must(t, l.Do(ctx, func(under context.Context, h *recipes.Held) error {
			isHeld(t, h)
			return under.Err()
		}))
		free()
		err := l.Do(ctx, func(context.Context, *recipes.Held) error { return failed })
		if !errors.Is(err, failed) || errors.Is(err, recipes.ErrLost) {
			t.Errorf("got %v, want the function's error, without ErrLost", err)
		}
		free()
		// A panic is passed on after the release.
		func() {
			defer func() {
				if p := recover(); p != failed {
					t.Errorf("panic %v, want %v", p, failed)
				}
				free()
			}()
			l.Do(ctx, func(context.Context, *recipes.Held) error { panic(failed) })
		}()
		// It may be released early, or kept longer by Retain.
		must(t, l.Do(ctx, func(under context.Context, h *recipes.Held) error {
			must(t, h.Release(ctx))
			<-under.Done()
			wants(t, context.Cause(under), recipes.ErrReleased)
			return nil
		}))
		free()
		var kept *recipes.Held
		must(t, l.Do(ctx, func(_ context.Context, h *recipes.Held) error {
			kept = h.Retain()
			return nil
		}))
		isHeld(t, kept)
		must(t, kept.Release(ctx))
		free()
		// Canceling the caller's context cancels fn's, but not the release.
		some, cancel := context.WithCancelCause(ctx)
		wants(t, l.Do(some, func(under context.Context, h *recipes.Held) error {
			cancel(failed)
			<-under.Done()
			isHeld(t, h)
			return context.Cause(under)
		}), failed)
		free()
		wants(t, l.Do(some, func(context.Context, *recipes.Held) error { t.Error("fn was called"); return nil }), failed, context.Canceled)
		// A loss cancels fn's context, and is returned with fn's error.
		sc.suspend(t, 0)
		healCluster(sc.c)
		sc.active(t, 0)
		err = l.Do(ctx, func(under context.Context, h *recipes.Held) error {
			isolateMember(sc.c, sc.at[0])
			<-under.Done()
			wants(t, context.Cause(under), recipes.ErrLost, zk.ErrSuspended)
			healCluster(sc.c)
			return failed
		})
		wants(t, err, failed, recipes.ErrLost, zk.ErrSuspended)
		eventually(t, "it is still there", func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 0 })
	})
}

// Do waits at most one session timeout for its release.
func TestDoBoundsItsRelease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		var began time.Time
		err := sc.locks[0].Do(ctx, func(context.Context, *recipes.Held) error {
			isolateMember(sc.c, sc.at[0])
			began = time.Now()
			return nil
		})
		if took := time.Since(began); took > sc.s[0].Timeout() {
			t.Errorf("it took %v, want at most %v", took, sc.s[0].Timeout())
		}
		if err == nil || !zk.MaybeApplied(err) {
			t.Errorf("error %v, want one that is MaybeApplied", err)
		}
		healCluster(sc.c)
	})
}
