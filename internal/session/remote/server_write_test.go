// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A write that fails says the same through both backends.
func TestRemoteWriteErrorsAsHosted(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxTxnOps: 2, MaxValueSize: 100, MaxEphemerals: 1}}
	rig.Bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, remote := rig.Session(t, ctx, c.Member(0)), rig.RemoteSession(t, ctx, c, "client")
		rig.Create(t, ctx, hosted, "/a", 0)
		set, ephemeral := zk.OpSet("/a", nil, 7), zk.OpCreate("/e", nil, zk.Ephemeral|zk.Sequential)
		for _, guards := range [][]zk.Op{nil, {zk.OpCheck("/a", 0), zk.OpCheckAbsent("/b")}, {zk.OpCheckAbsent("/a")}} {
			for _, ops := range [][]zk.Op{
				{set}, {zk.OpCheck("/a", 0), set}, {set, set, set}, {ephemeral, ephemeral}, {zk.OpCreate("/b/c", nil, 0)},
				{zk.OpSet("/a", make([]byte, 101), 0)}, {zk.OpSetACL("/a", nil, 0)}, {{}}, {zk.OpCheckChildren("/a", 9, 0)},
			} {
				_, want := hosted.Guarded(nil, guards...).Txn(ctx, ops...)
				_, got := remote.Guarded(nil, guards...).Txn(ctx, ops...)
				if want == nil || got == nil || got.Error() != want.Error() {
					t.Errorf("%v, want %v", got, want)
				}
			}
		}
	})
}

// Writes take effect once and in order, wherever the connection breaks and
// whichever member crashes (RS-5).
func TestRemoteWritesExactlyOnce(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		c.Network().Latency(time.Millisecond, 2*time.Millisecond)
		c.ClientNetwork().Latency(time.Millisecond, 2*time.Millisecond)
		rig.Create(t, ctx, s, "/q", 0)
		var want []string
		for round := range 24 {
			at := hostOf(t, ctx, c, s)
			paths := make([]string, 8)
			var writers sync.WaitGroup
			for i := range paths {
				writers.Go(func() {
					z, err := s.Create(ctx, "/q/n-", nil, zk.Sequential)
					paths[i] = z.Path
					if err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(time.Duration(round%12) * time.Millisecond) // from before the request arrives to after the reply
			if round < 12 {
				c.ClientNetwork().Crash("client")
			} else {
				must(t, c.Crash(at))
			}
			writers.Wait()
			must(t, c.Restart(ctx, at))
			must(t, c.Member(at).Ready(ctx))
			want = append(want, paths...)
		}
		var got []string
		for z, err := range s.Sequential(ctx, "/q") {
			must(t, err)
			got = append(got, z.Path)
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("the tree has %d znodes for %d acknowledged creates", len(got), len(want))
		}
	})
}

// A refused write leaves no record. If its reply is lost and a later write is
// applied, the caller still learns why it was refused (RS-5).
func TestRemoteLearnsARefusalWhoseReplyWasLost(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 10_000}}
	rig.Bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		half := make([]byte, 6000) // a large write would wait for acknowledgements, which the cut holds back (RS-14)
		_, err := s.Create(ctx, "/full", half, zk.Persistent)
		must(t, err)
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		var writes sync.WaitGroup
		var refused, later error
		writes.Go(func() { _, refused = s.Create(ctx, "/more", half, zk.Persistent) })
		synctest.Wait()
		writes.Go(func() { _, later = s.Create(ctx, "/later", nil, zk.Persistent) })
		other := rig.Session(t, ctx, c.Member(0))
		rig.Eventually(t, "the later write is applied", func() bool {
			_, applied, _ := other.Exists(ctx, "/later")
			return applied
		})
		c.ClientNetwork().Reset(zktest.Name(0), "client")
		c.Heal()
		writes.Wait()
		must(t, later)
		rig.Wants(t, refused, zk.ErrNoSpace)
	})
}
