// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// localClient is a client of a stand-in listener with a local session.
func localClient(t *testing.T, m *zk.Member, cfg zk.SessionConfig) *rig.Conn {
	t.Helper()
	c := &rig.Conn{Done: make(chan *zk.Call, 1024)}
	cfg.Events = c.Hear
	s, err := m.LocalSession(cfg)
	must(t, err)
	c.Session, c.Listener = s, s.Listener()
	return c
}

func ephemeral(path string) zk.Op { return zk.OpCreate(path, nil, zk.Ephemeral) }

// Nothing in the log opens, renews or closes a local session; it reads, watches
// and writes as others do, under its own identities, and no other member knows
// it (SS-22, SS-25, DM-67).
func TestLocalSessionStaysOutOfTheLog(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m := c.Member((l + 1) % 3)
		must(t, m.Ready(ctx))
		before := m.Stats()
		w := localClient(t, m, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "ip", Cred: []byte("10.0.0.1")}}})
		if w.Session.ID()>>56 != 2 || len(w.Listener.Password()) != 16 || w.Session.Timeout() == 0 {
			t.Errorf("session %v; want an id that begins with 2, a password of 16 bytes, and a timeout", w.Session.ID())
		}
		w.KeepAlive(5 * w.Session.Timeout())
		if st := w.Session.State(); st != zk.StateActive {
			t.Errorf("the session is %v, want active", st)
		}
		must(t, w.Listener.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("u:p")}, zk.Auth{Scheme: "digest", Cred: []byte("u:p")}))
		if ids := w.Listener.Identities(); len(ids) != 2 {
			t.Errorf("identities %v, want 2", ids)
		}
		if st := m.Stats(); st.Applied != before.Applied || st.Frames != before.Frames || st.Sessions != before.Sessions || st.LocalSessions != 1 {
			t.Errorf("%+v, and before %+v; want one local session and no other change", st, before)
		}

		w.Exists(t, ctx, "/p", false)
		for _, o := range []zk.Op{
			rig.OpCreate("/p"), zk.OpCreate("/p/mine", nil, zk.Persistent).WithACL(zk.CreatorACL()...), zk.OpCreate("/p/s-", nil, zk.Sequential),
			zk.OpCreate("/p/c", nil, zk.Container), zk.OpCreate("/p/t", nil, zk.Persistent).WithTTL(time.Minute),
		} {
			w.Listener.Go(ctx, w.Done, o)
		}
		rig.DoAll(t, ctx, w.Session, zk.OpCheck("/p/t", 0))
		w.Expect(t, "writes", "1:/p ok ok ok ok ok")
		if _, _, err := rig.Session(t, ctx, m).Get(ctx, "/p/mine"); !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("another session reads it: %v, want ErrNoAuth", err)
		}
		w.Read(t, ctx, "/p/mine", 0)
		_, err := w.Session.Create(ctx, "/e", nil, zk.Ephemeral)
		rig.Wants(t, err, zk.ErrEphemeralOnLocalSession)
		call := <-w.Listener.Go(ctx, nil, rig.OpCreate("/p/x"), ephemeral("/e"), rig.OpDelete("/p")).Done
		if !errors.Is(call.Error, zk.ErrEphemeralOnLocalSession) || !slices.Equal(call.Codes, []zk.Code{0, zk.ErrEphemeralOnLocalSession, zk.ErrInconsistent}) {
			t.Errorf("%v, codes %v; want ErrEphemeralOnLocalSession at the second of three steps", call.Error, call.Codes)
		}
		w.Exists(t, ctx, "/p/x", false)
		if paths, _, err := w.Listener.Ephemerals(ctx, ""); len(paths) != 0 || err != nil {
			t.Errorf("ephemerals %q, %v; want none", paths, err)
		}

		_, err = c.Member(l).Attach(ctx, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrSessionExpired)
		must(t, w.Session.Sync(ctx))
		applied := m.Applied()
		must(t, w.Session.Close())
		must(t, w.Session.Close())
		w.Expect(t, "the end", "session:closed")
		rig.Wants(t, w.Session.Err(), zk.ErrClosed)
		if st := m.Stats(); st.Applied != applied || st.LocalSessions != 0 || st.Watches != 0 {
			t.Errorf("closed: %+v; want %v applied, and no local session or watch", st, applied)
		}
	})
}

