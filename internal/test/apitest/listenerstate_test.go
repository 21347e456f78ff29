// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Only the state checks a listener's writes. A refusal takes a zxid, and the
// first check that fails in ZooKeeper's order decides (DM-17, DM-37, DM-40,
// DM-41, DM-43, DM-62).
func TestListenerLeavesChecksToTheState(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	l := s.Listener()
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	bad := zk.ACL{Perm: zk.PermAll, Scheme: "world", ID: "nobody"}
	for what, tc := range map[string]struct {
		op   zk.Op
		want zk.Code
	}{
		"delete /a/":        {rig.OpDelete("/a/"), zk.ErrNoNode},
		"delete a":          {rig.OpDelete("a"), zk.ErrBadArguments},
		"set /a/":           {rig.OpSet("/a/"), zk.ErrBadArguments},
		"create /b/":        {rig.OpCreate("/b/"), zk.ErrNoNode},
		"create /a/":        {rig.OpCreate("/a/"), zk.ErrBadArguments},
		"create, bad ACL":   {rig.OpCreate("/none/\x01").WithACL(bad), zk.ErrInvalidACL},
		"create, no ACL":    {rig.OpCreate("/b").WithACL(), zk.ErrInvalidACL},
		"create, bad flag":  {zk.OpCreate("a", nil, 1<<15).WithACL(bad), zk.ErrBadArguments},
		"set ACL, bad":      {zk.OpSetACL("/none", []zk.ACL{bad}, -1), zk.ErrInvalidACL},
		"set ACL, none":     {zk.OpSetACL("/a", nil, -1), zk.ErrInvalidACL},
		"set ACL, aversion": {zk.OpSetACL("/a", zk.OpenACL(), 7), zk.ErrBadVersion},
	} {
		before := m.Applied()
		call := <-l.Go(ctx, nil, tc.op).Done
		if !rig.HasCode(call.Error, tc.want) || call.Zxid != before+1 || m.Applied() != call.Zxid {
			t.Errorf("%s: %v at %v after %v, want %v", what, call.Error, call.Zxid, before, tc.want)
		}
	}
	if call := <-l.Go(ctx, nil, zk.OpSetACL("/a", zk.ReadACL(), 0)).Done; call.Error != nil || call.Results[0].Stat.Aversion != 1 {
		t.Errorf("set ACL: %+v, want success with Aversion 1", call)
	}
	many := slices.Repeat([]zk.Op{zk.OpCheck("/a", zk.AnyVersion)}, 5000)
	must(t, (<-l.Go(ctx, nil, many...).Done).Error)                                       // DM-62
	if _, _, _, err := l.Stat(ctx, "/a\x00", true); !errors.Is(err, zk.ErrBadArguments) { // DM-45
		t.Errorf("exists with NUL: %v, want ErrBadArguments", err)
	}
	if n := m.Stats().Watches; n != 0 {
		t.Errorf("%d watches are left, want 0", n)
	}
}

// A listener's read of an access control list has the zxid of the state it
// shows, takes any path, and hides digests (DM-8, DM-50).
func TestListenerACLReadHidesDigests(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	open := s.Listener()
	owner := rig.Connect(t, ctx, m, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("u:p")}}})
	rig.DoAll(t, ctx, owner.Session, rig.OpCreate("/mine").WithACL(zk.CreatorACL()[0], rig.World(zk.PermRead)))
	acl, st, z, err := owner.Listener.ACL(ctx, "/mine")
	if err != nil || acl[0].ID != zk.DigestID("u:p") || st.Czxid == 0 || z != m.Applied() {
		t.Errorf("owner: %v %+v %v %v; want the digest of u:p and a stat, at %v", acl, st, z, err, m.Applied())
	}
	if acl, _, _, err := open.ACL(ctx, "/mine"); err != nil || acl[0].ID != "u:x" {
		t.Errorf("others: %v %v, want the id u:x", acl, err)
	}
	if acl, _, _, err := open.ACL(ctx, ""); err != nil || !slices.Equal(acl, zk.OpenACL()) {
		t.Errorf("root: %v %v, want the open ACL", acl, err)
	}
	for _, p := range []string{"/none", "/mine/", "x"} {
		if _, _, z, err := open.ACL(ctx, p); !errors.Is(err, zk.ErrNoNode) || z != m.Applied() {
			t.Errorf("%q: got %v %v, want ErrNoNode at the applied zxid", p, z, err)
		}
	}
}

