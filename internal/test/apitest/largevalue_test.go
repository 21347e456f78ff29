// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// largeValue returns size bytes in which a shift would show.
func largeValue(size int) []byte { return bytes.Repeat(rig.Pattern(1009), size/1009+1)[:size] }

func wantsValue(t *testing.T, ctx context.Context, s *zk.Session, path string, want []byte) {
	t.Helper()
	must(t, s.Sync(ctx))
	if got, _, err := s.Get(ctx, path); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s has %d bytes instead of %d, or others: %v", path, len(got), len(want), err)
	}
}

// The largest value goes from a client through a follower into the log, a feed,
// snapshots, a new member and a backup.
func TestLargestValueIsKept(t *testing.T) {
	most := testsize.Pick(3<<20, 9<<20)
	cfg := zktest.Config{Base: zk.Config{MaxValueSize: most}}
	rig.Bubble(t, 2, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		follower, data := 1-rig.Leader(t, ctx, c), largeValue(most+1)
		s := rig.RemoteSession(t, ctx, c, "client", follower)
		_, err := s.Create(ctx, "/v", data, 0)
		rig.Wants(t, err, zk.ErrTooLarge)
		data = data[:most]
		_, err = s.Txn(ctx, zk.OpCreate("/v", data, 0), zk.OpCreate("/w", data[:1<<20], 0))
		rig.Wants(t, err, zk.ErrTooLarge)
		feed, err := s.Feed(ctx, "/v", zk.FeedOptions{})
		must(t, err)
		must(t, second(s.Create(ctx, "/v", data, 0)))
		rig.Create(t, ctx, s, "/after", zk.Persistent)
		if u := <-feed.Updates(); len(u.Changes) != 1 || string(u.Changes[0].Data) != string(data) {
			t.Errorf("the feed lacks the value: %v", feed.Err())
		}

		must(t, c.Crash(follower))
		must(t, c.Restart(ctx, follower))
		wantsValue(t, ctx, s, "/v", data)

		var backup bytes.Buffer
		must(t, second(c.Member(follower).Backup(ctx, &backup)))
		must(t, s.Delete(ctx, "/v", zk.AnyVersion))
		must(t, c.Member(follower).Restore(ctx, &backup))
		added, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Join, cfg.MaxValueSize = []string{zktest.Name(0)}, 0 })
		must(t, err)
		wantsValue(t, ctx, rig.Session(t, ctx, c.Member(added)), "/v", data)
	})
}

// Every message on the way has room for the highest MaxValueSize.
func TestValueOf32MiB(t *testing.T) {
	testsize.LongOnly(t, "it has one size")
	_, err := zk.Open(t.Context(), zk.Config{MaxValueSize: 32<<20 + 1, MaxQueuedBytes: 1 << 30})
	rig.Wants(t, err, zk.ErrBadArguments)
	rig.Bubble(t, 2, zktest.Config{Base: zk.Config{MaxValueSize: 32 << 20}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, data := rig.RemoteSession(t, ctx, c, "client", 1-rig.Leader(t, ctx, c)), largeValue(32<<20)
		must(t, second(s.Create(ctx, "/v", data, 0)))
		wantsValue(t, ctx, s, "/v", data)
	})
}

// A large write gets through links that need longer for it than a write is
// usually given. It is sent once, and costs no lease and no leadership.
func TestLargeValueOnLowBandwidthLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	const size = 9 << 20
	rig.Bubble(t, 2, zktest.Config{Base: zk.Config{MaxValueSize: size}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first, data := rig.Leader(t, ctx, c), largeValue(size)
		s := rig.RemoteSession(t, ctx, c, "client", 1-first)
		c.Network().Narrow(zktest.Name(0), zktest.Name(1), 2<<20)
		c.ClientNetwork().Narrow("client", zktest.Name(1-first), 500_000)
		lease, before := s.Context(), c.Member(1-first).Stats()
		must(t, second(s.Create(ctx, "/v", data, 0)))
		wantsValue(t, ctx, s, "/v", data)
		must(t, context.Cause(lease))
		if again := c.Member(1-first).Stats().Redrives - before.Redrives; again != 0 || rig.Leader(t, ctx, c) != first {
			t.Errorf("it was sent again %d times, or the leader has changed", again)
		}
	})
}

// A client that moves to a member with a lower limit gets an error, and keeps its
// session. That member would end the connection again and again.
func TestLargeWriteMeetsMemberWithLowerLimit(t *testing.T) {
	cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) {
		if i == 0 {
			cfg.MaxValueSize = 3 << 20
		}
	}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.ClientNetwork().Cut("client", zktest.Name(1))
		s := rig.RemoteSession(t, ctx, c, "client", 0, 1)
		c.ClientNetwork().Heal()
		c.ClientNetwork().Narrow("client", zktest.Name(0), 100_000)
		failed := make(chan error)
		go func() { failed <- second(s.Create(ctx, "/v", make([]byte, 3<<20), 0)) }()
		time.Sleep(time.Second)
		must(t, c.Crash(0))
		err := <-failed
		rig.Wants(t, err, zk.ErrTooLarge)
		if zk.MaybeApplied(err) {
			t.Error("MaybeApplied is true, want a known outcome")
		}
		rig.Create(t, ctx, s, "/v", zk.Persistent)
	})
}
