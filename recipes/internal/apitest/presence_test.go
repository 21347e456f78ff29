// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// shown is the common interface of the recipes that keep a znode.
type shown struct {
	start func(ctx context.Context) error
	set   func(ctx context.Context, data string) error
	stop  func(ctx context.Context) error
	err   func() error
}

// keeper is a recipe that keeps a znode below /app/here.
type keeper struct {
	name  string
	stays bool // the znode is not bound to a session
	ttl   bool
	busy  bool // it waits for what is there already; otherwise it takes its place
	make  func(src zk.SessionSource, data string) shown
}

const ttl = 30 * time.Second

func presence(mode zk.CreateMode, replace bool) func(src zk.SessionSource, data string) shown {
	return func(src zk.SessionSource, data string) shown {
		p := recipes.NewPresence(src, "/app/here/p", []byte(data))
		p.Mode, p.Replace = mode, replace
		return shown{p.Start, func(ctx context.Context, data string) error { return p.Set(ctx, []byte(data)) }, p.Stop, p.Err}
	}
}

func registration(kind recipes.InstanceType) func(src zk.SessionSource, data string) shown {
	return func(src zk.SessionSource, data string) shown {
		r := recipes.NewRegistry[string](src, "/app")
		in := recipes.Instance[string]{Name: "here", ID: "p", Type: kind, Enabled: true, Payload: data}
		var reg *recipes.Registration[string]
		return shown{
			func(ctx context.Context) (err error) { reg, err = r.Register(ctx, in); return err },
			func(ctx context.Context, data string) error { in.Payload = data; return reg.Update(ctx, in) },
			func(ctx context.Context) error {
				if reg == nil {
					return nil
				}
				return reg.Deregister(ctx)
			},
			func() error { return reg.Err() },
		}
	}
}

var keepers = []keeper{
	{name: "Presence", busy: true, make: presence(zk.Ephemeral, false)},
	{name: "Presence that replaces", make: presence(zk.Ephemeral, true)},
	{name: "Presence with a number", make: presence(zk.Ephemeral|zk.Sequential, false)},
	{name: "Presence that stays", stays: true, busy: true, make: presence(zk.Persistent|zk.Parents, false)},
	{name: "TTLPresence", stays: true, ttl: true, make: func(src zk.SessionSource, data string) shown {
		p := recipes.NewTTLPresence(src, "/app/here/p", ttl)
		p.Data = []byte(data)
		return shown{p.Start, func(ctx context.Context, data string) error { return p.Set(ctx, []byte(data)) }, p.Stop, p.Err}
	}},
	{name: "Group", busy: true, make: func(src zk.SessionSource, data string) shown {
		g := recipes.NewGroup(src, "/app/here")
		var p *recipes.Presence
		return shown{
			func(ctx context.Context) (err error) { p, err = g.Join(ctx, "p", []byte(data)); return err },
			func(ctx context.Context, data string) error { return p.Set(ctx, []byte(data)) },
			func(ctx context.Context) error {
				if p == nil {
					return nil
				}
				return p.Stop(ctx)
			},
			func() error { return p.Err() },
		}
	}},
	{name: "Dynamic", make: registration(recipes.Dynamic)},
	{name: "DynamicSequential", make: registration(recipes.DynamicSequential)},
	{name: "Permanent", stays: true, make: registration(recipes.Permanent)},
}

// here returns the znodes of the presences, after a Sync.
func (sc *scene) here(t *testing.T, ctx context.Context) (list []zk.Znode) {
	t.Helper()
	must(t, sc.s[1].Sync(ctx))
	must(t, sc.c.Member(sc.at[1]).View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk("/app/here") {
			if errors.Is(err, zk.ErrNoNode) {
				return nil
			}
			if err != nil {
				return err
			}
			if strings.HasPrefix(z.Path, "/app/here/p") {
				list = append(list, z)
			}
		}
		return nil
	}))
	return list
}

