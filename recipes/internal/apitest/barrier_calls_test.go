// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// maintenance is a call of Barrier.Do whose function runs until finish or cancel is called.
type maintenance struct {
	finish, cancel func()
	done           <-chan error
}

func beginMaintenance(ctx context.Context, src zk.SessionSource) maintenance {
	ctx, cancel := context.WithCancel(ctx)
	working, finish := context.WithCancel(ctx)
	running := make(chan struct{})
	done := started(1, func(int) error {
		return recipes.NewBarrier(src, "/app/b").Do(ctx, func(context.Context) error {
			close(running)
			<-working.Done()
			return nil
		})
	})
	<-running
	return maintenance{finish, cancel, done}
}

func (m maintenance) end(t *testing.T, late bool) {
	t.Helper()
	if late {
		m.cancel()
	}
	m.finish()
	must(t, <-m.done)
}

func waitAtBarrier(ctx context.Context, c *zktest.Cluster) <-chan error {
	return started(1, func(int) error { return recipes.NewBarrier(c.Member(0), "/app/b").Wait(ctx) })
}

// The call that ends first exits, so the other must lift the barrier.
func TestLastOfOverlappingCallsLiftsBarrier(t *testing.T) {
	for _, first := range []int{0, 1} {
		for _, late := range []bool{false, true} {
			t.Run(fmt.Sprintf("call %d ends first, canceled=%v", first, late), func(t *testing.T) {
				bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s := []*zk.Session{session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))}
					calls := []maintenance{beginMaintenance(ctx, s[0]), beginMaintenance(ctx, s[1])}
					passed := waitAtBarrier(ctx, c)
					calls[first].end(t, late)
					must(t, s[first].Close())
					still(t, "a function is running", passed)
					calls[1-first].end(t, late)
					all(t, "both have ended", 1, passed)
					residue(t, ctx, c, "/app")
				})
			})
		}
	}
}

// BAR-L2. The other call has answered, and loses its session later.
func TestBarrierIsLiftedWhenTheOtherCallExpires(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		doomed := session(t, ctx, c.Member(0))
		defer beginMaintenance(ctx, doomed).cancel()
		beginMaintenance(ctx, session(t, ctx, c.Member(0))).end(t, false)
		passed := waitAtBarrier(ctx, c)
		still(t, "the other call is running", passed)
		must(t, c.Expire(ctx, doomed))
		all(t, "the other call has expired", 1, passed)
	})
}

// BAR-L2. A command has crashed during Do, and its session lasts far longer than that of the next run.
func TestRepeatedCallReturnsNilOnlyAfterTheLift(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, canceled := range []bool{false, true} {
			dead, s := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
			_, err := dead.Txn(ctx, zk.OpCreate("/app/b", nil, zk.Persistent|zk.Parents),
				zk.OpCreate("/app/b-zk-calls/dead", []byte("label"), zk.Ephemeral|zk.Parents))
			must(t, err)
			repeated, passed := beginMaintenance(ctx, s), waitAtBarrier(ctx, c)
			repeated.finish()
			time.Sleep(3 * s.Timeout())
			still(t, "the barrier is still set", repeated.done)
			if canceled {
				repeated.cancel()
				wants(t, <-repeated.done, zk.ErrUnavailable)
			}
			must(t, c.Expire(ctx, dead))
			if !canceled {
				must(t, <-repeated.done)
				must(t, s.Close())
			}
			all(t, "the dead call has expired", 1, passed)
		}
	})
}

// BAR-L2. The outer call waits for the inner one, so the inner one must not wait for it in turn.
func TestNestedCallsDoNotWait(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		noWrite := s.WithACL(zk.ACL{Perm: zk.PermAll &^ zk.PermWrite, Scheme: "world", ID: "anyone"})
		for _, gate := range []*recipes.Barrier{recipes.NewBarrier(s, "/b"), recipes.NewBarrier(noWrite, "/c")} {
			began, nothing := time.Now(), context.Context.Err
			must(t, gate.Do(ctx, func(ctx context.Context) error {
				must(t, gate.Do(ctx, nothing))
				must(t, gate.Do(ctx, nothing))
				must(t, gate.Lift(ctx))
				must(t, gate.Do(ctx, nothing))
				return gate.Wait(ctx) // the outer call has no say in a barrier that was set after the lift
			}))
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s: the calls took %v, want no wait", gate.Path, took)
			}
		}
	})
}

func TestBarrierDoLeavesNothingBehind(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/app/api-calls/customer", nil, zk.Persistent|zk.Parents)
		must(t, err)
		for _, gate := range []*recipes.Barrier{recipes.NewBarrier(s, "/app/api"), recipes.NewBarrier(s.Sub("/app/api"), "/")} {
			for _, fn := range []task{context.Context.Err, gate.Lift} {
				must(t, gate.Do(ctx, fn))
				if got := names(t, ctx, s, "/app"); len(got) != 1 {
					t.Errorf("%s: got %q, want only api-calls", gate.Path, got)
				}
			}
		}
	})
}

func TestBarrierCallOutlastsItsSession(t *testing.T) {
	bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		long, passed := beginMaintenance(ctx, source(ctx, c.Member(0))), waitAtBarrier(ctx, c)
		expire(t, ctx, c, 0)
		still(t, "a function is running", passed)
		s := session(t, ctx, c.Member(0))
		eventually(t, "the call is not registered again", func() bool { return len(names(t, ctx, s, "/app/b-zk-calls")) == 1 })
		beginMaintenance(ctx, s).end(t, false)
		still(t, "a function is still running", passed)
		long.end(t, false)
		all(t, "both have ended", 1, passed)
	})
}

// BAR-L2. The session could create a registration, but not delete it.
func TestBarrierDoWorksWithoutARegistration(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/app", nil, zk.Persistent)
		must(t, err)
		call := beginMaintenance(ctx, s.WithACL(zk.ACL{Perm: zk.PermAll &^ zk.PermDelete, Scheme: "world", ID: "anyone"}))
		passed := waitAtBarrier(ctx, c)
		call.end(t, false)
		all(t, "the call has ended", 1, passed)
		if !log.Has("an overlapping call may lift") {
			t.Error("got no warning, want one")
		}
	})
}