// A member expires a local session whose client is silent, with or without a
// leader. An attach in time resumes it (SS-22, SS-14, SS-16).
func TestLocalSessionExpires(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := (rig.Leader(t, ctx, c) + 1) % 3
		m := c.Member(i)
		must(t, m.Ready(ctx))
		applied := m.Applied()
		for _, cut := range []bool{false, true} {
			if cut {
				c.Isolate(i)
			}
			silent, gone, lively := localClient(t, m, zk.SessionConfig{}), localClient(t, m, zk.SessionConfig{}), localClient(t, m, zk.SessionConfig{})
			gone.Listener.Detach()
			timeout, began := silent.Session.Timeout(), time.Now()
			lively.KeepAlive(timeout * 3 / 4)
			if silent.Session.Err() != nil || m.Stats().LocalSessions != 3 {
				t.Errorf("%v before its time, %d are left; want no error and 3", silent.Session.Err(), m.Stats().LocalSessions)
			}
			lively.Listener.Touch()
			<-silent.Session.Done()
			late := 10 * time.Millisecond
			if cut { // the heartbeater waits for a reply
				late = timeout / 3
			}
			if took := time.Since(began); took < timeout || took > timeout+late {
				t.Errorf("expired after %v, its timeout is %v; want at most %v later", took, timeout, late)
			}
			silent.Expect(t, "the end", "session:expired")
			rig.Wants(t, silent.Session.Err(), zk.ErrSessionExpired)
			rig.Eventually(t, "one session is left", func() bool { return m.Stats().LocalSessions == 1 })
			if !cut {
				_, err := m.Attach(ctx, gone.Session.ID(), gone.Listener.Password(), zk.SessionConfig{}) // of no use, but asks the ensemble
				rig.Wants(t, err, zk.ErrSessionExpired)
				applied++
			}
			must(t, lively.Session.Close())
		}
		c.Heal()
		must(t, m.Ready(ctx))
		if z := m.Applied(); z != applied {
			t.Errorf("%v applied, and before %v; want no change", z, applied)
		}

		w := localClient(t, m, zk.SessionConfig{})
		w.Exists(t, ctx, "/n", false)
		_, err := m.Attach(ctx, w.Session.ID(), []byte("0123456789abcdef"), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrAuthFailed)
		must(t, w.Session.Err())
		again, err := rig.Attach(ctx, m, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("u:p")}}})
		must(t, err)
		w.Expect(t, "attached anew", "session:closed")
		rig.Wants(t, w.Session.Err(), zk.ErrSessionMoved)
		call := w.Listener.Go(ctx, nil, rig.OpCreate("/n"))
		rig.Wants(t, call.Error, zk.ErrSessionMoved)
		w.Listener.Detach() // of a connection that learns of it late
		if again.Session.ID() != w.Session.ID() || string(again.Listener.Password()) != string(w.Listener.Password()) || m.Stats().LocalSessions != 1 || m.Stats().Watches != 0 {
			t.Errorf("%v after %v, %+v; want the same id and password, one local session and no watch", again.Session.ID(), w.Session.ID(), m.Stats())
		}
		again.Listener.Detach()
		time.Sleep(again.Session.Timeout() * 3 / 4)
		last, err := rig.Attach(ctx, m, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
		must(t, err)
		last.KeepAlive(2 * last.Session.Timeout())
		if _, err := last.Session.Create(ctx, "/n", nil, zk.Persistent); err != nil || m.Applied() != applied+1 {
			t.Errorf("%v, %v applied, and before %v; want %v", err, m.Applied(), applied, applied+1)
		}
	})
}