// only waits until there is exactly one znode, newer than after and with that
// data.
func (sc *scene) only(t *testing.T, ctx context.Context, data string, after zk.Znode) (z zk.Znode) {
	t.Helper()
	eventually(t, "it is not there", func() bool {
		list := sc.here(t, ctx)
		if len(list) > 1 { // PRES-S1
			t.Fatalf("there are %+v, want at most one", list)
		}
		if len(list) == 0 || list[0].Stat.Czxid <= after.Stat.Czxid || !strings.Contains(list[0].Data, data) {
			return false
		}
		z = list[0]
		return true
	})
	return z
}

func (sc *scene) nobody(t *testing.T, ctx context.Context, what string) {
	t.Helper()
	eventually(t, what, func() bool { return len(sc.here(t, ctx)) == 0 })
	time.Sleep(ttl / 2) // PRES-S3: longer than any retry or renewal waits
	if list := sc.here(t, ctx); len(list) > 0 {
		t.Fatalf("%s: got %+v, want no znode", what, list)
	}
}

// A session that is attached elsewhere keeps its znode. The next session
// replaces that znode with its own.
func TestPresenceOfAMovedSession(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		next := session(t, ctx, sc.c.Member(sc.at[0]))
		p := recipes.NewPresence(sourceFunc(func(context.Context) (*zk.Session, error) {
			if sc.s[0].Err() == nil {
				return sc.s[0], nil
			}
			return next, nil
		}), "/app/here/p", nil)
		must(t, p.Start(ctx))
		moved, err := sc.c.Member(sc.at[1]).Attach(ctx, sc.s[0].ID(), sc.s[0].Listener().Password(), zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		eventually(t, "it is another session's", func() bool {
			list := sc.here(t, ctx)
			return len(list) == 1 && list[0].Stat.EphemeralOwner == next.ID()
		})
		must(t, moved.Close())
		must(t, p.Err())
		must(t, p.Stop(ctx))
		residue(t, ctx, sc.c, "/app")
	})
}

type sourceFunc func(context.Context) (*zk.Session, error)

func (f sourceFunc) Session(ctx context.Context) (*zk.Session, error) { return f(ctx) }

// Stop deletes only the znode that Start created: not its parent, and not a
// replacement.
func TestPresenceStopDeletesItsOwn(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/dir", nil, zk.Persistent)
		must(t, err)
		p := recipes.NewPresence(s, "/dir/p", nil)
		must(t, p.Start(ctx))
		_, err = s.Txn(ctx, zk.OpDelete("/dir/p", zk.AnyVersion), zk.OpCreate("/dir/p", []byte("foreign"), zk.Persistent))
		must(t, err)
		synctest.Wait()
		if !drained(p.Published()) {
			t.Error("Published says true for a foreign znode, want false")
		}
		must(t, p.Stop(ctx))
		if data, _, err := s.Get(ctx, "/dir/p"); string(data) != "foreign" || err != nil { // PRES-S2
			t.Errorf("got %q, %v, want foreign", data, err)
		}
		must(t, s.Delete(ctx, "/dir/p", zk.AnyVersion))
		must(t, p.Start(ctx))
		must(t, p.Stop(ctx))
		must(t, p.Stop(ctx))                                        // again is fine
		if _, ok, err := s.Exists(ctx, "/dir"); !ok || err != nil { // the parent is not ours
			t.Errorf("the parent is gone, %v", err)
		}
		wants(t, p.Set(ctx, nil), zk.ErrClosed)
		must(t, s.Delete(ctx, "/dir", zk.AnyVersion))
		residue(t, ctx, c, "/")
	})
}

// drained reports whether the newest state is that nothing is there.
func drained(states <-chan bool) bool {
	for there := true; ; {
		select {
		case there = <-states:
		default:
			return !there
		}
	}
}

// Published has the newest state only, and is closed at the end.
func TestPresencePublished(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		p := recipes.NewPresence(s, "/p", nil)
		if p.Published() != nil || p.ActualPath() != "" || p.Err() != nil {
			t.Error("got a channel, a path or an error before Start, want none")
		}
		must(t, p.Start(ctx))
		must(t, p.Start(ctx)) // it is started
		states := p.Published()
		if there := <-states; !there || p.ActualPath() != "/p" {
			t.Errorf("there: %v, at %q, want true at /p", there, p.ActualPath())
		}
		_, err := other.Txn(ctx, zk.OpDelete("/p", zk.AnyVersion), zk.OpCreate("/p", nil, zk.Ephemeral))
		must(t, err)
		if there := <-states; there {
			t.Error("another's znode counts as its own")
		}
		must(t, other.Close())
		if there := <-states; !there {
			t.Error("it did not come back")
		}
		must(t, p.Stop(ctx))
		for range states { // closed
		}
		must(t, p.Start(ctx)) // and again
		if there := <-p.Published(); !there {
			t.Error("it was not started again")
		}
		must(t, p.Stop(ctx))
	})
}

