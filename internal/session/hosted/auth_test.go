// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Each scheme maps a session's credentials to its permissions.
func TestAuthSchemesGrantPermissions(t *testing.T) {
	super := zk.DigestID("root:secret")
	ctx, m, s := rig.Single(t, zk.Config{SuperDigest: super})
	for _, c := range []struct {
		acl  zk.ACL
		auth zk.Auth
		want bool
	}{
		{zk.ACL{ID: "anyone", Scheme: "world"}, zk.Auth{Scheme: "ip", Cred: []byte("1.2.3.4")}, true},
		{zk.ACL{Scheme: "digest", ID: zk.DigestID("u:p")}, rig.Auth("digest", "u:p"), true}, // DM-106
		{zk.ACL{Scheme: "digest", ID: zk.DigestID("u:p")}, rig.Auth("digest", "u:q"), false},
		{zk.ACL{Scheme: "digest", ID: zk.DigestID("u:p")}, rig.Auth("sasl", zk.DigestID("u:p")), false},
		{zk.ACL{Scheme: "digest", ID: zk.DigestID("u:p")}, rig.Auth("digest", "root:secret"), true}, // DM-107
		{zk.ACL{Scheme: "digest", ID: super}, rig.Auth("digest", "root:secret"), true},
		{zk.ACL{Scheme: "digest", ID: zk.DigestID("u:p")}, rig.Auth("digest", "root:Secret"), false},
		{zk.ACL{Scheme: "ip", ID: "10.1.0.0/16"}, rig.Auth("ip", "10.1.255.255"), true}, // DM-108
		{zk.ACL{Scheme: "ip", ID: "10.1.2.3/16"}, rig.Auth("ip", "10.1.9.9"), true},     // bits of the host do not matter
		{zk.ACL{Scheme: "ip", ID: "10.1.0.0/16"}, rig.Auth("ip", "10.2.0.0"), false},
		{zk.ACL{Scheme: "ip", ID: "10.1.2.3"}, rig.Auth("ip", "10.1.2.4"), false},
		{zk.ACL{Scheme: "ip", ID: "10.1.2.3"}, rig.Auth("ip", "::ffff:10.1.2.3"), true},
		{zk.ACL{Scheme: "ip", ID: "0.0.0.0/0"}, rig.Auth("ip", "2001:db8::1"), false},
		{zk.ACL{Scheme: "ip", ID: "2001:db8::/32"}, rig.Auth("ip", "2001:db8:ffff::1"), true},
		{zk.ACL{Scheme: "ip", ID: "fe80::/10"}, rig.Auth("ip", "fe80::1%eth0"), true}, // of this link
		{zk.ACL{Scheme: "ip", ID: "10.1.2.3"}, rig.Auth("ip", "not an address"), false},
		{zk.ACL{Scheme: "x509", ID: "CN=alice,O=x"}, rig.Auth("x509", "CN=alice,O=x"), true}, // DM-109
		{zk.ACL{Scheme: "x509", ID: "CN=alice,O=x"}, rig.Auth("x509", "cn=alice,O=x"), false},
		{zk.ACL{Scheme: "sasl", ID: "alice@R"}, rig.Auth("sasl", "alice@R"), true}, // DM-110
		{zk.ACL{Scheme: "sasl", ID: "alice@R"}, rig.Auth("sasl", "alice"), false},
	} {
		path := rig.Create(t, ctx, s, "/s-", zk.Sequential).Path
		c.acl.Perm = zk.PermAll
		_, err := s.SetACL(ctx, path, []zk.ACL{c.acl}, zk.AnyVersion)
		must(t, err)
		o := rig.SessionAs(t, ctx, m, c.auth)
		_, _, err = o.Get(ctx, path)
		_, werr := o.Set(ctx, path, nil, zk.AnyVersion)
		if (err == nil) != c.want || (werr == nil) != c.want { // reads and writes decide alike
			t.Errorf("%v for %s %q: read %v, write %v; want both allowed: %t", c.acl, c.auth.Scheme, c.auth.Cred, err, werr, c.want)
		}
		must(t, o.Close())
	}

	// DM-107: super keeps its digest identity; DM-52: a session reports its
	// identities.
	root := rig.SessionAs(t, ctx, m, rig.Auth("digest", "root:secret"), rig.Auth("ip", "1.1.1.1"))
	if ids := root.Listener().Identities(); !slices.Equal(ids, []zk.Identity{{Scheme: "super"}, {Scheme: "digest", ID: super}, {Scheme: "ip", ID: "1.1.1.1"}}) {
		t.Errorf("it is %v, want %v", ids, []zk.Identity{{Scheme: "super"}, {Scheme: "digest", ID: super}, {Scheme: "ip", ID: "1.1.1.1"}})
	}
	z, err := root.Do(ctx, zk.OpCreate("/mine", nil, zk.Persistent).WithACL(zk.CreatorACL()...))
	must(t, err)
	if acl, _, err := root.GetACL(ctx, z.Path); err != nil || !slices.Equal(acl, []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: super}}) { // DM-104
		t.Errorf("the creator is %v, %v; want %v", acl, err, []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: super}})
	}
	if acl, _, err := rig.SessionAs(t, ctx, m, rig.Auth("digest", "u:p")).GetACL(ctx, z.Path); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("anybody sees %v, %v; want ErrNoAuth", acl, err)
	}
	_, err = root.SetACL(ctx, "/mine", append(zk.CreatorACL(), zk.ReadACL()...), zk.AnyVersion)
	must(t, err)
	if acl, _, err := s.GetACL(ctx, "/mine"); err != nil || acl[0].ID != "root:x" || acl[1] != zk.ReadACL()[0] { // DM-50
		t.Errorf("a session with only READ sees %v, %v; want root:x and the entry for readers", acl, err)
	}
	if acl, _, err := root.GetACL(ctx, "/mine"); err != nil || acl[0].ID != super {
		t.Errorf("a session with ADMIN sees %v, %v; want %s first", acl, err, super)
	}

	// An unknown scheme is refused when it is offered (DM-111), and so is
	// world, which needs no proof.
	for _, scheme := range []string{"nosuch", "", "world", "auth", "Digest"} {
		_, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{rig.Auth(scheme, "x")}})
		rig.Wants(t, err, zk.ErrAuthFailed)
		rig.Wants(t, s.Listener().AddAuth(ctx, rig.Auth(scheme, "x")), zk.ErrAuthFailed)
	}
	rig.Create(t, ctx, s, "/fine", zk.Persistent) // and the session survives it
}