// The count of descendants is correct for few and for many, and ignores their
// ACLs (DM-48).
func TestListenerCountsDescendants(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/big", zk.Persistent)
	var ops []zk.Op
	for i := range 700 {
		dir := fmt.Sprintf("/big/%d", i)
		ops = append(ops, rig.OpCreate(dir), rig.OpCreate(dir+"/x").WithACL(rig.World(zk.PermAll&^zk.PermRead)))
	}
	rig.DoAll(t, ctx, s, ops[:700]...)
	call := <-s.Listener().Go(ctx, nil, ops[700:]...).Done
	must(t, call.Error)
	n, z, err := s.Listener().Descendants(ctx, "/big")
	if n != len(ops) || z != call.Zxid || err != nil {
		t.Errorf("%d at %v, %v; want %d at %v", n, z, err, len(ops), call.Zxid)
	}
	if kept := s.Member().Stats().KeptBytes; kept != 0 {
		t.Errorf("%d bytes are kept, want 0", kept)
	}
}

// A session of one member alone reads and watches without a quorum, and writes
// nothing (SS-26 to SS-30).
func TestReadOnlySessionReadsWithoutAQuorum(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		i := (l + 1) % 3
		s := rig.Session(t, ctx, c.Member(l))
		rig.DoAll(t, ctx, s, rig.OpCreate("/a"), rig.OpCreate("/mine").WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("u:p")}))
		must(t, c.Quiesce(ctx))
		c.Isolate(i)
		m := c.Member(i)
		before := m.Stats()
		ro := &rig.Conn{Done: make(chan *zk.Call, 16)}
		rs, err := m.ReadOnlySession(zk.SessionConfig{Events: ro.Hear, External: true})
		must(t, err)
		ro.Session, ro.Listener = rs, rs.Listener()
		if rs.ID() == 0 || rs.ID()>>56 != 2 || m.Stats().Sessions != before.Sessions || len(ro.Listener.Password()) != 16 {
			t.Errorf("session %v, %d known; want an id that begins with 2, a password of 16 bytes, and %d known", rs.ID(), m.Stats().Sessions, before.Sessions)
		}
		ro.Read(t, ctx, "/a", 0)
		ro.Exists(t, ctx, "/b", false)
		ro.Read(t, ctx, "/mine", zk.ErrNoAuth)
		must(t, ro.Listener.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("u:p")}))
		ro.Read(t, ctx, "/mine", 0)
		for what, fn := range map[string]func() error{
			"create":       func() error { _, err := rs.Create(ctx, "/x", nil, zk.Persistent); return err },
			"go":           func() error { return (<-ro.Listener.Go(ctx, nil, rig.OpSet("/a")).Done).Error },
			"late":         func() error { _, err := rs.TxnLate(ctx, nil, rig.OpSet("/a")); return err },
			"sync":         func() error { return rs.Sync(ctx) },
			"linearizable": func() error { _, _, err := rs.Get(ctx, "/a", zk.Linearizable); return err },
		} {
			if err := fn(); !errors.Is(err, zk.ErrNotReadOnly) || zk.MaybeApplied(err) {
				t.Errorf("%s: got %v, want ErrNotReadOnly that is not applied", what, err)
			}
		}
		time.Sleep(2 * rs.Timeout()) // of the bubble
		if st := rs.State(); st != zk.StateActive {
			t.Errorf("the session is %v, want active", st)
		}
		ro.Expect(t, "meanwhile", "")
		// The state that it watches advances, by log or by snapshot.
		rig.DoAll(t, ctx, s, rig.OpSet("/a"), rig.OpCreate("/b"))
		c.Heal()
		must(t, m.Ready(ctx))
		ro.Expect(t, "when the member has caught up", "3:/a 1:/b")
		must(t, rs.Close())
		ro.Expect(t, "the end", "session:closed")
		rig.Wants(t, rs.Err(), zk.ErrClosed)
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d watches are left, want 0", n)
		}
		if _, err := c.Member(l).Attach(ctx, rs.ID(), ro.Listener.Password(), zk.SessionConfig{}); !errors.Is(err, zk.ErrSessionExpired) {
			t.Errorf("attached elsewhere: %v, want ErrSessionExpired", err)
		}
		last, err := m.ReadOnlySession(zk.SessionConfig{})
		must(t, err)
		must(t, c.Crash(i))
		<-last.Done()
		_, err = m.ReadOnlySession(zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrClosed)
	})
}

