// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// presenceReactions is what happens to a presence on the scene's first member,
// whose shared session has a timeout of a few seconds.
//
// Bug to avoid: a presence deletes a parent, is not published again, comes back
// after its end, has old data, is not retried, or is deleted although it should
// stay, and one bad entry hides all others (CURATOR-506, CURATOR-258,
// CURATOR-164, CURATOR-181, CURATOR-146, CURATOR-617, CURATOR-94, CURATOR-574).
var presenceReactions = []struct {
	event string
	fn    func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member)
}{
	{"session suspended", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		s, err := source(ctx, m).Session(ctx)
		must(t, err)
		muteMember(sc.c, sc.at[0])
		eventually(t, "not suspended", func() bool { return s.State() == zk.StateSuspended })
		must(t, p.err()) // optimistic: it may still be there
		healCluster(sc.c)
		eventually(t, "not active", func() bool { return s.State() == zk.StateActive })
		must(t, p.set(ctx, "b"))
		if now := sc.only(t, ctx, "b", zk.Znode{}); now.Stat.Czxid != z.Stat.Czxid {
			t.Errorf("%+v was %+v, want the same Czxid", now, z)
		}
		must(t, p.stop(ctx))
	}},
	{"session expired", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		must(t, p.set(ctx, "b"))
		z := sc.only(t, ctx, "b", zk.Znode{})
		for range 3 { // REG-L1, REG-S3: again and again, with what was set last
			s, err := source(ctx, m).Session(ctx)
			must(t, err)
			must(t, sc.c.Expire(ctx, s))
			after := z
			if k.stays {
				after = zk.Znode{}
			}
			z = sc.only(t, ctx, "b", after)
			if now, err := source(ctx, m).Session(ctx); err != nil || !k.stays && z.Stat.EphemeralOwner != now.ID() {
				t.Fatalf("%+v, the session is %v, %v, want that session to own it, unless it stays", z, now.ID(), err)
			}
			synctest.Wait()
			must(t, p.err())
		}
		must(t, p.set(ctx, "c"))
		sc.only(t, ctx, "c", zk.Znode{})
		must(t, p.stop(ctx))
	}},
	{"session of its own expired", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		s := session(t, ctx, m)
		p := k.make(s, "a")
		must(t, p.start(ctx))
		must(t, sc.c.Expire(ctx, s))
		synctest.Wait()
		wants(t, p.err(), zk.ErrSessionExpired)
		wants(t, p.set(ctx, "b"), zk.ErrSessionExpired)
		switch err := p.stop(ctx); {
		case k.stays && !k.ttl: // it cannot be deleted under a session that is over
			wants(t, err, zk.ErrSessionExpired)
			must(t, sc.s[1].Delete(ctx, sc.only(t, ctx, "a", zk.Znode{}).Path, zk.AnyVersion))
		default:
			must(t, err)
		}
	}},
	{"leader changes", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		for range 3 {
			must(t, m.TransferLeadership(ctx, ""))
			synctest.Wait()
			must(t, p.err())
		}
		if now := sc.only(t, ctx, "a", zk.Znode{}); now.Stat.Czxid != z.Stat.Czxid {
			t.Errorf("%+v was %+v, want the same Czxid", now, z)
		}
		must(t, p.stop(ctx))
	}},
	{"no quorum", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
		some, cancel := context.WithTimeout(ctx, 30*time.Second)
		err := p.set(some, "b")
		cancel()
		wants(t, err, context.DeadlineExceeded)
		if !zk.MaybeApplied(err) {
			t.Errorf("%v does not say that it may be written", err)
		}
		healCluster(sc.c)
		sc.only(t, ctx, "b", zk.Znode{})
		must(t, p.stop(ctx))
	}},
	{"partitioned", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		isolateMember(sc.c, sc.at[0])
		if !k.stays {
			eventually(t, "it is still there", func() bool { return len(sc.here(t, ctx)) == 0 })
		}
		healCluster(sc.c)
		if k.stays {
			z = zk.Znode{}
		}
		sc.only(t, ctx, "a", z)
		must(t, p.stop(ctx))
	}},
	{"ctx is canceled", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		_, err := source(ctx, m).Session(ctx)
		must(t, err)
		sc.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
		outcomes := map[bool]int{}
		for d := time.Duration(0); d < 40*time.Millisecond; d += time.Millisecond {
			some, cancel := context.WithTimeout(ctx, d)
			p := k.make(source(ctx, m), "a")
			began := time.Now()
			err := p.start(some)
			cancel()
			outcomes[err == nil]++
			if err == nil {
				must(t, p.stop(ctx))
			} else {
				wants(t, err, context.DeadlineExceeded)
				if took := time.Since(began); took != d {
					t.Errorf("cut after %v: it took %v, want exactly that", d, took)
				}
			}
			if k.ttl && err == nil {
				must(t, sc.s[1].Delete(ctx, "/app/here/p", zk.AnyVersion))
			}
			eventually(t, "something is left", func() bool { return len(sc.here(t, ctx)) == 0 })
		}
		if outcomes[true] == 0 || outcomes[false] == 0 {
			t.Errorf("outcomes %v, want some of each", outcomes)
		}
		sc.nobody(t, ctx, "left by one who gave up")
	}},
	{"ctx is canceled while partitioned", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		_, err := source(ctx, m).Session(ctx)
		must(t, err)
		isolateMember(sc.c, sc.at[0])
		some, cancel := context.WithTimeout(ctx, time.Second)
		p := k.make(source(ctx, m), "a")
		err = p.start(some)
		cancel()
		wants(t, err, context.DeadlineExceeded)
		healCluster(sc.c)
		must(t, p.stop(ctx))
		sc.nobody(t, ctx, "left by one who gave up")
	}},
	{"process dies", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		s, err := source(ctx, m).Session(ctx)
		must(t, err)
		began := time.Now()
		must(t, crashMember(sc.c, sc.at[0]))
		synctest.Wait()
		wants(t, p.err(), zk.ErrClosed)
		switch {
		case k.ttl:
			eventually(t, "it is still there", func() bool { return len(sc.here(t, ctx)) == 0 })
			if took := time.Since(began); took < ttl-ttl/3 {
				t.Errorf("gone after %v, want at least %v", took, ttl-ttl/3)
			}
		case k.stays: // it outlives its process (REG-S4)
			time.Sleep(3 * s.Timeout())
			must(t, sc.s[1].Delete(ctx, sc.only(t, ctx, "a", zk.Znode{}).Path, zk.AnyVersion))
		default: // GRP-L1
			eventually(t, "it is still there", func() bool { return len(sc.here(t, ctx)) == 0 })
			if took := time.Since(began); took > 3*s.Timeout() {
				t.Errorf("gone after %v, want at most %v", took, 3*s.Timeout())
			}
		}
		p.stop(ctx)
	}},
	{"process ends", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		must(t, m.Shutdown(ctx))
		synctest.Wait()
		if list := sc.here(t, ctx); !k.stays && len(list) > 0 { // GRP-L1: at once
			t.Errorf("it is still there: %+v, want none", list)
		}
		if k.stays && !k.ttl {
			must(t, sc.s[1].Delete(ctx, sc.only(t, ctx, "a", zk.Znode{}).Path, zk.AnyVersion))
		}
		p.stop(ctx)
	}},
	{"operator deletes the znode", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		must(t, p.set(ctx, "b"))
		z := sc.only(t, ctx, "b", zk.Znode{})
		for range 20 { // PRES-L1: not the first time alone
			began := time.Now()
			must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			z = sc.only(t, ctx, "b", z)
			if took := time.Since(began); took > time.Second {
				t.Errorf("it took %v, want at most 1s", took)
			}
		}
		must(t, p.stop(ctx))
	}},
	{"operator deletes the tree", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		for range 3 {
			must(t, sc.s[1].DeleteTree(ctx, "/app"))
			z = sc.only(t, ctx, "a", z)
		}
		must(t, p.stop(ctx))
	}},
	{"operator changes the data", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		_, err := sc.s[1].Set(ctx, z.Path, []byte("operator"), zk.AnyVersion)
		must(t, err)
		must(t, p.set(ctx, "b"))
		sc.only(t, ctx, "b", zk.Znode{})
		must(t, p.stop(ctx))
	}},
	{"snapshot installed", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		s, err := m.NewSession(ctx, zk.SessionConfig{Timeout: 2 * time.Minute})
		must(t, err)
		p := k.make(s, "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		leaveBehind(t, ctx, sc.c, sc.at[0], sc.s[1], func() { must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion)) })
		healCluster(sc.c)
		sc.only(t, ctx, "a", z) // WT-35: the snapshot has brought the deletion
		must(t, p.stop(ctx))
	}},
	{"backup restored", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		var before, with bytes.Buffer
		_, err := sc.c.Member(sc.at[1]).Backup(ctx, &before)
		must(t, err)
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		z := sc.only(t, ctx, "a", zk.Znode{})
		_, err = sc.c.Member(sc.at[1]).Backup(ctx, &with)
		must(t, err)
		must(t, p.set(ctx, "b"))
		for _, backup := range []*bytes.Buffer{&with, &before} { // it is there with data that is no longer its own, or not at all
			must(t, sc.c.Member(sc.at[1]).Restore(ctx, backup))
			sc.s[1] = session(t, ctx, sc.c.Member(sc.at[1]))
			if k.stays && backup == &with {
				z = zk.Znode{}
			}
			z = sc.only(t, ctx, "b", z)
		}
		must(t, p.set(ctx, "c"))
		sc.only(t, ctx, "c", zk.Znode{})
		must(t, p.stop(ctx))
	}},
	{"answers lost", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		_, err := source(ctx, m).Session(ctx)
		must(t, err)
		for n := range 4 {
			p := k.make(source(ctx, m), "a")
			sc.c.DropForwards(sc.at[0], n)
			must(t, p.start(ctx)) // one, and it is known
			z := sc.only(t, ctx, "a", zk.Znode{})
			sc.c.DropForwards(sc.at[0], n)
			must(t, p.set(ctx, "b"))
			sc.only(t, ctx, "b", zk.Znode{})
			sc.c.DropForwards(sc.at[0], n)
			must(t, p.stop(ctx))
			sc.c.DropForwards(sc.at[0], 0)
			if k.ttl {
				must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			}
			eventually(t, "it is still there", func() bool { return len(sc.here(t, ctx)) == 0 })
		}
	}},
	{"stopped while partitioned", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		p := k.make(source(ctx, m), "a")
		must(t, p.start(ctx))
		isolateMember(sc.c, sc.at[0])
		if !k.stays {
			eventually(t, "it is still there", func() bool { return len(sc.here(t, ctx)) == 0 })
		}
		some, cancel := context.WithTimeout(ctx, time.Second)
		err := p.stop(some)
		cancel()
		if !k.ttl { // there is nothing to remove
			wants(t, err, context.DeadlineExceeded)
		}
		healCluster(sc.c)
		must(t, p.stop(ctx)) // waits
		if k.ttl {
			must(t, sc.s[1].Delete(ctx, "/app/here/p", zk.AnyVersion))
		}
		sc.nobody(t, ctx, "after Stop") // a phantom
	}},
	{"stopped while it is re-created", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		_, err := source(ctx, m).Session(ctx)
		must(t, err)
		sc.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
		for d := time.Duration(0); d < 25*time.Millisecond; d += testsize.Pick[time.Duration](5, 1) * time.Millisecond {
			p := k.make(source(ctx, m), "a")
			must(t, p.start(ctx))
			must(t, sc.s[1].Delete(ctx, sc.only(t, ctx, "a", zk.Znode{}).Path, zk.AnyVersion))
			time.Sleep(d)
			must(t, p.stop(ctx))
			list := sc.here(t, ctx)
			if !k.ttl && len(list) > 0 {
				t.Fatalf("stopped after %v: %+v, want none", d, list) // PRES-S3
			}
			time.Sleep(time.Second) // ten times the first retry delay
			if now := sc.here(t, ctx); len(now) > len(list) {
				t.Fatalf("stopped after %v: %+v, want at most %d znodes", d, now, len(list))
			}
			for _, z := range list {
				must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			}
		}
		sc.nobody(t, ctx, "after Stop")
	}},
	{"another stands there", func(t *testing.T, ctx context.Context, sc *scene, k keeper, m *zk.Member) {
		_, err := sc.s[2].Create(ctx, "/app/here/p", []byte("other"), zk.Ephemeral|zk.Parents)
		must(t, err)
		must(t, sc.c.Quiesce(ctx))
		p := k.make(source(ctx, m), "mine")
		started := make(chan error, 1)
		go func() { started <- p.start(ctx) }()
		if k.busy || k.ttl {
			time.Sleep(time.Minute)
			if list := sc.here(t, ctx); len(started) > 0 || len(list) != 1 || list[0].Data != "other" {
				t.Fatalf("it did not wait: %+v", list)
			}
			must(t, sc.s[2].Close())
		}
		must(t, soon(t, "not started", started))
		if list := sc.here(t, ctx); len(list) == 2 { // of the numbered ones the other has none
			must(t, sc.s[2].Close())
		}
		sc.only(t, ctx, "mine", zk.Znode{})
		must(t, p.stop(ctx))
	}},
}