// Identities accumulate, are part of the replicated session, and are replaced
// when it is attached (DM-112).
func TestIdentitiesAccumulate(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s, l := rig.Session(t, ctx, c.Member(f)), rig.SessionAs(t, ctx, c.Member(f), rig.Auth("ip", "10.0.0.1")).Listener()
		rig.CreateWithACL(t, ctx, s, "/d", zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("u:p")})
		rig.CreateWithACL(t, ctx, s, "/i", zk.ACL{Perm: zk.PermAll, Scheme: "ip", ID: "10.0.0.1"})
		may := func(l *zk.Listener) (got string) {
			for _, p := range []string{"/d", "/i"} {
				_, _, _, err := l.Read(ctx, p, false)
				call := <-l.Go(ctx, nil, zk.OpSet(p, nil, zk.AnyVersion)).Done
				if (err == nil) != (call.Error == nil) {
					t.Errorf("%s: read %v, write %v; want both allowed or both refused", p, err, call.Error)
				}
				if err == nil {
					got += p
				}
			}
			return got
		}
		if got := may(l); got != "/i" {
			t.Errorf("it may %s, want %q", got, "/i")
		}
		must(t, l.AddAuth(ctx, rig.Auth("digest", "u:p"), rig.Auth("digest", "u:p")))
		must(t, l.AddAuth(ctx, rig.Auth("sasl", "x")))
		if got := may(l); got != "/d/i" {
			t.Errorf("with a digest it may %s, want %q", got, "/d/i")
		}
		if ids := l.Identities(); len(ids) != 3 {
			t.Errorf("it is %v, want 3 identities", ids)
		}
		infos, err := c.Member(f).Sessions(ctx)
		must(t, err)
		id := infos[len(infos)-1].ID
		moved, err := c.Member((f+1)%3).Attach(ctx, id, l.Password(), zk.SessionConfig{Auth: []zk.Auth{rig.Auth("digest", "u:p")}})
		must(t, err)
		if got := may(moved.Listener()); got != "/d" {
			t.Errorf("attached elsewhere it may %s, want %q", got, "/d")
		}
		call := <-l.Go(ctx, nil, zk.OpSet("/i", nil, zk.AnyVersion)).Done
		if !errors.Is(call.Error, zk.ErrSessionMoved) && !errors.Is(call.Error, zk.ErrClosed) {
			t.Errorf("the former Session: %v, want ErrSessionMoved or ErrClosed", call.Error)
		}
	})
}