// Two presences that replace each other do not do so forever, and there is
// always one znode.
func TestPresenceReplace(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		a, b, watcher := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		first, second := recipes.NewPresence(a, "/p", []byte("first")), recipes.NewPresence(b, "/p", []byte("second"))
		first.Replace, second.Replace = true, true
		must(t, first.Start(ctx))
		holdClients(c)
		at := c.Member(0).Applied()
		w, err := watcher.Watch(ctx, "/p", zk.WatchNode)
		must(t, err)
		must(t, second.Start(ctx))
		time.Sleep(time.Minute)
		if n := c.Member(0).Applied() - at; n != 1 {
			t.Errorf("%d writes, want 1", n)
		}
		if gone, came := <-w.Events(), <-w.Events(); gone.Type != zk.EventDeleted || came.Type != zk.EventCreated || gone.Zxid != came.Zxid {
			t.Errorf("got %+v, %+v, want a deletion and a creation at one zxid", gone, came)
		}
		w.Close()
		if data, _, err := watcher.Get(ctx, "/p"); string(data) != "second" || err != nil {
			t.Errorf("got %q, %v, want second", data, err)
		}
		must(t, second.Stop(ctx))
		synctest.Wait()
		if data, _, err := watcher.Get(ctx, "/p"); string(data) != "first" || err != nil {
			t.Errorf("got %q, %v, want first", data, err)
		}
		must(t, first.Stop(ctx))
		residue(t, ctx, c, "/")
	})
}

// A rejected write changes nothing, and the znode stays published.
func TestPresenceRefused(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxValueSize: 1000}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		big := make([]byte, 2000)
		wants(t, recipes.NewPresence(s, "/p", big).Start(ctx), zk.ErrTooLarge)
		p := recipes.NewPresence(s, "/p", []byte("a"))
		must(t, p.Start(ctx))
		wants(t, p.Set(ctx, big), zk.ErrTooLarge)
		must(t, p.Err())
		must(t, s.Delete(ctx, "/p", zk.AnyVersion))
		synctest.Wait()
		if data, _, err := s.Get(ctx, "/p"); string(data) != "a" || err != nil {
			t.Errorf("got %q, %v, want a", data, err)
		}
		must(t, p.Stop(ctx))
		_, err := s.Create(ctx, "/e", nil, zk.Ephemeral)
		must(t, err)
		wants(t, recipes.NewPresence(s, "/e/p", nil).Start(ctx), zk.ErrNoChildrenForEphemerals)

		// A refusal after the first time is tried again.
		own, err := newSession(ctx, c.Member(0), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
		must(t, err)
		_, err = s.Create(ctx, "/dir", nil, zk.Persistent)
		must(t, err)
		p = recipes.NewPresence(s, "/dir/p", nil)
		must(t, p.Start(ctx))
		_, err = own.SetACL(ctx, "/dir", []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("a:b")}}, zk.AnyVersion)
		must(t, err)
		must(t, own.Delete(ctx, "/dir/p", zk.AnyVersion))
		writes := c.Member(0).Stats().Writes
		time.Sleep(10 * time.Minute)
		wants(t, p.Err(), zk.ErrNoAuth)
		if n := c.Member(0).Stats().Writes - writes; n > 500 && !movesClients(t) {
			t.Errorf("%d writes, want at most 500", n)
		}
		_, err = own.SetACL(ctx, "/dir", zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		eventually(t, "it does not come back", func() bool { return p.Err() == nil })
		must(t, p.Stop(ctx))
		must(t, s.Delete(ctx, "/dir", zk.AnyVersion))
		must(t, s.Close())
		residue(t, ctx, c, "/")
	})
}

