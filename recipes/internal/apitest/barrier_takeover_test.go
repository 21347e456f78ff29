// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Two instances have set the barrier. One lifts it during an outage.
func TestBackgroundLiftUndoesOnlyEarlierSets(t *testing.T) {
	const long, brief = 30 * time.Second, 0 // whether the outage ends the session
	for name, row := range map[string]struct {
		client, setLater, noFeeds bool
		outage                    time.Duration
		staysSet                  bool
	}{
		"member":                     {false, false, true, long, false},
		"member, later Set":          {false, true, true, long, true},
		"member, write in flight":    {false, true, true, brief, true},
		"client":                     {true, false, false, long, false},
		"client, later Set":          {true, true, false, long, true},
		"client, write in flight":    {true, true, false, brief, true},
		"client that cannot look up": {true, false, true, long, true},
	} {
		t.Run(name, func(t *testing.T) {
			log := &logged{}
			cfg := logTo(log)
			if row.noFeeds {
				cfg.Base.FeedBytes = -1
			}
			bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				cut, s := follower(t, ctx, c), session(t, ctx, c.Member(leader(t, ctx, c)))
				gate, other := recipes.NewBarrier(c.Member(cut), "/b"), recipes.NewBarrier(s, "/b")
				if row.client {
					client, err := c.Client(ctx, "lifter", cut)
					must(t, err)
					gate.Session = client
				}
				must(t, gate.Set(ctx))
				must(t, other.Set(ctx))
				time.Sleep(100 * time.Millisecond)
				c.Isolate(cut)
				time.Sleep(row.outage)
				lifting, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				if err := gate.Lift(lifting); !zk.MaybeApplied(err) {
					t.Errorf("Lift: got %v, want an unknown outcome", err)
				}
				if row.setLater {
					must(t, other.Set(ctx))
				}
				c.Heal()
				time.Sleep(time.Minute)
				left := names(t, ctx, s, "/")
				if _, set, err := s.Exists(ctx, "/b"); err != nil || set != row.staysSet {
					t.Errorf("got the znodes %q, %v, want the barrier to be set: %v", left, err, row.staysSet)
				}
				wants(t, s.Delete(ctx, "/b-zk-calls", zk.AnyVersion), zk.ErrNoNode)
				if want := row.client && row.noFeeds; log.Has("may have been set again") != want {
					t.Errorf("got the log %q, want a warning: %v", log.String(), want)
				}
			})
		})
	}
}

func TestSetWorksWithoutPermissionToTakeOver(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, denied := range []zk.Perm{zk.PermAdmin, zk.PermDelete} {
			acl := zk.OpenACL()
			acl[0].Perm &^= denied
			s := session(t, ctx, c.Member(0))
			b := recipes.NewBarrier(s.WithACL(acl...), "/b")
			must(t, b.Set(ctx))
			must(t, b.Set(ctx))
			must(t, b.Lift(ctx))
			residue(t, ctx, c, "/")
		}
	})
}