// A session's identities are bounded, however they are added (P21).
func TestIdentitiesAreBounded(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	var many []zk.Auth
	for i := range 257 {
		many = append(many, rig.Auth("sasl", fmt.Sprint("somebody-", i)))
	}
	large := []zk.Auth{rig.Auth("sasl", strings.Repeat("x", 40<<10)), rig.Auth("x509", strings.Repeat("y", 40<<10))}
	huge := []zk.Auth{rig.Auth("sasl", strings.Repeat("x", 3<<20))}
	for name, list := range map[string][]zk.Auth{"many": many, "large": large, "huge": huge} {
		_, err := m.NewSession(ctx, zk.SessionConfig{Auth: list})
		rig.Wants(t, err, zk.ErrTooLarge)
		rig.Wants(t, s.Listener().AddAuth(ctx, list...), zk.ErrTooLarge)
		_, err = m.Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{Auth: list})
		rig.Wants(t, err, zk.ErrTooLarge)
		if ids := s.Listener().Identities(); len(ids) != 0 {
			t.Errorf("%s: it is %d identities now, want 0", name, len(ids))
		}
	}
	must(t, s.Listener().AddAuth(ctx, many[:200]...)) // they add up
	must(t, s.Listener().AddAuth(ctx, many[:256]...))
	rig.Wants(t, s.Listener().AddAuth(ctx, many[256]), zk.ErrTooLarge)
	must(t, s.Listener().AddAuth(ctx, many[:256]...))
	rig.Create(t, ctx, s, "/fine", zk.Persistent)
}

// An event is filtered by READ in the ACL of that moment. A filtered one-shot
// watch is still consumed (DM-115).
func TestEventsNeedReadPermission(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	o := rig.SessionAs(t, ctx, m, rig.Auth("digest", "u:p"))
	list := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("u:p")}, rig.World(zk.PermAll &^ zk.PermRead)}
	_, _, stranger, err := s.ExistsW(ctx, "/a")
	must(t, err)
	_, _, friend, err := o.ExistsW(ctx, "/a")
	must(t, err)
	_, _, child, err := s.ChildrenW(ctx, "/")
	must(t, err)
	tree, err := s.Watch(ctx, "/", zk.WatchSubtree)
	must(t, err)
	rig.CreateWithACL(t, ctx, s, "/a", list...)
	select {
	case ev, ok := <-stranger:
		if ok {
			t.Errorf("a session that may not read hears %+v", ev)
		}
	default:
		t.Error("the filtered one-shot watch is still there")
	}
	if ev := <-friend; ev.Type != zk.EventCreated || ev.Path != "/a" {
		t.Errorf("a session that may read hears %+v, want the creation of /a", ev)
	}
	if ev := <-child; ev.Type != zk.EventChildren || ev.Path != "/" { // of the root, which may be read
		t.Errorf("the parent's watcher hears %+v, want a change of the children of /", ev)
	}
	_, err = s.SetACL(ctx, "/a", zk.OpenACL(), zk.AnyVersion)
	must(t, err)
	_, err = s.Set(ctx, "/a", nil, zk.AnyVersion)
	must(t, err)
	if ev := <-tree.Events(); ev.Type != zk.EventChanged || ev.Path != "/a" {
		t.Errorf("the first event it may hear is %+v, want a change of /a", ev)
	}
}

// No member decides permissions ahead of the log. A refusal has a zxid on every
// member, and follows the ACL at that position in the log (DM-116).
func TestPermissionsAreDecidedInLogOrder(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond) // a follower learns of a commit after the leader
		l := rig.Leader(t, ctx, c)
		w, s := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, w, "/a", zk.Persistent)
		must(t, s.Sync(ctx))
		behind := 0
		for range 10 {
			// The follower has not applied the ACL yet when its session writes.
			shut, err := w.SetACL(ctx, "/a", []zk.ACL{rig.World(zk.PermAll &^ zk.PermWrite)}, zk.AnyVersion)
			must(t, err)
			if _, st, err := s.GetACL(ctx, "/a"); err != nil || st.Aversion < shut.Aversion {
				behind++
			}
			before := c.Member(l).Applied()
			_, err = s.Set(ctx, "/a", nil, zk.AnyVersion)
			rig.Wants(t, err, zk.ErrNoAuth)
			synctest.Wait() // the follower may apply it first
			if now := c.Member(l).Applied(); now != before+1 {
				t.Errorf("a refused write took %d zxids, want 1", now-before)
			}
			open, err := w.SetACL(ctx, "/a", zk.OpenACL(), zk.AnyVersion)
			must(t, err)
			if _, st, err := s.GetACL(ctx, "/a"); err != nil || st.Aversion < open.Aversion {
				behind++
			}
			_, err = s.Set(ctx, "/a", nil, zk.AnyVersion)
			must(t, err)
		}
		if behind == 0 {
			t.Error("the follower was never behind")
		}
		must(t, c.Quiesce(ctx))
	})
}