// Operators see each watch once, by path and session, and any session's
// ephemerals (WT-39).
func TestWatchesAndEphemeralsAreListed(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	w := rig.Connect(t, ctx, m, zk.SessionConfig{})
	rig.DoAll(t, ctx, w.Session, rig.OpCreate("/a"), zk.OpCreate("/e2", nil, zk.Ephemeral), zk.OpCreate("/e1", nil, zk.Ephemeral))
	w.Read(t, ctx, "/a", 0)
	w.Exists(t, ctx, "/none", false)
	w.List(t, ctx, "/a", 0)
	must(t, w.Listener.AddWatch("/a", false))
	must(t, w.Listener.AddWatch("/", true))
	for range 2 {
		_, _, _, err := s.GetW(ctx, "/a")
		must(t, err)
	}
	_, err := s.Watch(ctx, "/a", zk.WatchChildSet)
	must(t, err)
	got, err := m.Watches(ctx)
	must(t, err)
	a, b := s.ID(), w.Session.ID()
	want := []zk.WatchInfo{
		{Path: "/", Session: b, Type: zk.WatchTypePersistentRecursive},
		{Path: "/a", Session: a, Type: zk.WatchTypeChildren}, {Path: "/a", Session: a, Type: zk.WatchTypeData},
		{Path: "/a", Session: b, Type: zk.WatchTypeChildren}, {Path: "/a", Session: b, Type: zk.WatchTypeData}, {Path: "/a", Session: b, Type: zk.WatchTypePersistent},
		{Path: "/none", Session: b, Type: zk.WatchTypeData},
	}
	if !slices.Equal(got, want) {
		t.Errorf("watches are %v, want %v", got, want)
	}
	paths, err := m.Ephemerals(ctx, b)
	if err != nil || strings.Join(paths, " ") != "/e1 /e2" {
		t.Errorf("ephemerals: %q, %v; want /e1 and /e2", paths, err)
	}
	if paths, err := m.Ephemerals(ctx, a); err != nil || len(paths) != 0 {
		t.Errorf("ephemerals: %q, %v; want none", paths, err)
	}
	_, err = m.Ephemerals(ctx, 99)
	rig.Wants(t, err, zk.ErrUnknownSession)
}

