// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A feed on a client has no gap across a move, and says when the client has
// lost its lease.
func TestRemoteFeedHasNoGapAcrossAMove(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/f", 0)
		f, err := s.Feed(ctx, "/f", zk.FeedOptions{Snapshot: true})
		must(t, err)
		defer f.Close()
		if u := <-f.Updates(); !u.Snapshot || len(u.Changes) != 1 {
			t.Fatalf("got %+v, want a snapshot with one change", u)
		}
		var z zk.Znode
		offline(t, ctx, c, "client", s, func() {
			z, err = other.Create(ctx, "/f/a", []byte("data"), 0)
			must(t, err)
			if u := <-f.Updates(); !u.Stale || s.State() != zk.StateSuspended {
				t.Errorf("got %+v, want a stale update of a suspended session", u)
			}
		})
		if u := <-f.Updates(); u.Stale || len(u.Changes) != 1 || u.Changes[0].Znode != z {
			t.Errorf("%+v, want %+v", u, z)
		}
	})
}