// Config.Auth counts for every shared session, and for no other.
func TestSharedSessionsHaveConfiguredIdentities(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Auth: []zk.Auth{rig.Auth("digest", "app:secret")}}}
	zktest.Run(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		clear(cfg.Base.Auth[0].Cred) // Open has made a copy
		m := c.Member(0)
		first, err := m.Session(ctx)
		must(t, err)
		_, err = first.Do(ctx, zk.OpCreate("/closed", nil, zk.Persistent).WithACL(zk.CreatorACL()...))
		must(t, err)
		must(t, c.Expire(ctx, first))
		client, err := c.Client(ctx, "client")
		must(t, err)
		for src, want := range map[zk.SessionSource]error{
			m: nil, rig.SessionAs(t, ctx, m, rig.Auth("digest", "app:secret")): nil, rig.SessionAs(t, ctx, m): zk.ErrNoAuth, client: zk.ErrNoAuth,
		} {
			s, err := src.Session(ctx)
			must(t, err)
			if _, _, err := s.Get(ctx, "/closed"); !errors.Is(err, want) {
				t.Errorf("a session of %T: %v, want %v", src, err, want)
			}
		}
	})
}

// DM-100
func TestSessionGivesItsACLToNewZnodes(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Auth: []zk.Auth{rig.Auth("digest", "app:secret")}}}
	zktest.Run(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "client")
		must(t, err)
		own := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("app:secret")}}
		for dir, src := range map[string]zk.SessionSource{"/member": c.Member(0), "/client": client} {
			whole, err := src.Session(ctx)
			must(t, err)
			rig.Create(t, ctx, whole, dir, zk.Persistent)
			plain, acl := whole.Sub(dir), zk.CreatorACL()
			s := plain.WithACL(acl...)
			clear(acl) // it has made a copy
			reused := zk.OpCreate("/reused-", nil, zk.Sequential)
			for i, row := range []struct {
				s    *zk.Session
				op   zk.Op
				want []zk.ACL
			}{
				{s, reused, own},
				{plain, reused, zk.OpenACL()},
				{s, reused.WithACL(zk.OpenACL()...), zk.OpenACL()},
				{s.WithACL(zk.OpenACL()...), reused, zk.OpenACL()},
				{s.Sub("/"), reused, own},
				{s.Guarded(nil), reused, own},
				{s.Guarded(nil).Unguarded(), reused, own},
				{s, zk.OpSet("/", nil, zk.AnyVersion), zk.OpenACL()},
				{s, zk.OpCreate("/parent/child", nil, zk.Parents), own},
				{s, zk.OpCheck("/parent", zk.AnyVersion), own},
				{s, zk.OpClaim("/queue", nil), own},
			} {
				r, err := row.s.Do(ctx, row.op)
				must(t, err)
				if got, _, err := plain.GetACL(ctx, cmp.Or(r.Path, row.op.Path())); !slices.Equal(got, row.want) {
					t.Errorf("%s, row %d: %v, %v; want %v", dir, i, got, err, row.want)
				}
			}
			for _, refused := range []struct {
				s    *zk.Session
				want error
				says string
			}{
				{plain.WithACL(), zk.ErrInvalidACL, "no entries"},
				{rig.SessionAs(t, ctx, c.Member(0)).WithACL(zk.CreatorACL()...), zk.ErrInvalidACL, "identities, and it has none"},
				{plain.Guarded(nil, zk.OpCheckAbsent("/")).WithACL(own...), zk.ErrRolledBack, ""},
			} {
				if _, err := refused.s.Do(ctx, reused); !errors.Is(err, refused.want) || !strings.Contains(err.Error(), refused.says) {
					t.Errorf("%s: %v, want %v", dir, err, refused.want)
				}
			}
		}
	})
}
