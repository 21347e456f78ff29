// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// Clients that keep running remember versions, and write on their condition
// (OP-83).
func TestCopyKeepsVersionsTimesAndZxids(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		path := func(p string) []byte { return zkproto.AppendString(nil, p) }
		z := newZooKeeper(t, 3) // zxids 1 to 4
		z.append(zkproto.OpSetACL, zkproto.AppendInt(zkproto.AppendACL(path("/invoice"), zk.OpenACL()), 7))
		z.create("/invoice/kept", false)
		z.create("/invoice/gone", false)
		z.append(zkproto.OpDelete, path("/invoice/gone"))
		z.append(zkproto.OpCreateContainer, zkproto.AppendACL(zkproto.AppendString(path("/box"), ""), zk.OpenACL()))
		z.append(zkproto.OpSetData, zkproto.AppendInt(zkproto.AppendString(path("/box"), "x"), 20))
		start(t, ctx, c.Member(0), z, nil).wantInvoice("3") // the verification also finds /box a container

		s, err := c.Member(0).Session(ctx)
		must(t, err)
		at := func(zxid int64) time.Time { return time.UnixMilli(1000 + zxid) }
		for path, want := range map[string]zk.Stat{
			"/": {Pzxid: 9, Ctime: time.UnixMilli(0), Mtime: time.UnixMilli(0), Cversion: 1, NumChildren: 3},
			"/invoice": {
				Czxid: 1, Mzxid: 4, Pzxid: 8, Ctime: at(1), Mtime: at(4),
				Version: 3, Cversion: 3, Aversion: 7, DataLength: 1, NumChildren: 1,
			},
			"/invoice/kept": {Czxid: 6, Mzxid: 6, Pzxid: 6, Ctime: at(6), Mtime: at(6)},
			"/box":          {Czxid: 9, Mzxid: 10, Pzxid: 9, Ctime: at(9), Mtime: at(10), Version: 20, DataLength: 1},
		} {
			if got, _, err := s.Exists(ctx, path); got != want || err != nil {
				t.Errorf("%s has %+v, %v\nwant %+v", path, got, err, want)
			}
		}
		if _, err := s.Set(ctx, "/invoice", nil, 0); !errors.Is(err, zk.ErrBadVersion) {
			t.Errorf("a write for the version 0, which ZooKeeper has replaced: got %v, want ErrBadVersion", err)
		}
	})
}

// The first part of a restore is in the log, and keeps the next restore out.
func TestMemberSaysWhyItWaitsAfterAnInterruptedCopy(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		z, copying := newZooKeeper(t, 41), make(chan struct{}, 1)
		c.SlowDisk(0, 100*time.Millisecond)
		first := start(t, ctx, c.Member(0), z, func(string) { copying <- struct{}{} })
		<-copying
		time.Sleep(150 * time.Millisecond)
		must(t, c.Crash(0))
		first.stop()
		must(t, c.Restart(ctx, 0))
		second := start(t, ctx, c.Member(0), z, nil)
		second.wantHeld("a copy that was interrupted")
		second.wantInvoice("41")
	})
}