// A local session lives through a change of leader, and is suspended while no
// leader confirms its member (SS-22, D15).
func TestLocalSessionSuspends(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		i := (l + 1) % 3
		w := localClient(t, c.Member(i), zk.SessionConfig{})
		w.KeepAlive(w.Session.Timeout())
		must(t, c.Crash(l))
		var calls sync.WaitGroup
		calls.Go(func() { rig.Create(t, ctx, w.Session, "/a", zk.Persistent) })
		w.KeepAlive(2 * w.Session.Timeout())
		calls.Wait()
		if st := w.Session.State(); st != zk.StateActive {
			t.Errorf("with another leader it is %v, want active", st)
		}
		lease := w.Session.Context()
		c.Isolate(i)
		w.KeepAlive(w.Session.Timeout())
		if st := w.Session.State(); st != zk.StateSuspended || !errors.Is(context.Cause(lease), zk.ErrSuspended) {
			t.Errorf("without a leader it is %v, the lease's end %v; want suspended and ErrSuspended", st, context.Cause(lease))
		}
		c.Heal()
		w.KeepAlive(w.Session.Timeout())
		if st := w.Session.State(); st != zk.StateActive {
			t.Errorf("healed, it is %v; want active", st)
		}
	})
}

// An upgrade precedes all later requests. The id, password, identities and
// watches stay, and the session is then like any other (SS-23, SS-24, DM-67,
// SS-18).
func TestUpgradeKeepsTheSessionAndItsOrder(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := (rig.Leader(t, ctx, c) + 1) % 3
		m, other := c.Member(i), c.Member((i+1)%3)
		must(t, m.Ready(ctx))
		before := m.Applied()
		w := localClient(t, m, zk.SessionConfig{Name: "w", MaxEphemerals: 3, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("u:p")}}})
		w.Exists(t, ctx, "/m/e", false)
		must(t, w.Listener.AddWatch("/", false))
		w.Listener.Go(ctx, w.Done, rig.OpCreate("/m"))
		must(t, w.Listener.Upgrade(ctx))
		must(t, w.Listener.Upgrade(ctx))
		w.Listener.Go(ctx, w.Done, ephemeral("/e").WithACL(zk.CreatorACL()...))
		w.Listener.Go(ctx, w.Done, rig.OpCreate("/x"), ephemeral("/m/e"), rig.OpSet("/m"))
		w.Listener.Go(ctx, w.Done, ephemeral("/m/none/e"))
		must(t, w.Listener.AddAuth(ctx, zk.Auth{Scheme: "ip", Cred: []byte("10.0.0.1")}))
		must(t, w.Listener.Upgrade(ctx))
		w.Expect(t, "writes", "4:/ ok 4:/ ok 4:/ 1:/m/e ok create /m/none/e: no node")
		now := m.Applied()
		if now != before+6 { // four writes, the upgrade, the identity
			t.Errorf("%v applied, and before %v; want %v", now, before, before+6)
		}
		if st := m.Stats(); st.Sessions != 1 || st.LocalSessions != 0 {
			t.Errorf("%d sessions, %d local ones; want 1 and 0", st.Sessions, st.LocalSessions)
		}
		if _, st, err := w.Session.Get(ctx, "/e"); err != nil || st.EphemeralOwner != w.Session.ID() {
			t.Errorf("owner %v, %v; want %v", st.EphemeralOwner, err, w.Session.ID())
		}
		if _, err := w.Session.Create(ctx, "/e3", nil, zk.Ephemeral); err != nil {
			t.Error(err)
		}
		_, err := w.Session.Create(ctx, "/e4", nil, zk.Ephemeral) // MaxEphemerals
		rig.Wants(t, err, zk.ErrThrottled)
		w.KeepAlive(3 * w.Session.Timeout())
		if st := w.Session.State(); st != zk.StateActive {
			t.Errorf("the session is %v, want active", st)
		}
		rig.Quiesce(t, ctx, c)
		list, err := other.Sessions(ctx)
		if err != nil || len(list) != 1 || list[0].ID != w.Session.ID() || list[0].Name != "w" || list[0].Member != m.ID() || list[0].Ephemerals != 3 {
			t.Errorf("sessions %+v, %v; want only %v, named w, on %s, with 3 ephemerals", list, err, w.Session.ID(), m.ID())
		}

		// It moves to another member, with its ephemerals; requests through the
		// former one are refused.
		w.Received()
		moved, err := rig.Attach(ctx, other, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
		must(t, err)
		rig.Quiesce(t, ctx, c)
		w.Expect(t, "moved", "session:closed")
		rig.Wants(t, w.Session.Err(), zk.ErrSessionMoved)
		if paths, _, err := moved.Listener.Ephemerals(ctx, ""); strings.Join(paths, " ") != "/e /e3 /m/e" || err != nil {
			t.Errorf("ephemerals %q, %v; want /e, /e3 and /m/e", paths, err)
		}
		back, err := rig.Attach(ctx, m, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{External: true, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("u:p")}}})
		must(t, err)
		back.Exists(t, ctx, "/e", true)
		rig.Eventually(t, "the session expires", func() bool { return m.Stats().Sessions == 0 })
		back.Expect(t, "the end", "2:/e session:expired")
		if st := m.Stats(); st.Ephemerals != 0 {
			t.Errorf("%d ephemerals are left, want 0", st.Ephemerals)
		}
	})
}