// lifeAfterStop stops p, and returns how long its znode stays.
func lifeAfterStop(t *testing.T, ctx context.Context, s *zk.Session, p *recipes.TTLPresence) time.Duration {
	t.Helper()
	must(t, p.Stop(ctx))
	stopped := time.Now()
	for {
		_, there, changed, err := s.ExistsW(ctx, p.Path)
		must(t, err)
		if !there {
			return time.Since(stopped)
		}
		<-changed
	}
}

func TestTTLPresenceStaysForTwoThirdsOfItsTTL(t *testing.T) {
	const ttl = 30 * time.Second
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, kept := range []time.Duration{0, ttl/3 - time.Second, ttl/2 - time.Second, ttl - time.Second} {
			p := recipes.NewTTLPresence(s, "/p", ttl)
			must(t, p.Start(ctx))
			time.Sleep(kept)
			if got := lifeAfterStop(t, ctx, s, p); got < ttl*2/3 || got > ttl+2*time.Second {
				t.Errorf("kept for %v, it stays for %v, want %v to %v", kept, got, ttl*2/3, ttl)
			}
		}
	})
}

// The keeper that stops last has not written last, so it renews late.
func TestSharedTTLPresenceStaysForHalfOfItsTTL(t *testing.T) {
	const ttl = 30 * time.Second
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, alone := range []time.Duration{ttl/3 + time.Second, ttl/2 - time.Second, ttl/2 + time.Second} {
			last, writer := recipes.NewTTLPresence(s, "/p", ttl), recipes.NewTTLPresence(s, "/p", ttl)
			must(t, last.Start(ctx))
			must(t, writer.Start(ctx))
			must(t, writer.Stop(ctx))
			time.Sleep(alone)
			if got := lifeAfterStop(t, ctx, s, last); got < ttl/2 {
				t.Errorf("kept alone for %v, it stays for %v, want at least %v", alone, got, ttl/2)
			}
		}
	})
}

func TestStartChangesTheTTLOnAMember(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		acl := []zk.ACL{{Perm: zk.PermRead | zk.PermWrite, Scheme: "world", ID: "anyone"}}
		const old = time.Minute
		for _, ttl := range []time.Duration{10 * time.Second, old + time.Microsecond, 2 * time.Minute} {
			before, after := recipes.NewTTLPresence(s.WithACL(acl...), "/p", old), recipes.NewTTLPresence(s, "/p", ttl)
			must(t, before.Start(ctx))
			first, _, err := s.Exists(ctx, "/p")
			must(t, err)
			must(t, after.Start(ctx))
			must(t, before.Stop(ctx))
			got, st, err := s.GetACL(ctx, "/p")
			must(t, err)
			if recreated := st.Czxid != first.Czxid; recreated == (ttl.Round(time.Second) == old) || !slices.Equal(got, acl) {
				t.Errorf("TTL %v: recreated: %v, with the ACL %v, want it only for a new TTL, with %v", ttl, recreated, got, acl)
			}
			must(t, after.Set(ctx, []byte("new")))
			if got := lifeAfterStop(t, ctx, s, after); (got - ttl).Abs() > 2*time.Second {
				t.Errorf("it stays for %v, want %v", got, ttl)
			}
		}
	})
}

func TestZnodeThatCannotBeRecreatedKeepsItsTTL(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		client, err := c.Client(ctx, "client")
		must(t, err)
		defer client.Close()
		noDelete := zk.ACL{Perm: zk.PermRead | zk.PermCreate, Scheme: "world", ID: "anyone"}
		withTTL := func(path string) zk.Op { return zk.OpCreate(path, nil, zk.Persistent).WithTTL(time.Hour) }
		_, err = s.Txn(ctx, withTTL("/client"), withTTL("/parent"), withTTL("/parent/child"),
			zk.OpCreate("/closed", nil, zk.Persistent).WithACL(noDelete), withTTL("/closed/p"))
		must(t, err)
		created := s.LastZxid()
		for path, src := range map[string]zk.SessionSource{"/client": client, "/parent": s, "/closed/p": s} {
			p := recipes.NewTTLPresence(src, path, time.Minute)
			must(t, p.Start(ctx))
			must(t, p.Stop(ctx))
			if st, found, err := s.Exists(ctx, path); !found || st.Czxid > created {
				t.Errorf("%s: got %+v, %v, want the old znode", path, st, err)
			}
		}
	})
}

