// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// The late function of a write that was refused is told that nothing was applied
// (RS-6). Such a write is not sent again, because it could overwrite a later one.
func TestRemoteLateRefusalIsCertain(t *testing.T) {
	for name, tc := range map[string]struct {
		overtaken bool
		want      error
	}{
		"alone":     {false, zk.ErrNoSpace},
		"overtaken": {true, zk.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 10_000}}
			rig.Bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := rig.RemoteSession(t, ctx, c, "client")
				half := make([]byte, 6000)
				_, err := s.Create(ctx, "/full", half, zk.Persistent)
				must(t, err)
				c.ClientNetwork().Cut(zktest.Name(0), "client")
				brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				late := make(chan error, 1)
				_, err = s.TxnLate(brief, func(_ []zk.Result, err error) { late <- err }, zk.OpCreate("/more", half, 0))
				if !zk.MaybeApplied(err) {
					t.Fatalf("without a reply: %v, want an unknown outcome", err)
				}
				var writes sync.WaitGroup
				if tc.overtaken {
					writes.Go(func() { s.Delete(ctx, "/full", zk.AnyVersion) })
					other := rig.Session(t, ctx, c.Member(0))
					rig.Eventually(t, "the later write has made room", func() bool {
						_, exists, err := other.Exists(ctx, "/full")
						return err == nil && !exists
					})
				}
				c.ClientNetwork().Reset(zktest.Name(0), "client")
				c.Heal()
				writes.Wait()
				if err := <-late; !errors.Is(err, tc.want) || zk.MaybeApplied(err) {
					t.Errorf("late got %v, want %v, certainly not applied", err, tc.want)
				}
				if _, exists, err := s.Exists(ctx, "/more"); exists || err != nil {
					t.Errorf("/more exists: %v, %v, want false", exists, err)
				}
			})
		})
	}
}

// The outcome of a write is unknown only if it has left the process, and then
// late gets it (RS-6).
func TestCanceledRemoteWriteIsUnknownOnlyIfSent(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client", 0)
		outcomes := make(chan error, 2)
		try := func(path string) error {
			brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			_, err := s.TxnLate(brief, func(_ []zk.Result, err error) { outcomes <- err }, zk.OpCreate(path, nil, 0))
			return err
		}
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		if err := try("/sent"); !zk.MaybeApplied(err) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a reply: %v; want context.DeadlineExceeded, maybe applied", err)
		}
		c.ClientNetwork().Isolate("client")
		c.ClientNetwork().Crash("client")
		synctest.Wait()
		if err := try("/unsent"); err == nil || zk.MaybeApplied(err) {
			t.Errorf("without a connection: %v, want an error that is certainly not applied", err)
		}
		c.Heal()
		must(t, <-outcomes) // and not ErrNodeExists
		if names, _, err := s.Children(ctx, "/"); !slices.Equal(names, []string{"sent", "zookeeper"}) || len(outcomes) > 0 {
			t.Errorf("got %q, %v, want sent and zookeeper, and no further outcome", names, err)
		}
	})
}

// When a session expires, a write is unknown only if a member may have taken it
// (RS-6).
func TestRemoteWriteWhenSessionExpires(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		sent, unsent := make(chan error), make(chan error)
		write := func(done chan error) {
			_, err := s.Txn(ctx)
			done <- err
		}
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		go write(sent)
		synctest.Wait()
		c.ClientNetwork().Isolate("client")
		c.ClientNetwork().Crash("client")
		synctest.Wait()
		go write(unsent)
		rig.Eventually(t, "no expiry", func() bool { return c.Member(0).Stats().Sessions == 0 })
		c.Heal()
		if err := <-sent; !errors.Is(err, zk.ErrSessionExpired) || !zk.MaybeApplied(err) {
			t.Errorf("sent: %v; want ErrSessionExpired, maybe applied", err)
		}
		if err := <-unsent; !errors.Is(err, zk.ErrSessionExpired) || zk.MaybeApplied(err) {
			t.Errorf("unsent: %v; want ErrSessionExpired, certainly not applied", err)
		}
		if again, err := r.Session(ctx); err != nil || again.ID() == s.ID() || s.State() != zk.StateExpired {
			t.Errorf("the next shared session: %v; want a new one, and the old one expired", err)
		}
	})
}

// More callers than a member has room for wait for their turn, even if that takes
// longer than the session's timeout (RS-10).
func TestRemoteViewsAndSyncsWaitForRoom(t *testing.T) {
	testsize.SkipByDefault(t, "it fills the limits of a client")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		c.Network().Latency(10*time.Millisecond, 0)
		var callers sync.WaitGroup
		for range 2100 {
			callers.Go(func() {
				err := s.Sync(ctx)
				if err == nil {
					err = s.View(ctx, func(*zk.View) error { time.Sleep(s.Timeout() * 2 / 3); return nil })
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}
