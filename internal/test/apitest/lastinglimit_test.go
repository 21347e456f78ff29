// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// wantsLimit checks the error of a limit that lasts. Programs that do not know
// ErrLimitReached see ErrThrottled.
func wantsLimit(t *testing.T, err error, limit string) {
	t.Helper()
	if !errors.Is(err, zk.ErrLimitReached) || zk.CodeOf(err) != zk.ErrThrottled ||
		!strings.Contains(err.Error(), "limit reached: "+limit) {
		t.Errorf("got %v, want the limit on %s", err, limit)
	}
}

// On a member and on a client, a limit that lasts can be told from one that passes.
func TestLastingLimitsSaySo(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		for _, open := range []func(context.Context, zk.SessionConfig) (*zk.Session, error){
			c.Member(0).NewSession, r.NewSession,
		} {
			s, err := open(ctx, zk.SessionConfig{MaxWatches: 1, MaxEphemerals: 1})
			must(t, err)
			rig.Create(t, ctx, s, "/a", zk.Ephemeral)
			_, err = s.Create(ctx, "/b", nil, zk.Ephemeral)
			wantsLimit(t, err, "ephemerals")
			_, err = s.Txn(ctx, zk.OpCheck("/a", 0), zk.OpCreate("/b", nil, zk.Ephemeral))
			wantsLimit(t, err, "ephemerals")
			_, _, _, err = s.GetW(ctx, "/a")
			must(t, err)
			_, _, _, err = s.ExistsW(ctx, "/b")
			wantsLimit(t, err, "watches")
			_, err = s.Watch(ctx, "/", zk.WatchSubtree)
			wantsLimit(t, err, "watches")
			must(t, s.Close())
		}
	})
}

// The feed that is one too many fails when it is opened. The others go on, and so
// do syncs (RS-10).
func TestClientIsToldOfOneFeedTooMany(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		feeds := make([]*zk.Feed, 1024)
		for i := range feeds {
			feeds[i], err = s.Feed(ctx, "/a", zk.FeedOptions{})
			must(t, err)
		}
		synctest.Wait()
		_, err = s.Feed(ctx, "/a", zk.FeedOptions{})
		wantsLimit(t, err, "feeds")
		must(t, s.Sync(ctx))

		feeds[0].Close()
		feeds[0], err = s.Feed(ctx, "/a", zk.FeedOptions{})
		must(t, err)
		rig.Create(t, ctx, s, "/a", 0)
		for _, f := range feeds {
			if u := <-f.Updates(); len(u.Changes) != 1 {
				t.Fatalf("got %v, %v; want one change", u, f.Err())
			}
			f.Close()
		}
	})
}