// No request is lost while an upgrade is in flight. Other members do not know
// the session yet, and on its own member an attach waits for the upgrade
// (SS-24).
func TestUpgradeInFlightLosesNoRequest(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		i := (l + 1) % 3
		m := c.Member(i)
		w := localClient(t, m, zk.SessionConfig{})
		c.Isolate(i)
		must(t, w.Listener.Upgrade(ctx))
		w.Listener.Go(ctx, w.Done, ephemeral("/e"))
		if n := m.Stats().LocalSessions; n != 1 {
			t.Errorf("%d local sessions, want 1", n)
		}
		_, err := c.Member(l).Attach(ctx, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrSessionExpired)
		w.Listener.Detach()
		w.Expect(t, "let go of", "session:closed")
		var again *rig.Conn
		var work sync.WaitGroup
		work.Go(func() { again, err = rig.Attach(ctx, m, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{}) })
		synctest.Wait()
		if again != nil || err == nil && c.Member(l).Stats().Sessions != 0 {
			t.Error("attached before the upgrade is applied")
		}
		c.Heal()
		work.Wait()
		must(t, err)
		w.Expect(t, "the write", "ok")
		if paths, _, err := again.Listener.Ephemerals(ctx, ""); len(paths) != 1 || err != nil {
			t.Errorf("ephemerals %q, %v; want one", paths, err)
		}
		again.KeepAlive(2 * again.Session.Timeout())
		again.Exists(t, ctx, "/e", true)
	})
}

// Each caller of Upgrade may create ephemerals after its own call, whatever
// other callers do (SS-24).
func TestConcurrentUpgradesAllAllowEphemerals(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/d", zk.Persistent)
	for round := range 20 {
		w, err := m.LocalSession(zk.SessionConfig{})
		must(t, err)
		l := w.Listener()
		var work sync.WaitGroup
		for i := range 8 {
			work.Go(func() {
				if _, err := w.Set(ctx, "/d", nil, zk.AnyVersion); err != nil {
					t.Error(err)
				}
				if err := l.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: fmt.Append(nil, "u:", i)}); err != nil {
					t.Error(err)
				}
				if err := l.Upgrade(ctx); err != nil {
					t.Error(err)
				}
				if _, err := w.Create(ctx, fmt.Sprintf("/d/%d-%d", round, i), nil, zk.Ephemeral); err != nil {
					t.Error(err)
				}
			})
		}
		work.Wait()
		// What the session is does not depend on when it was upgraded.
		probe := zk.OpCreate(fmt.Sprint("/d/acl-", round), nil, zk.Persistent).WithACL(zk.CreatorACL()...)
		_, err = w.Do(ctx, probe)
		must(t, err)
		acl, _, err := w.GetACL(ctx, probe.Path())
		if err != nil || len(acl) != 8 {
			t.Fatalf("%d identities, %v; want 8", len(acl), err)
		}
		must(t, w.Close())
	}
	if st := m.Stats(); st.Ephemerals != 0 || st.Sessions != 1 || st.LocalSessions != 0 {
		t.Errorf("got %+v, want one session, which is not local, and no ephemeral", st)
	}
}

