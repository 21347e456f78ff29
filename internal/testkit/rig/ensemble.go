// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/zktest"
)

// Bubble runs fn on an ensemble in virtual time; whatever the ensemble leaves
// behind fails the test.
func Bubble(t *testing.T, members int, cfg zktest.Config, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Helper()
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		time.Sleep(time.Second) // members make themselves known to the first leader, which takes zxids
		fn(t, ctx, c)
	})
}

// Quiesce waits until the members of a Bubble have equal states, and have acted on them.
// Cluster.Quiesce alone may return a moment before the replies, events and log lines are out.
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

// SessionAs opens a session with those identities.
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

// Settled returns the leader once no member is a candidate.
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

// Single opens a volatile ensemble of one and a session.
func Single(t *testing.T, cfg zk.Config) (context.Context, *zk.Member, *zk.Session) {
	t.Helper()
	m := Open(t, cfg)
	return t.Context(), m, Session(t, t.Context(), m)
}

// RemoteSession opens a session from the host name, through the given members
// or any.
func RemoteSession(t *testing.T, ctx context.Context, c *zktest.Cluster, name string, members ...int) *zk.Session {
	t.Helper()
	r, err := c.Client(ctx, name, members...)
	testkit.Must(t, err)
	s, err := r.Session(ctx)
	testkit.Must(t, err)
	return s
}