func TestPresenceReactions(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for i, k := range keepers {
		for j, r := range presenceReactions {
			if !some(i, j) {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", k.name, r.event), func(t *testing.T) {
				onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
					r.fn(t, ctx, sc, k, sc.c.Member(sc.at[0]))
					healCluster(sc.c)
					residue(t, ctx, sc.c, "/app")
				})
			})
		}
	}
}

// A Set just before an expiry is what the next session publishes, not the
// initial data.
func TestPresenceRepublishesNewestData(t *testing.T) {
	for d := time.Duration(0); d < 8*time.Second; d += time.Second {
		t.Run(fmt.Sprint(d), func(t *testing.T) {
			onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
				m := sc.c.Member(sc.at[0])
				p := recipes.NewPresence(source(ctx, m), "/app/here/p", []byte("old"))
				must(t, p.Start(ctx))
				s, err := source(ctx, m).Session(ctx)
				must(t, err)
				isolateMember(sc.c, sc.at[0])
				time.Sleep(d)
				set := make(chan error, 1)
				go func() { set <- p.Set(ctx, []byte("new")) }()
				eventually(t, "not expired", func() bool {
					_, err := sc.c.Member(sc.at[1]).Ephemerals(ctx, s.ID())
					return err != nil
				})
				healCluster(sc.c)
				must(t, soon(t, "not set", set))
				for range 3 { // CURATOR-146, CURATOR-181
					z := sc.only(t, ctx, "new", zk.Znode{})
					must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
					z = sc.only(t, ctx, "new", z)
					if z.Data != "new" {
						t.Fatalf("published %q, want \"new\"", z.Data)
					}
				}
				must(t, p.Stop(ctx))
				residue(t, ctx, sc.c, "/app")
			})
		})
	}
}

