// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// Bubble starts an ensemble with the given number of members in a synctest
// bubble, where time is simulated, and calls fn with it. The test fails if the
// ensemble leaks anything, such as a goroutine.
func Bubble(t *testing.T, members int, cfg zktest.Config, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Helper()
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		// The members first register with the new leader. Wait for those
		// writes, because they use up zxids.
		time.Sleep(time.Second)
		fn(t, ctx, c)
	})
}

// Quiesce waits until all members of a [Bubble] have the same state, and have
// finished reacting to it. Use it instead of Cluster.Quiesce, which may return
// just before the members have sent their replies, delivered their events and
// written their log lines.
func Quiesce(t *testing.T, ctx context.Context, c *zktest.Cluster) {
	t.Helper()
	testkit.Must(t, c.Quiesce(ctx))
	synctest.Wait()
}

// Session opens a session on m with the default settings.
func Session(t *testing.T, ctx context.Context, m *zk.Member) *zk.Session {
	t.Helper()
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	testkit.Must(t, err)
	return s
}

// Leader waits for a leader, and returns its index.
func Leader(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	i, err := c.Leader(ctx)
	testkit.Must(t, err)
	return i
}

// SessionAs opens a session on m with the given credentials.
func SessionAs(t *testing.T, ctx context.Context, m *zk.Member, auth ...zk.Auth) *zk.Session {
	t.Helper()
	s, err := m.NewSession(ctx, zk.SessionConfig{Auth: auth})
	testkit.Must(t, err)
	return s
}

// Open opens a member, which is closed when the test ends.
func Open(t *testing.T, cfg zk.Config) *zk.Member {
	t.Helper()
	m, err := zk.Open(t.Context(), cfg)
	testkit.Must(t, err)
	t.Cleanup(func() { m.Close() })
	return m
}

// Settled waits until no member is a candidate in an election, and then returns
// the index of the leader.
func Settled(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	Eventually(t, "an election is still running", func() bool {
		for i := range c.Len() {
			if c.Member(i).Role() == zk.RoleCandidate {
				return false
			}
		}
		return true
	})
	return Leader(t, ctx, c)
}

// Single opens a member with cfg, for tests that need only an in-memory
// ensemble of one. It returns the test's context, the member and a new session
// on the member.
func Single(t *testing.T, cfg zk.Config) (context.Context, *zk.Member, *zk.Session) {
	t.Helper()
	m := Open(t, cfg)
	return t.Context(), m, Session(t, t.Context(), m)
}

// RemoteSession starts a Go client on the simulated host with the given name,
// and returns the client's session. The client connects to the members with the
// given indexes, or to any member if none are given.
func RemoteSession(t *testing.T, ctx context.Context, c *zktest.Cluster, name string, members ...int) *zk.Session {
	t.Helper()
	r, err := c.Client(ctx, name, members...)
	testkit.Must(t, err)
	s, err := r.Session(ctx)
	testkit.Must(t, err)
	return s
}