// A TTL znode stays while any process renews it, and expires when none does.
func TestTTLPresence(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{ReapInterval: time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		there := func() bool { _, ok, err := s.Exists(ctx, "/p"); must(t, err); return ok }
		a, b := recipes.NewTTLPresence(source(ctx, m), "/p", ttl), recipes.NewTTLPresence(s, "/p", ttl)
		a.Data, b.Data = []byte("a"), []byte("b")
		must(t, a.Start(ctx))
		st, _, err := s.Exists(ctx, "/p")
		must(t, err)
		holdClients(c)
		synctest.Wait()
		z := m.Applied()
		time.Sleep(20*ttl + time.Second)
		if n := m.Applied() - z; n != 60 { // one write each third of it
			t.Errorf("%d writes, want 60", n)
		}
		must(t, b.Start(ctx))
		z = m.Applied()
		time.Sleep(20*ttl - time.Second)
		if n := m.Applied() - z; n < 59 || n > 61 { // together
			t.Errorf("%d writes, want 59 to 61", n)
		}
		moveClients(c)
		must(t, a.Stop(ctx))
		wants(t, a.Err(), zk.ErrClosed)
		time.Sleep(10 * ttl)
		if now, _, err := s.Exists(ctx, "/p"); err != nil || now.Czxid != st.Czxid {
			t.Errorf("it has gone, and come back: %+v, %v", now, err)
		}
		began := time.Now()
		must(t, b.Stop(ctx))
		if !there() {
			t.Error("it does not outlive who kept it")
		}
		eventually(t, "it stays forever", func() bool { return !there() }) // though there never was a child
		if took := time.Since(began); took < ttl-ttl/3 || took > ttl+5*time.Second {
			t.Errorf("it went after %v, want %v to %v", took, ttl-ttl/3, ttl+5*time.Second)
		}

		// Curator keeps it by a child: with that it stays, and goes after it.
		must(t, a.Start(ctx))
		_, err = s.Do(ctx, zk.OpCreate("/p/touch", nil, zk.Persistent).WithTTL(2*ttl))
		must(t, err)
		must(t, a.Stop(ctx))
		time.Sleep(ttl + ttl/2)
		if !there() {
			t.Error("the child does not count")
		}
		eventually(t, "it stays forever", func() bool { return !there() })

		// An existing znode is renewed, and is not deleted.
		_, err = s.Do(ctx, zk.OpCreate("/p", []byte("old"), zk.Persistent).WithTTL(ttl))
		must(t, err)
		must(t, a.Start(ctx))
		if data, _, err := s.Get(ctx, "/p"); string(data) != "a" || err != nil {
			t.Errorf("got %q, %v, want a", data, err)
		}
		must(t, a.Set(ctx, []byte("new")))
		time.Sleep(5 * ttl)
		if data, _, err := s.Get(ctx, "/p"); string(data) != "new" || err != nil {
			t.Errorf("got %q, %v, want new", data, err)
		}
		must(t, a.Stop(ctx))
		eventually(t, "it stays forever", func() bool { return !there() })
		residue(t, ctx, c, "/")
	})
}