// A member that shuts down ends its local sessions and opens no more. One that
// is too large is refused (SS-22).
func TestLocalSessionEndsWithItsMember(t *testing.T) {
	ctx, m, _ := rig.Single(t, zk.Config{})
	many := slices.Repeat([]zk.Auth{{Scheme: "digest", Cred: []byte("u:p")}}, 300)
	_, err := m.LocalSession(zk.SessionConfig{Auth: many})
	rig.Wants(t, err, zk.ErrTooLarge)
	_, err = m.LocalSession(zk.SessionConfig{Auth: []zk.Auth{{Scheme: "none"}}})
	rig.Wants(t, err, zk.ErrAuthFailed)
	w := localClient(t, m, zk.SessionConfig{})
	rig.Wants(t, w.Listener.AddAuth(ctx, zk.Auth{Scheme: "x509", Cred: make([]byte, 1<<17)}), zk.ErrTooLarge)
	if ids := w.Listener.Identities(); len(ids) != 0 {
		t.Errorf("identities %v, want none", ids)
	}
	must(t, m.Shutdown(ctx))
	w.Expect(t, "the end", "session:closed")
	rig.Wants(t, w.Listener.Upgrade(ctx), zk.ErrClosed)
	_, err = m.LocalSession(zk.SessionConfig{})
	rig.Wants(t, err, zk.ErrClosed)
	_, err = m.Attach(ctx, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
	rig.Wants(t, err, zk.ErrClosed)
}

// A snapshot that skips an upgrade leaves the session as the ensemble knows it,
// and does not affect local sessions (SS-24, D11).
func TestUpgradeSurvivesAnInstalledSnapshot(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		i := (l + 1) % 3
		m := c.Member(i)
		o := rig.Session(t, ctx, c.Member(l))
		w, local := localClient(t, m, zk.SessionConfig{}), localClient(t, m, zk.SessionConfig{})
		rig.Create(t, ctx, w.Session, "/n", zk.Persistent) // now there is a connection to the leader
		rig.Quiesce(t, ctx, c)
		local.Read(t, ctx, "/n", 0)
		// What the leader sends does not arrive; what this member sends does.
		synctest.Wait() // until every call has its reply: its connection is free
		c.Network().Cut(zktest.Name(l), zktest.Name(i))
		rig.Create(t, ctx, o, "/other", zk.Persistent) // the leader sends this once it can
		synctest.Wait()
		must(t, w.Listener.Upgrade(ctx))
		rig.Eventually(t, "the upgrade was not committed", func() bool {
			w.Listener.Touch()
			local.Listener.Touch()
			return c.Member(l).Stats().Sessions == 2
		})
		w.Listener.Go(ctx, w.Done, ephemeral("/e"))
		for range 200 {
			rig.DoAll(t, ctx, o, rig.OpSet("/n"))
		}
		must(t, c.Member(l).Compact(ctx))
		must(t, c.Member((l+2)%3).Compact(ctx))
		c.Network().Reset(zktest.Name(l), zktest.Name(i)) // entries are in flight
		c.Heal()
		rig.Eventually(t, "it was not upgraded", func() bool {
			w.Listener.Touch()
			local.Listener.Touch()
			return m.Stats().LocalSessions == 1
		})
		rig.Quiesce(t, ctx, c)
		w.Expect(t, "the write", "ok")
		rig.Eventually(t, "no snapshot was sent", func() bool { return c.Member(l).Stats().SnapshotsSent > 0 })
		local.Expect(t, "the difference", "3:/n")
		w.KeepAlive(2 * w.Session.Timeout())
		w.Exists(t, ctx, "/e", true)
		if st := w.Session.State(); st != zk.StateActive {
			t.Errorf("the session is %v, want active", st)
		}
	})
}
