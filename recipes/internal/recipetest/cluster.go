// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Bubble runs fn on an ensemble in virtual time, in parallel with other tests.
// A leaked goroutine fails the test.
func Bubble(t *testing.T, members int, cfg zktest.Config, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Helper()
	t.Parallel()
	QuietBubble(t, members, cfg, fn)
}

// QuietBubble is Bubble without parallel tests, for those that count goroutines
// or memory, or compare bubbles.
func QuietBubble(t *testing.T, members int, cfg zktest.Config, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Helper()
	skipOnClients(t)
	if cfg.Base.Logger == nil {
		cfg.Base.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Base.ReapInterval == 0 {
		cfg.Base.ReapInterval = time.Second // Residue waits for it
	}
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if *OnClients {
			startMoves(t, c)
			ctx = withSources(t, ctx, c)
		}
		fn(t, context.WithValue(ctx, ClusterKey{}, c), c)
	})
}

// Session is NewSession with the default settings.
func Session(t *testing.T, ctx context.Context, m *zk.Member) *zk.Session {
	t.Helper()
	s, err := NewSession(ctx, m, zk.SessionConfig{})
	testkit.Must(t, err)
	return s
}

// Follower returns a member that does not lead.
func Follower(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	return (rig.Leader(t, ctx, c) + 1) % c.Len()
}

// SceneSessions opens a session on each of three members, and returns the
// members too. The first session is for faults to hit: its member does not lead,
// and only the other two sessions have long timeouts. In a smaller ensemble, the
// sessions share members.
func SceneSessions(t *testing.T, ctx context.Context, c *zktest.Cluster) (at [3]int, s [3]*zk.Session) {
	t.Helper()
	f := Follower(t, ctx, c)
	for i := range s {
		var cfg zk.SessionConfig
		if i > 0 {
			cfg.Timeout = 2 * time.Minute
		}
		var err error
		at[i] = (f + i) % c.Len()
		s[i], err = NewSession(ctx, c.Member(at[i]), cfg)
		testkit.Must(t, err)
	}
	return at, s
}

// LeaveBehind partitions a member, calls meanwhile, and compacts the others'
// logs. After Heal the member learns of the changes only from a snapshot. far
// is on another member.
func LeaveBehind(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, far *zk.Session, meanwhile func()) {
	t.Helper()
	IsolateMember(c, at)
	WriteFirst(t, ctx, far)
	meanwhile()
	ForceSnapshot(t, ctx, c, at, far)
}

// WriteFirst makes a write that the leader will resend to a member that was
// just partitioned, so that later writes are not in that message.
func WriteFirst(t *testing.T, ctx context.Context, far *zk.Session) {
	t.Helper()
	_, err := far.Txn(ctx)
	testkit.Must(t, err)
	synctest.Wait()
}

// ForceSnapshot compacts the logs of the other members, so that member at needs
// a snapshot. The test fails if none is sent.
func ForceSnapshot(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, far *zk.Session) {
	t.Helper()
	sent := snapshotsSent(c)
	t.Cleanup(func() {
		if !t.Failed() {
			Eventually(t, "no snapshot was sent", func() bool { return snapshotsSent(c) > sent })
		}
	})
	for range 200 { // more than the trailing log holds
		_, err := far.Txn(ctx)
		testkit.Must(t, err)
	}
	for i := range c.Len() {
		if i != at {
			testkit.Must(t, c.Member(i).Compact(ctx))
			c.Network().Reset(zktest.Name(i), zktest.Name(at)) // entries are in flight
		}
	}
}

func snapshotsSent(c *zktest.Cluster) (n int64) {
	for i := range c.Len() {
		n += c.Member(i).Stats().SnapshotsSent
	}
	return n
}