// A new leader's time may be behind the members' estimate, because the time
// without a leader is not counted. A TTLPresence must not take its own write
// for old and repeat it.
func TestTTLPresenceOfALeaderThatIsBehind(t *testing.T) {
	const ttl = 3 * time.Second
	behind := func(i int, cfg *zk.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(-time.Duration(i) * time.Hour) }
	}
	bubble(t, 3, zktest.Config{Configure: behind}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(10*time.Millisecond, 10*time.Millisecond) // so that a write takes some time
		if l := leader(t, ctx, c); l != 0 {
			must(t, c.Member(l).TransferLeadership(ctx, zktest.Name(0)))
		}
		var keepers []*recipes.TTLPresence
		var sessions []*zk.Session
		for i := 1; i < 3; i++ {
			sessions = append(sessions, session(t, ctx, c.Member(i)))
			p := recipes.NewTTLPresence(source(ctx, c.Member(i)), "/p", ttl)
			must(t, p.Start(ctx))
			keepers = append(keepers, p)
		}
		partitionMembers(c, []int{0}, []int{1}, []int{2})
		time.Sleep(5 * ttl)
		for _, s := range sessions {
			s.Now() // it never goes back
		}
		must(t, crashMember(c, 0))
		healCluster(c)
		l := c.Member(leader(t, ctx, c))
		must(t, l.Ready(ctx))
		s := session(t, ctx, l)
		_, before, err := s.Get(ctx, "/p")
		must(t, err)
		time.Sleep(2 * ttl)
		_, after, err := s.Get(ctx, "/p")
		must(t, err)
		// Zxids would not do: a leadership's first request skips some.
		if n := after.Version - before.Version; n > 2*6+2 { // each for itself, at worst
			t.Errorf("%d writes, want at most 14", n)
		}
		if after.Czxid != before.Czxid {
			t.Error("it has expired meanwhile")
		}
		for _, p := range keepers {
			must(t, p.Stop(ctx))
		}
	})
}

func TestPresenceArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		p, q := recipes.NewPresence(s, "/p", nil), recipes.NewTTLPresence(s, "/p", time.Minute)
		g := recipes.NewGroup(s, "/g")
		join := func(layout recipes.Layout, id, data string) error {
			g := &recipes.Group{Session: s, Path: "/g", Layout: layout}
			_, err := g.Join(ctx, id, []byte(data))
			return err
		}
		r := recipes.NewRegistry[int](s, "/r")
		register := func(ctx context.Context, in recipes.Instance[int]) error { _, err := r.Register(ctx, in); return err }
		reg, err := r.Register(ctx, recipes.Instance[int]{Name: "s", ID: "i"})
		must(t, err)
		part := func(p *recipes.Partitioner) error {
			return p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
		}
		list := func(_ any, err error) error { return err }
		holdClients(c)
		before := c.Member(0).Stats().Writes
		for what, err := range map[string]error{
			"start without ctx":         p.Start(nil),
			"stop without ctx":          p.Stop(nil),
			"set without ctx":           p.Set(nil, nil),
			"set before start":          p.Set(ctx, nil),
			"no source":                 recipes.NewPresence(nil, "/p", nil).Start(ctx),
			"relative path":             recipes.NewPresence(s, "p", nil).Start(ctx),
			"container and ephemeral":   (&recipes.Presence{Session: s, Path: "/p", Mode: zk.Ephemeral | zk.Container}).Start(ctx),
			"ttl: start without ctx":    q.Start(nil),
			"ttl: stop without ctx":     q.Stop(nil),
			"ttl: set before start":     q.Set(ctx, nil),
			"ttl: none":                 recipes.NewTTLPresence(s, "/p", 0).Start(ctx),
			"ttl: longer than there is": recipes.NewTTLPresence(s, "/p", 1<<62).Start(ctx),
			"no id":                     join(recipes.Curator, "", ""),
			"no id, kazoo":              join(recipes.Kazoo, "", ""),
			"no id, shallow":            join(recipes.Shallow, "", ""),
			"a slash":                   join(recipes.Curator, "a/b", ""),
			"a slash, shallow":          join(recipes.Shallow, "a/b", ""),
			"dots":                      join(recipes.Curator, "..", ""),
			"looks like kazoo's":        join(recipes.Curator, strings.Repeat("a", 32)+"-x", ""),
			"data in kazoo's layout":    join(recipes.Kazoo, "a", "data"),
			"no such layout":            join(recipes.Selector, "a", ""),
			"join without ctx":          list(g.Join(nil, "a", nil)),
			"members without ctx":       list(g.Members(nil)),
			"settled without ctx":       list(g.Settled(nil, time.Second)),
			"no name":                   register(ctx, recipes.Instance[int]{ID: "i"}),
			"a name with a slash":       register(ctx, recipes.Instance[int]{Name: "a/b", ID: "i"}),
			"an id with a slash":        register(ctx, recipes.Instance[int]{Name: "a", ID: "i/j"}),
			"no such type":              register(ctx, recipes.Instance[int]{Name: "a", Type: 9}),
			"register without ctx":      register(nil, recipes.Instance[int]{Name: "a"}),
			"update of another":         reg.Update(ctx, recipes.Instance[int]{Name: "t"}),
			"update of another id":      reg.Update(ctx, recipes.Instance[int]{ID: "j"}),
			"update of another type":    reg.Update(ctx, recipes.Instance[int]{Type: recipes.Static}),
			"update without ctx":        reg.Update(nil, recipes.Instance[int]{}),
			"deregister without ctx":    reg.Deregister(nil),
			"services without ctx":      list(r.Services(nil)),
			"instances of nothing":      list(r.Instances(ctx, "")),
			"instances of a path":       list(r.Instances(ctx, "a/b")),
			"pick without ctx":          list(r.Provider("s", nil).Pick(nil)),
			"pick of a path":            list(r.Provider("a/b", nil).Pick(ctx)),
			"items with a slash":        part(recipes.NewPartitioner(s, "/w", "a", []string{"a/b"})),
			"items without a name":      part(recipes.NewPartitioner(s, "/w", "a", []string{""})),
			"partition without an id":   part(recipes.NewPartitioner(s, "/w", "", []string{"a"})),
			"partition by nothing":      recipes.NewPartitioner(s, "/w", "a", nil).Run(ctx, nil),
			"partition without ctx":     recipes.NewPartitioner(s, "/w", "a", nil).Run(nil, nil),
		} {
			if !errors.Is(err, zk.ErrBadArguments) {
				t.Errorf("%s: got %v, want ErrBadArguments", what, err)
			}
		}
		for _, err := range g.Watch(nil) {
			wants(t, err, zk.ErrBadArguments)
		}
		for _, err := range r.Watch(nil, "s") {
			wants(t, err, zk.ErrBadArguments)
		}
		for _, err := range r.Watch(ctx, "") {
			wants(t, err, zk.ErrBadArguments)
		}
		if n := c.Member(0).Stats().Writes - before; n > 2 { // the engine has refused two
			t.Errorf("%d writes, want at most 2", n)
		}
		must(t, reg.Deregister(ctx))
		residue(t, ctx, c, "/")
	})
}

