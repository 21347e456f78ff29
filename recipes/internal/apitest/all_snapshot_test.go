// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A partitioned member learns from a snapshot that its round has begun, that
// the others have left, or that it was removed.
func TestDoubleBarrierBySnapshot(t *testing.T) {
	onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session) {
		three := func(i int) *recipes.DoubleBarrier { return recipes.NewDoubleBarrier(s[i], "/db", 3) }
		var others [2]<-chan enterResult
		var m [3]*recipes.Membership
		waits := entering(ctx, three(0))
		bySnapshot(t, ctx, c, at, s[1], func() {
			others[0], others[1] = entering(ctx, three(1)), entering(ctx, three(2))
			m[1], m[2] = admitted(t, others[0]), admitted(t, others[1])
		})
		m[0] = admitted(t, waits) // DB-S1, WT-35
		var gone [2]<-chan error
		bySnapshot(t, ctx, c, at, s[1], func() {
			gone[0], gone[1] = leaving(ctx, m[1]), leaving(ctx, m[2])
			still(t, "one is inside", gone[0])
		})
		if !m[0].Valid() {
			t.Errorf("got %v, want a valid membership", m[0].Err())
		}
		must(t, m[0].Leave(ctx)) // waits for nobody
		all(t, "all have left", 1, gone[0])
		all(t, "all have left", 1, gone[1])
		// It waits to leave while the others go.
		for i := range others {
			others[i] = entering(ctx, three(i+1))
		}
		m[0] = admitted(t, entering(ctx, three(0)))
		m[1], m[2] = admitted(t, others[0]), admitted(t, others[1])
		done := leaving(ctx, m[0])
		still(t, "two are inside", done)
		bySnapshot(t, ctx, c, at, s[1], func() {
			must(t, m[1].Release(ctx))
			must(t, m[2].Release(ctx))
		})
		all(t, "the others have left", 1, done) // WT-35
		// It is removed, both inside and while it waits.
		for i := range others {
			others[i] = entering(ctx, three(i+1))
		}
		m[0] = admitted(t, entering(ctx, three(0)))
		m[1], m[2] = admitted(t, others[0]), admitted(t, others[1])
		bySnapshot(t, ctx, c, at, s[1], func() { must(t, s[1].Delete(ctx, m[0].Path(), zk.AnyVersion)) })
		isLost(t, m[0].Held, zk.ErrNoNode)
		wants(t, m[0].Leave(ctx), recipes.ErrLost)
		must(t, m[1].Release(ctx))
		must(t, m[2].Leave(ctx))
		waits = entering(ctx, three(0))
		names, _, err := s[1].Children(ctx, "/db", zk.Linearizable)
		must(t, err)
		bySnapshot(t, ctx, c, at, s[1], func() { must(t, s[1].Delete(ctx, "/db/"+names[0], zk.AnyVersion)) })
		wants(t, soon(t, "broken", waits).err, recipes.ErrBroken)
		residue(t, ctx, c, "/db")
	})
}

// A partitioned holder learns from a snapshot whether its lease continues or
// was taken by force.
func TestTimedLeaseBySnapshot(t *testing.T) {
	onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session) {
		a, b := timedLease(s[0], "a"), timedLease(s[1], "b")
		h := tried(t, ctx, a)
		bySnapshot(t, ctx, c, at, s[1], func() { refusedLease(t, ctx, b) })
		isHeld(t, h)
		must(t, h.Verify(ctx))
		if tried(t, ctx, a) != h {
			t.Error("renewing it has made another grant")
		}
		var n *recipes.Held
		bySnapshot(t, ctx, c, at, s[1], func() {
			must(t, s[1].Delete(ctx, leaseHolder, zk.AnyVersion))
			n = tried(t, ctx, b)
		})
		isLost(t, h, zk.ErrNoNode) // WT-35
		refusedLease(t, ctx, a)
		bySnapshot(t, ctx, c, at, s[1], func() { must(t, n.Release(ctx)) })
		must(t, tried(t, ctx, a).Release(ctx))
		residue(t, ctx, c, "/app")
	})
}

// After a snapshot, a partitioned candidate learns that it is elected, a
// partitioned leader still leads, and an observer sees the leader.
func TestElectionBySnapshot(t *testing.T) {
	onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session) {
		e := func(i int) *recipes.Election { return recipes.NewElection(s[i], "/e") }
		first := lead(t, ctx, e(1), "first")
		next := stand(t, ctx, e(0), "next")
		some, stop := context.WithCancel(ctx)
		seen := follow(t, e(0).Observe(some))
		observed := func(token zk.Token, value string) {
			t.Helper()
			for {
				o := seen.next()
				if o.Token > token {
					t.Fatalf("observed %+v, want a token of at most %v", o, token)
				}
				if o.Token == token && string(o.Value) == value { // ELEC-S3
					return
				}
			}
		}
		observed(first.Token(), "first")
		bySnapshot(t, ctx, c, at, s[1], func() { must(t, first.Proclaim(ctx, []byte("still"))) })
		observed(first.Token(), "still") // WT-35
		select {
		case b := <-next:
			t.Fatalf("the next campaign ended with %v, want it to wait", b.err)
		default:
		}
		bySnapshot(t, ctx, c, at, s[1], func() { must(t, first.Resign(ctx)) })
		l := elected(t, next) // ELEC-L1, WT-35
		observed(l.Token(), "next")
		after := stand(t, ctx, e(2), "after")
		bySnapshot(t, ctx, c, at, s[1], func() {})
		isHeld(t, l.Held) // ELEC-L2
		must(t, l.Proclaim(ctx, []byte("again")))
		observed(l.Token(), "again")
		var n *recipes.Leadership
		bySnapshot(t, ctx, c, at, s[1], func() {
			must(t, s[1].Delete(ctx, l.Path(), zk.AnyVersion))
			n = elected(t, after)
		})
		isLost(t, l.Held, zk.ErrNoNode)
		wants(t, l.Proclaim(ctx, nil), recipes.ErrLost)
		observed(n.Token(), "after")
		must(t, n.Resign(ctx))
		stop()
		seen.end(context.Canceled)
		residue(t, ctx, c, "/e")
	})
}

// Models and their watchers show what a snapshot brings.
func TestModelBySnapshot(t *testing.T) {
	onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session) {
		m, far := recipes.NewModel[int](s[0], "/app/{a}"), recipes.NewModel[int](s[1], "/app/{a}")
		must(t, m.Put(ctx, "/app/x", 1))
		must(t, m.Put(ctx, "/app/y", 1))
		v, err := m.Value("/app/x")
		must(t, err)
		some, stop := context.WithCancel(ctx)
		got := stream(some, v)
		soon(t, "nothing", got)
		bySnapshot(t, ctx, c, at, s[1], func() {
			must(t, s[1].Delete(ctx, "/app/x", zk.AnyVersion))
			must(t, s[1].Delete(ctx, "/app/y", zk.AnyVersion))
			must(t, far.Put(ctx, "/app/x", 2)) // in version 0, as before
			must(t, far.Put(ctx, "/app/z", 3))
		})
		if y := soon(t, "nothing", got); y.v != 2 || y.err != nil { // VAL-L1, WT-35
			t.Errorf("got %+v, want 2", y)
		}
		all := ""
		for it, err := range m.All(ctx) {
			must(t, err)
			all += fmt.Sprintf("%s=%d;", it.Path, it.Value)
		}
		if all != "/app/x=2;/app/z=3;" {
			t.Errorf("got %s, want /app/x=2 and /app/z=3", all)
		}
		stop()
		for range got {
		}
	})
}
