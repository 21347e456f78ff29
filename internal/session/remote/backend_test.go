// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A client proves its own digests, and can claim nothing else (RS-2).
func TestRemoteClaimsOnlyItsOwnDigests(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		alice, err := r.NewSession(ctx, zk.SessionConfig{Name: "shared", Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:pw")}}})
		must(t, err)
		_, err = alice.Do(ctx, zk.OpCreate("/secret", nil, 0).WithACL(zk.CreatorACL()...))
		must(t, err)
		offline(t, ctx, c, "client", alice, func() {})
		_, _, err = alice.Get(ctx, "/secret")
		must(t, err)
		anonymous, err := r.Session(ctx)
		must(t, err)
		_, _, err = anonymous.Get(ctx, "/secret")
		rig.Wants(t, err, zk.ErrNoAuth)
		for _, scheme := range []string{"super", "x509", "sasl", "ip"} {
			_, err = r.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: scheme}}})
			rig.Wants(t, err, zk.ErrAuthFailed)
		}
		for _, cfg := range []zk.SessionConfig{{External: true}, {Timeout: -1}, {Name: strings.Repeat("x", 257)}} {
			_, err = r.NewSession(ctx, cfg)
			rig.Wants(t, err, zk.ErrBadArguments)
		}

		// A member closes its own shared sessions when it restarts, and never a
		// client's of that name.
		at := hostOf(t, ctx, c, alice)
		c.ClientNetwork().Isolate("client")
		must(t, c.Crash(at))
		must(t, c.Restart(ctx, at))
		_, err = c.Member(at).Session(ctx)
		must(t, err)
		c.Heal()
		must(t, alice.Sync(ctx))
	})
}

// Close ends the lease first, then deletes the ephemerals. Without a member it
// says that the session may live on (RS-11).
func TestRemoteCloseEndsTheLeaseFirst(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		w, err := s.Watch(ctx, "/other", zk.WatchNode)
		must(t, err)
		lease, other := s.Context(), rig.Session(t, ctx, c.Member(0))
		must(t, other.WatchFunc(ctx, "/e", zk.WatchNode, func(ev zk.Event) {
			if ev.Type == zk.EventDeleted && lease.Err() == nil {
				t.Error("the ephemeral was deleted while its lease was valid, want the lease to end first")
			}
		}))
		c.ClientNetwork().Cut(zktest.Name(0), "client") // the first reply is lost
		time.AfterFunc(time.Second, c.Heal)
		must(t, r.Close())
		must(t, r.Close())
		if _, there, _ := other.Exists(ctx, "/e"); there || rig.Next(t, w.Events()).State != zk.StateClosed {
			t.Error("the session lives on")
		}
		_, _, err = s.Get(ctx, "/")
		rig.Wants(t, err, zk.ErrClosed)
		_, err = r.Session(ctx)
		rig.Wants(t, err, zk.ErrClosed)

		s = rig.RemoteSession(t, ctx, c, "partitioned")
		c.ClientNetwork().Isolate("partitioned")
		_, _, err = s.Get(ctx, "/", zk.Fresh(time.Second))
		rig.Wants(t, err, zk.ErrStale)
		if err := s.Close(); !zk.MaybeApplied(err) || s.State() != zk.StateClosed || s.Close() == nil {
			t.Errorf("%v in state %v; want an error that is maybe applied, a closed session, and an error from a second Close", err, s.State())
		}
	})
}

func TestRemoteHasNoListener(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		l := s.Listener()
		l.Touch()
		l.Detach()
		l.Audit("op", nil)
		last := func(results ...any) error { return results[len(results)-1].(error) }
		for i, err := range []error{
			l.Renew(ctx), l.Upgrade(ctx), l.Go(ctx, nil).Error, l.AddWatch("/", true), l.AddAuth(ctx),
			l.RemoveWatches("/", zk.WatchTypeAny), l.SetWatches(0, zk.WatchSet{}), l.Allowed(ctx, "/", zk.PermRead),
			last(l.Read(ctx, "/", true)), last(l.Stat(ctx, "/", false)), last(l.List(ctx, "/", false)), last(l.ACL(ctx, "/")),
			last(l.Ephemerals(ctx, "/")), last(l.Descendants(ctx, "/")), last(l.MultiRead(ctx)),
		} {
			if !errors.Is(err, zk.ErrUnimplemented) {
				t.Errorf("call %d: %v, want ErrUnimplemented", i, err)
			}
		}
		must(t, s.Sync(ctx))
		if s.Member() != nil {
			t.Error("a client's session has a Member, want nil")
		}
	})
}