// The costs match the comments.
func TestPresenceCosts(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		m := sc.c.Member(sc.at[0])
		costs := func(what string, entries, mostReads int64, fn func()) {
			t.Helper()
			must(t, sc.c.Quiesce(ctx))
			p := spendOn(m, func() { fn(); must(t, sc.c.Quiesce(ctx)) })
			if p.Entries != entries || p.Rounds != 0 || p.Reads > mostReads {
				t.Errorf("%s: %+v, want %d entries, no round, at most %d reads", what, p, entries, mostReads)
			}
		}
		watches := func(what string, want int64) {
			t.Helper()
			if n := m.Stats().Watches; n != want {
				t.Errorf("%s: %d watches, want %d", what, n, want)
			}
		}
		for _, k := range keepers {
			p := k.make(sc.s[0], "a")
			costs(k.name+": start", 1, 2, func() { must(t, p.start(ctx)) })
			watches(k.name, 1)
			costs(k.name+": set", 1, 2, func() { must(t, p.set(ctx, "b")) })
			if !k.ttl {
				costs(k.name+": nothing", 0, 0, func() { time.Sleep(time.Minute) })
			}
			list := sc.here(t, ctx)
			if !k.ttl {
				costs(k.name+": stop", 1, 0, func() { must(t, p.stop(ctx)) })
			} else {
				costs(k.name+": stop", 0, 0, func() { must(t, p.stop(ctx)) })
				must(t, sc.s[1].Delete(ctx, list[0].Path, zk.AnyVersion))
			}
			watches(k.name+" is gone", 0)
		}
		g, r := recipes.NewGroup(sc.s[0], "/app/here"), recipes.NewRegistry[string](sc.s[0], "/app")
		var seats []*recipes.Presence
		for i := range 10 {
			p, err := g.Join(ctx, fmt.Sprint("p", i), nil)
			must(t, err)
			seats = append(seats, p)
		}
		costs("members", 0, 1, func() { _, err := g.Members(ctx); must(t, err) })
		costs("services", 0, 1, func() { _, err := r.Services(ctx); must(t, err) })
		costs("instances", 0, 1, func() { _, err := r.Instances(ctx, "here"); must(t, err) })
		provider := r.Provider("here", nil)
		costs("the first pick", 0, 2, func() { _, err := provider.Pick(ctx); wants(t, err, recipes.ErrNoInstance) })
		costs("another pick", 0, 0, func() { _, err := provider.Pick(ctx); wants(t, err, recipes.ErrNoInstance) })
		provider.Close()
		synctest.Wait()
		some, cancel := context.WithCancel(ctx)
		yields, done := make(chan int, 100), make(chan struct{})
		go func() {
			defer close(done)
			for list := range g.Watch(some) {
				yields <- len(list)
			}
		}()
		if n := <-yields; n != 10 {
			t.Errorf("%d members, want 10", n)
		}
		watches("ten members and a watch", 11)
		costs("a member leaves", 1, 1, func() { must(t, seats[0].Stop(ctx)); <-yields })
		cancel()
		<-done
		for _, p := range seats {
			must(t, p.Stop(ctx))
		}
		residue(t, ctx, sc.c, "/app")
	})
}