// Below returns every znode under path, as member m has it, but for the
// reserved ones.
func Below(t *testing.T, ctx context.Context, m *zk.Member, path string) (names []string) {
	t.Helper()
	testkit.Must(t, m.View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk(path) {
			if errors.Is(err, zk.ErrNoNode) {
				return nil
			}
			if err != nil {
				return err
			}
			if z.Path != path && z.Path != "/zookeeper" && !strings.HasPrefix(z.Path, "/zookeeper/") {
				names = append(names, z.Path)
			}
		}
		return nil
	}))
	return names
}

// Residue fails unless the znodes below path and all watches are eventually
// gone.
func Residue(t *testing.T, ctx context.Context, c *zktest.Cluster, path string) {
	t.Helper()
	for i := range c.Len() {
		if !c.Up(i) {
			continue
		}
		var left []string
		var watches int64
		began, pause := time.Now(), 10*time.Millisecond
		for ; ; time.Sleep(pause) {
			left = Below(t, ctx, c.Member(i), path)
			if len(left) == 0 {
				watches = c.Member(i).Stats().Watches
				if watches == 0 {
					break
				}
			}
			pause = min(2*pause, time.Second)
			if time.Since(began) > 5*time.Minute {
				t.Fatalf("member %d has %d watches and %q, want none", i, watches, left)
			}
		}
	}
}

// CrashLeader crashes the leader, waits for the next one, and returns the old
// one.
func CrashLeader(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	l := rig.Leader(t, ctx, c)
	testkit.Must(t, CrashMember(c, l))
	rig.Leader(t, ctx, c)
	return l
}

// Expire ends a member's shared session, as a long partition would.
func Expire(t *testing.T, ctx context.Context, c *zktest.Cluster, i int) {
	t.Helper()
	s, err := Source(ctx, c.Member(i)).Session(ctx)
	testkit.Must(t, err)
	testkit.Must(t, c.Expire(ctx, s))
}

// Children returns the current children of path, or none if it does not exist.
func Children(t *testing.T, ctx context.Context, s *zk.Session, path string) []string {
	t.Helper()
	list, _, err := s.Children(ctx, path, zk.Linearizable)
	if !errors.Is(err, zk.ErrNoNode) {
		testkit.Must(t, err)
	}
	return list
}

// HardQuota puts a quota on path, which holds until lift is called.
func HardQuota(t *testing.T, ctx context.Context, s *zk.Session, path, limit string) (lift func()) {
	t.Helper()
	quota := "/zookeeper/quota" + path
	_, err := s.Txn(ctx, zk.OpCreate(quota+"/zookeeper_limits", []byte(limit), zk.Parents),
		zk.OpCreate(quota+"/zookeeper_stats", nil, 0))
	testkit.Must(t, err)
	return func() { testkit.Must(t, s.Delete(ctx, quota+"/zookeeper_limits", zk.AnyVersion)) }
}

// Restoring gives fn two functions: one takes a backup, and the other restores
// it.
func Restoring(t *testing.T, cfg zktest.Config,
	fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()),
) {
	t.Helper()
	Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var saved bytes.Buffer
		m := c.Member(Follower(t, ctx, c))
		fn(t, ctx, c, func() {
			testkit.Must(t, c.Quiesce(ctx))
			_, err := m.Backup(ctx, &saved)
			testkit.Must(t, err)
		}, func() {
			testkit.Must(t, m.Restore(ctx, bytes.NewReader(saved.Bytes())))
			testkit.Must(t, c.Quiesce(ctx))
		})
	})
}

// SessionOf returns the current session of src.
func SessionOf(t *testing.T, src zk.SessionSource) *zk.Session {
	t.Helper()
	s, err := src.Session(t.Context())
	testkit.Must(t, err)
	return s
}

// DataOf is a znode as a member has it, or an empty one.
func DataOf(t *testing.T, ctx context.Context, m *zk.Member, path string) (z zk.Znode) {
	t.Helper()
	testkit.Must(t, m.View(ctx, func(v *zk.View) (err error) {
		if z, err = v.Get(path); errors.Is(err, zk.ErrNoNode) {
			return nil
		}
		return err
	}))
	return z
}
