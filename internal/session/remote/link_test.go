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

// hostOf returns the member that hosts a session.
func hostOf(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) int {
	t.Helper()
	list, err := c.Member(rig.Leader(t, ctx, c)).Sessions(ctx)
	must(t, err)
	for _, info := range list {
		for i := range c.Len() {
			if info.ID == s.ID() && info.Member == zktest.Name(i) {
				return i
			}
		}
	}
	t.Fatal("no member hosts the session")
	return 0
}

// A client leaves a member that fails in any way, soon enough to keep its lease
// (RS-4).
func TestRemoteFailsOverInTime(t *testing.T) {
	for name, fault := range map[string]func(ctx context.Context, c *zktest.Cluster, at int) error{
		"crash":     func(_ context.Context, c *zktest.Cluster, at int) error { return c.Crash(at) },
		"shutdown":  func(ctx context.Context, c *zktest.Cluster, at int) error { return c.Member(at).Shutdown(ctx) },
		"partition": func(_ context.Context, c *zktest.Cluster, at int) error { c.Isolate(at); return nil },
		"pause":     func(_ context.Context, c *zktest.Cluster, at int) error { c.Pause(at); return nil },
	} {
		for phase := range 6 { // of the client's renewals and the member's heartbeats
			t.Run(fmt.Sprint(name, " ", phase), func(t *testing.T) {
				testsize.LongUnless(t, phase == 0)
				rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s := rig.RemoteSession(t, ctx, c, "client")
					lease, at := s.Context(), hostOf(t, ctx, c, s)
					time.Sleep(s.Timeout() * time.Duration(12+phase) / 12)
					must(t, fault(ctx, c, at))
					time.Sleep(s.Timeout() * 3 / 2)
					if lease.Err() != nil || hostOf(t, ctx, c, s) == at {
						t.Errorf("the lease: %v; want it to hold, on another member", context.Cause(lease))
					}
				})
			})
		}
	}
}

// Connections that keep breaking do not make a client slow to leave a member
// that fails later (RS-4).
func TestMovesLeaveFailoverQuick(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.MoveClients(true)
		s := rig.RemoteSession(t, ctx, c, "client")
		lease, began, before := s.Context(), time.Now(), s.LastZxid()
		for range 200 {
			must(t, s.Sync(ctx))
		}
		if attaches := s.LastZxid() - before; attaches < 10 || time.Since(began) > time.Second {
			t.Fatalf("%d moves took %v, want at least 10 in at most 1s", attaches, time.Since(began))
		}
		c.MoveClients(false)
		c.Pause(hostOf(t, ctx, c, s))
		time.Sleep(s.Timeout() * 3 / 2)
		must(t, context.Cause(lease))
	})
}

// Replies that keep coming do not tie a client to a member without a leader (RS-4).
func TestBusyRemoteLeavesPartitionedMember(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		lease := s.Context()
		c.Isolate(hostOf(t, ctx, c, s))
		for began := time.Now(); time.Since(began) < s.Timeout()*3/2; time.Sleep(100 * time.Millisecond) {
			_, _, err := s.Exists(ctx, "/")
			must(t, err)
		}
		must(t, context.Cause(lease))
	})
}