// Every member knows and keeps the client addresses of all (DM-15, WP-87).
func TestClientAddressesAreKnownEverywhere(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		o := rig.Session(t, ctx, c.Member(0))
		_, _, ch, err := o.GetW(ctx, "/zookeeper/config")
		must(t, err)
		must(t, c.Member(1).SetClientAddr(ctx, "host1:2181"))
		rig.Next(t, ch)
		check := func(when string) {
			t.Helper()
			must(t, c.Quiesce(ctx))
			text, st, err := o.GetString(ctx, "/zookeeper/config")
			if err != nil || strings.Count(text, ";") != 1 || !strings.Contains(text, "server.m1=m1:participant;host1:2181\n") || st.Version != -1 {
				t.Errorf("%s: config is %q, %v; want the client address host1:2181 for m1 alone, at version -1", when, text, err)
			}
			members, err := c.Member(2).Members(ctx)
			must(t, err)
			for _, m := range members {
				if want := map[string]string{"m1": "host1:2181"}[m.ID]; m.ClientAddr != want {
					t.Errorf("%s: got %+v, want the client address %q", when, m, want)
				}
			}
		}
		check("at first")
		must(t, c.Restart(ctx, 1))
		check("after a restart")
		must(t, c.Member(0).Compact(ctx))
		must(t, c.Member(1).SetClientAddr(ctx, "host1:2181")) // changes nothing
		check("set again")
		for _, bad := range []string{"host", "host:0", "host:70000", ":1", "a b:1", "a;b:1", "a\nb:1", strings.Repeat("h", 300) + ":1"} {
			rig.Wants(t, c.Member(1).SetClientAddr(ctx, bad), zk.ErrBadArguments)
		}
		must(t, c.Member(1).SetClientAddr(ctx, ""))
		if text, _, err := o.GetString(ctx, "/zookeeper/config", zk.Linearizable); err != nil || strings.Contains(text, ";") {
			t.Errorf("withdrawn: %q, %v; want no client address", text, err)
		}
	})
}

// A member that shuts down ends its own sessions, and leaves those of a
// listener's clients to be attached elsewhere (SS-15).
func TestShutdownLetsExternalSessionsGo(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		own := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, own, "/own", zk.Ephemeral)
		w := rig.Connect(t, ctx, c.Member(0), zk.SessionConfig{External: true})
		rig.DoAll(t, ctx, w.Session, zk.OpCreate("/client", nil, zk.Ephemeral))
		must(t, c.Member(0).Shutdown(ctx))
		w.Expect(t, "the end", "session:closed")
		back, err := rig.Attach(ctx, c.Member(1), w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
		must(t, err)
		back.Exists(t, ctx, "/client", true)
		back.Exists(t, ctx, "/own", false)
	})
}

// The address that a listener offers counts unless the program sets one, in
// either order. An unchanged address costs no log entry (WP-87).
func TestOfferedClientAddressYieldsToTheProgram(t *testing.T) {
	rig.Bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m, o := c.Member(0), c.Member(1)
		shows := func(of *zk.Member, want string) {
			t.Helper()
			list, err := of.Members(ctx)
			must(t, err)
			for _, i := range list {
				if i.ID == of.ID() && i.ClientAddr != want {
					t.Errorf("%s serves clients at %q, want %q", i.ID, i.ClientAddr, want)
				}
			}
		}
		must(t, m.OfferClientAddr(ctx, "10.0.0.1:2181"))
		shows(m, "10.0.0.1:2181")
		before := m.Applied()
		must(t, m.OfferClientAddr(ctx, "10.0.0.1:2181"))
		if m.Applied() != before {
			t.Error("an offer without news took a log entry")
		}
		must(t, m.OfferClientAddr(ctx, "10.0.0.1:2182")) // another port after a restart
		shows(m, "10.0.0.1:2182")
		must(t, m.SetClientAddr(ctx, "public:2181"))
		must(t, m.OfferClientAddr(ctx, "public:2182"))
		shows(m, "public:2181")
		must(t, c.Restart(ctx, 0)) // an address that the program has set stays
		m = c.Member(0)
		must(t, m.Ready(ctx))
		must(t, m.OfferClientAddr(ctx, "10.0.0.1:2181"))
		shows(m, "public:2181")
		must(t, o.SetClientAddr(ctx, "")) // it is not to be advertised
		must(t, o.OfferClientAddr(ctx, "10.0.0.2:2181"))
		shows(o, "")
		rig.Wants(t, o.OfferClientAddr(ctx, "nowhere"), zk.ErrBadArguments)
	})
}