// NewPresence uses Mode as it is, and the next process takes over a persistent
// znode.
func TestPresenceHonorsMode(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, data := range []string{"version 1", "version 2"} {
			p := recipes.NewPresence(s, "/installed/here", []byte(data))
			p.Mode = zk.Persistent
			must(t, p.Start(ctx))
			z, st, err := s.GetString(ctx, "/installed/here")
			if z != data || st.EphemeralOwner != 0 || err != nil {
				t.Errorf("got %q, %+v, %v, want %q, and no owner", z, st, err, data)
			}
			if data == "version 2" {
				must(t, p.Stop(ctx))
			} else {
				defer p.Stop(ctx)
			}
		}
		if _, ok, _ := s.Exists(ctx, "/installed/here"); ok {
			t.Log("the first one keeps it")
		}
		p := &recipes.Presence{Session: s, Path: "/here"}
		must(t, p.Start(ctx))
		defer p.Stop(ctx)
		if st, _, _ := s.Exists(ctx, "/here"); st.EphemeralOwner != s.ID() {
			t.Errorf("got %+v, want the owner %v", st, s.ID())
		}
	})
}

// Waiting for another's znode for longer than a session timeout is logged. So
// is registering an instance that nobody would pick.
func TestLongWaitsAreLogged(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first := recipes.NewPresence(session(t, ctx, c.Member(0)), "/here/me", nil)
		must(t, first.Start(ctx))
		second := recipes.NewPresence(session(t, ctx, c.Member(0)), "/here/me", nil)
		done := started(1, func(int) error { return second.Start(ctx) })
		time.Sleep(15 * time.Second)
		if log.Has("/here/me") {
			t.Error("it was told too early")
		}
		eventually(t, "nobody is told", func() bool { return log.Has("path=/here/me") })
		must(t, first.Stop(ctx))
		must(t, soon(t, "it waits forever", done))
		must(t, second.Stop(ctx))
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		must(t, recipes.NewBarrier(source(ctx, c.Member(0)), "/services").Wait(some))
		_, err := session(t, ctx, c.Member(0)).Create(ctx, "/services/web", nil, zk.Persistent|zk.Parents)
		must(t, err)
		wants(t, recipes.NewBarrier(source(ctx, c.Member(0)), "/services").Wait(some), context.DeadlineExceeded)
		if !log.Has("path=/services") {
			t.Error("it waits at the parent of others without a word")
		}
		in, err := recipes.NewRegistry[int](source(ctx, c.Member(0)), "/services").Register(ctx, recipes.Instance[int]{Name: "web", ID: "1"})
		must(t, err)
		if !log.Has("/services/web/1") {
			t.Error("an instance that nobody picks is registered without a word")
		}
		must(t, in.Deregister(ctx))
	})
}