// A znode that an earlier session of this process left is not adopted, because
// it would expire with that session.
func TestPresenceDoesNotAdoptOldZnode(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		former := session(t, ctx, sc.c.Member(sc.at[0]))
		_, err := former.Create(ctx, "/app/here/p", []byte("former"), zk.Ephemeral|zk.Parents)
		must(t, err)
		p := recipes.NewPresence(source(ctx, sc.c.Member(sc.at[0])), "/app/here/p", []byte("now"))
		started := make(chan error, 1)
		go func() { started <- p.Start(ctx) }()
		synctest.Wait()
		if len(started) > 0 {
			t.Fatal("it has taken what is another's")
		}
		must(t, former.Close())
		must(t, soon(t, "not started", started))
		z := sc.only(t, ctx, "now", zk.Znode{})
		if s, err := source(ctx, sc.c.Member(sc.at[0])).Session(ctx); err != nil || z.Stat.EphemeralOwner != s.ID() {
			t.Errorf("got %+v, %v, want an ephemeral of the current session", z, err)
		}
		must(t, p.Stop(ctx))
		residue(t, ctx, sc.c, "/app")
	})
}

// Directories are reaped between one member's leaving and the next one's
// coming.
func TestPresenceSurvivesReapedParent(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{ReapInterval: time.Millisecond}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		g, r := recipes.NewGroup(source(ctx, m), "/a/b/group"), recipes.NewRegistry[string](source(ctx, m), "/a/b/services")
		for i := range 200 {
			p, err := g.Join(ctx, "p", nil)
			must(t, err)
			reg, err := r.Register(ctx, recipes.Instance[string]{Name: "web", ID: "i"})
			must(t, err)
			time.Sleep(time.Duration(i%5) * 500 * time.Microsecond)
			must(t, p.Stop(ctx))
			must(t, reg.Deregister(ctx))
			time.Sleep(time.Duration(i%7) * 500 * time.Microsecond)
		}
		time.Sleep(time.Second)
		residue(t, ctx, c, "/")
	})
}

