// SPDX-License-Identifier: Apache-2.0

package zktest_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

func write(t *testing.T, ctx context.Context, m *zk.Member, path string) {
	t.Helper()
	s, err := m.Session(ctx)
	if err == nil {
		_, err = s.Create(ctx, path, nil, zk.Persistent)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A write waits for the disks of a quorum.
func TestWriteWaitsForQuorumOfDisks(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l, err := c.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		write(t, ctx, c.Member(l), "/before")
		for _, slow := range []struct {
			each  time.Duration
			least time.Duration
		}{{300 * time.Millisecond, 300 * time.Millisecond}, {0, 0}} {
			for i := range 3 {
				c.SlowDisk(i, slow.each)
			}
			began := time.Now()
			write(t, ctx, c.Member(l), "/"+slow.each.String())
			if took := time.Since(began); took < slow.least || took > slow.least+time.Second {
				t.Errorf("with disk latencies %v a write takes %v, want %v to %v", slow.each, took, slow.least, slow.least+time.Second)
			}
			time.Sleep(time.Second) // let the writes in flight finish
		}
	})
}

// The log and snapshots count against the capacity. A member whose disk filled
// up opens again once there is space.
func TestFullDiskStopsMemberUntilResized(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		if err == nil {
			_, err = s.Create(ctx, "/a", make([]byte, 100_000), zk.Persistent)
		}
		if err != nil {
			t.Fatal(err)
		}
		logged := c.DiskUsage(0)
		if err := c.Member(0).Compact(ctx); err != nil {
			t.Fatal(err)
		}
		if both := c.DiskUsage(0); logged/100_000 != 1 || both/100_000 != 2 {
			t.Errorf("100 kB take %d bytes in the log, and %d with a snapshot; want about 100 kB and 200 kB", logged, both)
		}
		c.ResizeDisk(0, 1)
		if err := s.Delete(ctx, "/a", zk.AnyVersion); err == nil {
			t.Fatal("a write fits on a full disk")
		}
		<-c.Member(0).Done()
		if err := c.Member(0).Err(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the member stopped with %v, want ENOSPC", err)
		}
		c.ResizeDisk(0, 0)
		if err := c.Restart(ctx, 0); err != nil {
			t.Fatal(err)
		}
		write(t, ctx, c.Member(0), "/b")
	})
}

// A member that starts from a copy of its disk has none of the later writes.
func TestCopiedDiskLacksLaterWrites(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		write(t, ctx, c.Member(0), "/old")
		restore, err := c.CopyDisk(0)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			write(t, ctx, c.Member(0), "/new")
			if restore() == nil {
				t.Error("a running member's disk was replaced")
			}
			if err := c.Crash(0); err != nil {
				t.Fatal(err)
			}
			if err := restore(); err != nil {
				t.Fatal(err)
			}
			if err := c.Restart(ctx, 0); err != nil {
				t.Fatal(err)
			}
			if err := c.Member(0).Ready(ctx); err != nil {
				t.Fatal(err)
			}
			s, err := c.Member(0).Session(ctx)
			if err != nil {
				t.Fatal(err)
			}
			_, had, err := s.Exists(ctx, "/old")
			if err != nil || !had {
				t.Errorf("the znode from before the copy exists: %v, %v; want true", had, err)
			}
			_, has, err := s.Exists(ctx, "/new")
			if err != nil || has {
				t.Errorf("the znode from after the copy exists: %v, %v; want false", has, err)
			}
		}
	})
}

// Members start as configured. One that lists only itself runs alone.
func TestMembersStartAsConfigured(t *testing.T) {
	zktest.Run(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var peers []zk.Peer
		for i := range 2 {
			peers = append(peers, zk.Peer{ID: zktest.Name(i), Addr: zktest.Name(i), Voter: true})
		}
		for i := range 3 {
			list := peers
			if i == 2 {
				list = []zk.Peer{{ID: zktest.Name(i), Addr: zktest.Name(i), Voter: true}}
			}
			if _, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = list }); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range []int{2, 2, 1} {
			if err := c.Member(i).Ready(ctx); err != nil {
				t.Fatal(err)
			}
			if list, err := c.Member(i).Members(ctx); err != nil || len(list) != want {
				t.Errorf("member %d belongs to %v, %v; want %d members", i, list, err, want)
			}
		}
	})
}
