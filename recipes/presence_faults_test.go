// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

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
				for range 3 { // PEER-62: CURATOR-146, CURATOR-181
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
		if len(started) > 0 { // PEER-03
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
		for i := range 200 { // PEER-20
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
		residue(t, ctx, c, "/") // PEER-21
	})
}

// Closed presences leave no goroutine, watch or memory.
func TestClosedPresencesLeakNothing(t *testing.T) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		synctest.Wait()
		goroutines, watches := runtime.NumGoroutine(), c.Member(0).Stats().Watches
		g := recipes.NewGroup(s, "/g")
		for i := range size(10000, 300) { // PEER-63: #1263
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
		if n := runtime.NumGoroutine(); n > goroutines+5 { // PRES-L2, PEER-63
			t.Errorf("%d goroutines, want at most 5 more than the %d before", n, goroutines)
		}
		if n := c.Member(0).Stats().Watches; n != watches {
			t.Errorf("%d watches, want %d as before", n, watches)
		}
	})
}
