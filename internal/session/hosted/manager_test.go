// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// A former owner that is partitioned relies on its lease, so no leader may
// expire the session early after an Attach with a shorter timeout (P11, SS-4).
func TestAttachKeepsLease(t *testing.T) {
	const long, short = 30 * time.Second, 4 * time.Second
	for _, situation := range []string{"same leader", "new leader", "lagging member", "concurrent attach"} {
		t.Run(situation, func(t *testing.T) {
			testsize.LongUnless(t, situation == "new leader")
			rig.Bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				host, other := (l+1)%5, (l+2)%5
				first := long
				switch situation {
				case "concurrent attach":
					first = short
				case "lagging member":
					c.Network().Slow(zktest.Name(l), zktest.Name(other), 200*time.Millisecond)
				}
				s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true, Timeout: first})
				must(t, err)
				attach := func(i int, timeout time.Duration) (*zk.Session, error) {
					cfg := zk.SessionConfig{External: true, Timeout: timeout}
					return c.Member(i).Attach(ctx, s.ID(), s.Listener().Password(), cfg)
				}
				former := s
				if situation == "concurrent attach" {
					must(t, c.Quiesce(ctx))
					c.Network().Slow(zktest.Name(l), zktest.Name(other), 200*time.Millisecond)
					former, err = attach(host, long)
					must(t, err)
				}
				c.Isolate(host)
				moved, err := attach(other, short)
				must(t, err)
				if moved.Timeout() != long {
					t.Errorf("the timeout is %v, want %v", moved.Timeout(), long)
				}
				if situation == "new leader" {
					must(t, c.Crash(l))
				}
				<-moved.Done()
				if former.State() == zk.StateActive {
					t.Errorf("the session expired %v before its lease ended", time.Until(former.Deadline()))
				}
			})
		})
	}
}

// Renew succeeds only if the leader has granted a full timeout (SS-37).
func TestRenewNeedsAFullTimeoutFromTheLeader(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		host := (l + 1) % 3
		open := func() *zk.Session {
			s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true})
			must(t, err)
			return s
		}
		killed := open()
		must(t, c.Member(l).KillSession(ctx, killed.ID()))
		rig.Wants(t, killed.Listener().Renew(ctx), zk.ErrSessionExpired)

		local, err := c.Member(host).LocalSession(zk.SessionConfig{})
		must(t, err)
		s := open()
		time.Sleep(s.Timeout() * 3 / 4)
		must(t, s.Listener().Renew(ctx))
		must(t, local.Listener().Renew(ctx))
		c.Isolate(host)
		time.Sleep(s.Timeout() * 3 / 4)
		synctest.Wait()
		_, err = c.Member(l).Ephemerals(ctx, s.ID())
		must(t, err)
		must(t, local.Err())
		if s.State() != zk.StateActive {
			t.Errorf("the renewed session is %v, want active", s.State())
		}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		rig.Wants(t, s.Listener().Renew(brief), zk.ErrUnavailable)
	})
}

// Of attaches that race, the loser learns that the session has moved, and never
// that it has expired.
func TestLoserOfRacingAttachesSeesSessionMoved(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s, err := c.Member(l).NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		must(t, c.Quiesce(ctx))
		c.Network().Latency(10*time.Millisecond, 10*time.Millisecond)
		var all sync.WaitGroup
		for range 8 { // all but the first share a log entry
			all.Go(func() {
				_, err := c.Member((l+1)%3).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{External: true})
				if err != nil && zk.CodeOf(err) != zk.ErrSessionMoved {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

// Attaching a session gives a new lease, whatever was left of the old one. The
// leader does not expire the session before that lease ends, nor long after
// (SS-4, SS-15, P10, P11).
func TestAttachGrantsANewLease(t *testing.T) {
	for _, tc := range []struct {
		name   string
		before time.Duration // the timeout it was opened with
		silent time.Duration // how long nothing renews it
	}{
		{"at the last moment", 10 * time.Second, 9500 * time.Millisecond},
		{"from a longer timeout", 2 * time.Minute, time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testsize.LongUnless(t, tc.name == "at the last moment")
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				host, other := (l+1)%3, (l+2)%3
				c.Network().Latency(20*time.Millisecond, 20*time.Millisecond)
				o := rig.Session(t, ctx, c.Member(l))
				s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true, Timeout: tc.before})
				must(t, err)
				rig.Create(t, ctx, s, "/e", zk.Ephemeral)
				must(t, o.Sync(ctx))
				_, _, gone, err := o.ExistsW(ctx, "/e")
				must(t, err)
				time.Sleep(tc.silent)
				moved, err := c.Member(other).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{Timeout: 10 * time.Second})
				must(t, err)
				// No heartbeat of the new owner gets through.
				c.Isolate(other)
				lease := moved.Context()
				lapsed := make(chan time.Time, 1)
				context.AfterFunc(lease, func() { lapsed <- time.Now() })
				rig.Next(t, gone)
				expired := time.Now()
				select {
				case at := <-lapsed:
					if took := expired.Sub(at); took > moved.Timeout() { // P10
						t.Errorf("it expired %v after its lease had ended, want at most %v", took, moved.Timeout())
					}
				default: // P11
					t.Errorf("it expired %v before its lease was to end", moved.Deadline().Sub(expired))
				}
			})
		})
	}
}