// Closed presences leave no goroutine, watch or memory.
//
// Bug to avoid: a znode with a time to live is never deleted, and a thread is
// left running (curator #1258, curator #1263).
func TestClosedPresencesLeakNothing(t *testing.T) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		synctest.Wait()
		goroutines, watches := runtime.NumGoroutine(), c.Member(0).Stats().Watches
		g := recipes.NewGroup(s, "/g")
		for i := range size(10000, 300) { // #1263
			p := recipes.NewPresence(s, fmt.Sprint("/p/", i), nil)
			must(t, p.Start(ctx))
			ttl := recipes.NewTTLPresence(s, "/ttl", time.Hour)
			must(t, ttl.Start(ctx))
			for range g.Watch(ctx) {
				break
			}
			some, cancel := context.WithTimeout(ctx, time.Millisecond)
			_, err := g.Settled(some, time.Second)
			cancel()
			wants(t, err, context.DeadlineExceeded)
			must(t, p.Stop(ctx))
			must(t, ttl.Stop(ctx))
		}
		synctest.Wait()
		if n := runtime.NumGoroutine(); n > goroutines+5 { // PRES-L2
			t.Errorf("%d goroutines, want at most 5 more than the %d before", n, goroutines)
		}
		if n := c.Member(0).Stats().Watches; n != watches {
			t.Errorf("%d watches, want %d as before", n, watches)
		}
	})
}

// stalledSource gives out its sessions, and then waits while it has none.
type stalledSource struct {
	current atomic.Pointer[zk.Session]
	next    chan *zk.Session
}

func (src *stalledSource) Session(ctx context.Context) (*zk.Session, error) {
	if src.current.Load().Err() != nil {
		select {
		case s := <-src.next:
			src.current.Store(s)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return src.current.Load(), nil
}

func TestPresenceErrSaysWhyTheZnodeIsMissing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first, second, other := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		src := &stalledSource{next: make(chan *zk.Session)}
		src.current.Store(first)
		p := recipes.NewPresence(src, "/here", nil)
		must(t, p.Start(ctx))
		defer p.Stop(ctx)
		must(t, c.Expire(ctx, first))
		eventually(t, "Err does not report the expiry", func() bool { return errors.Is(p.Err(), zk.ErrSessionExpired) })
		_, err := other.Create(ctx, "/here", nil, zk.Ephemeral)
		must(t, err)
		src.next <- second
		eventually(t, "Err is not nil while another session has the path", func() bool { return p.Err() == nil })
	})
}
