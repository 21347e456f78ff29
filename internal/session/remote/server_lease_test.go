// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// Whatever separates a client from the leader, its lease ends before its
// ephemeral does (RS-3).
func TestRemoteLeaseEndsBeforeItsEphemerals(t *testing.T) {
	for name, fault := range map[string]func(c *zktest.Cluster, at int){
		"client partitioned": func(c *zktest.Cluster, _ int) { c.ClientNetwork().Isolate("client") },
		"replies lost":       func(c *zktest.Cluster, at int) { c.ClientNetwork().Cut(zktest.Name(at), "client") },
		"replies slow":       func(c *zktest.Cluster, at int) { c.ClientNetwork().Slow(zktest.Name(at), "client", time.Minute) },
		"member partitioned": func(c *zktest.Cluster, at int) { c.Isolate(at) },
		"member paused":      func(c *zktest.Cluster, at int) { c.Pause(at) },
	} {
		for _, onLeader := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", onLeader), func(t *testing.T) {
				testsize.LongUnless(t, !onLeader)
				rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					at := rig.Leader(t, ctx, c)
					if !onLeader {
						at = (at + 1) % 3
					}
					s, other := rig.RemoteSession(t, ctx, c, "client", at), rig.Session(t, ctx, c.Member((at+1)%3))
					z := rig.Create(t, ctx, s, "/held", zk.Ephemeral)
					held, cancel, err := s.ContextWhile(ctx, z.Path, zk.Token(z.Stat.Czxid))
					must(t, err)
					defer cancel()
					must(t, other.Sync(ctx))
					_, _, gone, err := other.GetW(ctx, z.Path)
					must(t, err)
					time.Sleep(s.Timeout() * 3 / 2)
					must(t, held.Err())
					fault(c, at)
					select {
					case <-held.Done():
					case <-gone:
						t.Fatal("the ephemeral went first")
					}
					lost := time.Now()
					rig.Next(t, gone)
					if time.Since(lost) < s.Timeout()/10 || context.Cause(held) != zk.ErrSuspended {
						t.Errorf("the holder knew %v ahead, with %v; want at least %v and ErrSuspended", time.Since(lost), context.Cause(held), s.Timeout()/10)
					}
					c.Heal()
					c.Resume(at)
					<-s.Done()
					rig.Wants(t, s.Err(), zk.ErrSessionExpired)
				})
			})
		}
	}
}

// A killed session is suspended first, and expires with its ephemerals, whether
// or not its client reconnects (RS-3).
func TestRemoteSessionIsKilled(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, reconnects := range []bool{false, true} {
			s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
			rig.Create(t, ctx, s, "/e", zk.Ephemeral)
			lease := s.Context()
			must(t, c.Member(0).KillSession(ctx, s.ID()))
			if reconnects {
				c.ClientNetwork().Crash("client")
			}
			<-s.Done()
			_, there, err := other.Exists(ctx, "/e", zk.Linearizable)
			must(t, err)
			if there || context.Cause(lease) != zk.ErrSuspended || s.State() != zk.StateExpired {
				t.Errorf("reconnects is %v: the ephemeral is there: %v; %v, %v; want false, ErrSuspended and expired", reconnects, there, context.Cause(lease), s.State())
			}
		}
	})
}

// An idle client costs no log entry, and keeps its session (RS-3).
func TestIdleRemoteCostsNoLogEntry(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		must(t, c.Quiesce(ctx))
		lease, before := s.Context(), c.Member(0).Applied()
		time.Sleep(4 * s.Timeout())
		if lease.Err() != nil || c.Member(0).Applied() != before {
			t.Errorf("%v, and %d requests; want a live lease and no request", context.Cause(lease), c.Member(0).Applied()-before)
		}
	})
}