// A session that is attached while its expiry is in flight survives. That
// expiry is void, and so is what the leader had recorded against the earlier
// attachment (SS-9, P9).
func TestAttachVoidsAnExpiryInFlight(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		host, other := (l+1)%3, (l+2)%3
		o := rig.Session(t, ctx, c.Member(l))
		rig.Create(t, ctx, o, "/busy", zk.Persistent)
		s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		time.Sleep(s.Timeout() - 10*time.Millisecond)
		// The leader can commit nothing for a while. Its own requests wait for
		// the one in front; the other member's reach it, and are in the log
		// before the expiry is.
		c.Network().Cut(zktest.Name(l), zktest.Name(host))
		c.Network().Cut(zktest.Name(l), zktest.Name(other))
		busy := o.Listener().Go(ctx, nil, rig.OpSet("/busy"))
		attached := make(chan error, 1)
		var moved *zk.Session
		go func() {
			var err error
			moved, err = c.Member(other).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
			attached <- err
		}()
		time.Sleep(300 * time.Millisecond) // a tick is among them
		c.Heal()
		must(t, <-attached)
		must(t, (<-busy.Done).Error)
		time.Sleep(3 * moved.Timeout())
		if moved.State() != zk.StateActive {
			t.Errorf("got %v, %v, want an active session", moved.State(), moved.Err())
		}
	})
}

// A listener's session lives by its touches, moves between members, and its old
// Session is refused (SS-15, SS-18).
func TestListenerSessionMovesBetweenMembers(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var events []zk.Event
		s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{External: true, Events: func(ev zk.Event) { events = append(events, ev) }})
		must(t, err)
		l := s.Listener()
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		for range 20 {
			time.Sleep(2 * time.Second)
			l.Touch()
		}
		if s.Err() != nil {
			t.Fatal("a session that was touched is over")
		}
		_, err = c.Member(1).Attach(ctx, s.ID(), []byte("wrong"), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrAuthFailed) // SS-14
		moved, err := c.Member(1).Attach(ctx, s.ID(), l.Password(), zk.SessionConfig{External: true})
		must(t, err)
		if moved.ID() != s.ID() {
			t.Errorf("attached to session %v, want %v", moved.ID(), s.ID())
		}
		_, err = s.Create(ctx, "/stale", nil, zk.Persistent)
		if !errors.Is(err, zk.ErrSessionMoved) && !errors.Is(err, zk.ErrClosed) { // SS-18
			t.Fatalf("through the old Session: %v, want ErrSessionMoved or ErrClosed", err)
		}
		rig.Create(t, ctx, moved, "/fresh", zk.Persistent)
		if z, ok, err := moved.Exists(ctx, "/e"); !ok || z.EphemeralOwner != s.ID() {
			t.Errorf("the ephemeral: %+v %v, want it owned by %v", z, err, s.ID())
		}
		// Nobody touches it any more.
		<-moved.Done()
		rig.Wants(t, moved.Err(), zk.ErrSessionExpired)
		_, err = c.Member(2).Attach(ctx, s.ID(), l.Password(), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrSessionExpired)
	})
}

// One replicated request opens a session. When OpenSession returns, its member
// has applied it. Every member knows the session and its random password (SS-2,
// SS-3, SS-22, SS-31).
func TestOpenSessionIsReplicated(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		m := c.Member(f)
		before := m.Applied()
		s, err := m.NewSession(ctx, zk.SessionConfig{Name: "one", Timeout: 20 * time.Second})
		must(t, err)
		if z := m.Applied(); z != before+1 || s.State() != zk.StateActive || s.Member() != m { // SS-3, SS-31
			t.Errorf("zxid %v was %v; %v; want the next zxid, and an active session on this member", z, before, s.State())
		}
		must(t, c.Quiesce(ctx))
		for i := range 3 { // SS-22
			list, err := c.Member(i).Sessions(ctx)
			must(t, err)
			if len(list) != 1 || list[0].ID != s.ID() || list[0].Name != "one" || list[0].Timeout != 20*time.Second || list[0].Member != m.ID() || list[0].Killed {
				t.Errorf("member %d: %+v; want only %v, named one, with 20s, on %s, not killed", i, list, s.ID(), m.ID())
			}
		}
		password := s.Listener().Password()
		if other := rig.Session(t, ctx, m).Listener().Password(); len(password) != 16 || len(other) != 16 || string(password) == string(other) { // SS-2
			t.Errorf("passwords %x and %x, want two different ones of 16 bytes", password, other)
		}
		// Without a quorum there is no session.
		c.Isolate(f)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := m.NewSession(short, zk.SessionConfig{}); !errors.Is(err, context.DeadlineExceeded) || !zk.MaybeApplied(err) {
			t.Errorf("partitioned: %v; want context.DeadlineExceeded, maybe applied", err)
		}
		c.Heal()
		// The password survives the members that knew it.
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		for i := range 3 {
			must(t, c.Crash(i))
		}
		for i := range 3 {
			must(t, c.Restart(ctx, i))
		}
		must(t, c.Member(f).Ready(ctx))
		again, err := c.Member(f).Attach(ctx, s.ID(), password, zk.SessionConfig{})
		must(t, err)
		if z, ok, err := again.Exists(ctx, "/e"); !ok || z.EphemeralOwner != s.ID() {
			t.Errorf("the ephemeral: %+v, %v; want it owned by %v", z, err, s.ID())
		}
		// SS-5: the sessions that no one attached expire, and so does the one
		// without an owner.
		time.Sleep(3 * s.Timeout())
		list, err := c.Member(f).Sessions(ctx)
		must(t, err)
		if len(list) != 1 || list[0].ID != s.ID() {
			t.Errorf("sessions %+v, want only %v", list, s.ID())
		}
	})
}

// A killed session cannot be kept alive by attaching it again and again (D28).
func TestKilledSessionCannotBeAttached(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		password := s.Listener().Password()
		must(t, m.KillSession(ctx, s.ID()))
		_, err := m.Attach(ctx, s.ID(), password, zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrSessionExpired)
		<-s.Done()
		rig.Wants(t, s.Err(), zk.ErrSessionExpired)
	})
}
