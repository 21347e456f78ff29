// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// until waits for a session's state.
func until(t *testing.T, ctx context.Context, s *zk.Session, want zk.State) {
	t.Helper()
	for st, err := range s.States(ctx) {
		must(t, err)
		if st == want {
			return
		}
	}
	t.Fatalf("it ended as %v, not %v", s.State(), want)
}

// A session is active once it is open. Each heartbeat extends its lease, which
// ends when it says. Local reads then still work, but fresh ones do not. A
// session that recovers has a new lease (SS-26, SS-31, SS-36, P8).
func TestLeaseIsExtendedLapsesAndRecovers(t *testing.T) {
	base := zk.Config{SessionTimeout: 10 * time.Second, LeaseMargin: 900 * time.Millisecond}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		began := time.Now()
		s := rig.Session(t, ctx, c.Member(f))
		if s.State() != zk.StateActive { // SS-31
			t.Errorf("a new session is %v, want active", s.State())
		}
		if d := s.Deadline(); d.Before(began.Add(9100*time.Millisecond)) || d.After(time.Now().Add(9100*time.Millisecond)) { // SS-36
			t.Errorf("the lease ends %v after the opening, want 9.1s", d.Sub(began))
		}
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		lease, first := s.Context(), s.Deadline()
		for range 5 {
			time.Sleep(5 * time.Second)
			if d := s.Deadline(); !d.After(first) || time.Until(d) < 5*time.Second || lease.Err() != nil || s.Context() != lease {
				t.Errorf("the lease ends in %v, %v; want at least 5s, of the same lease, extended", time.Until(d), lease.Err())
			}
			first = s.Deadline()
		}
		c.Isolate(f)
		time.Sleep(2 * time.Second)
		end := s.Deadline()
		<-lease.Done()
		if now := time.Now(); !now.Equal(end) {
			t.Errorf("the lease ended %v after it was to end", now.Sub(end))
		}
		if s.State() != zk.StateSuspended || !errors.Is(context.Cause(lease), zk.ErrSuspended) || s.Context().Err() == nil || s.Err() != nil {
			t.Errorf("state %v, cause %v, error %v; want suspended, ErrSuspended, and no error", s.State(), context.Cause(lease), s.Err())
		}
		select {
		case <-s.Done():
			t.Error("a suspended session is done")
		default:
		}
		for _, opt := range [][]zk.ReadOption{nil, {zk.ReadYourWrites}, {zk.Fresh(time.Minute)}} { // SS-26
			_, _, err := s.Get(ctx, "/e", opt...)
			must(t, err)
		}
		_, _, err := s.Get(ctx, "/e", zk.Fresh(5*time.Second)) // P8
		rig.Wants(t, err, zk.ErrStale)
		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		if _, _, err := s.Get(short, "/e", zk.Linearizable); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a linearizable read: %v, want context.DeadlineExceeded", err)
		}
		if err := s.Sync(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a sync: %v, want context.DeadlineExceeded", err)
		}
		c.Heal()
		until(t, ctx, s, zk.StateActive)
		if s.Context().Err() != nil || lease.Err() == nil || !s.Deadline().After(end) {
			t.Errorf("after recovery the lease is %v, the old one %v; want a live, longer one, and the old one ended", s.Context().Err(), lease.Err())
		}
		_, _, err = s.Get(ctx, "/e", zk.Fresh(time.Second))
		must(t, err)
		_, err = s.Set(ctx, "/e", nil, zk.AnyVersion)
		must(t, err)
	})
}

// The leader expires a silent session between its timeout and 250 ms later
// (SS-7). The timeout is what was asked for within the member's bounds (SS-4).
func TestSilentSessionExpiresAtItsTimeout(t *testing.T) {
	base := zk.Config{SessionTimeout: 5 * time.Second, MinTimeout: 2 * time.Second, MaxTimeout: 20 * time.Second}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		var all sync.WaitGroup
		for _, host := range []int{l, (l + 1) % 3} {
			for asked, timeout := range map[time.Duration]time.Duration{
				0: 5 * time.Second, time.Millisecond: 2 * time.Second, 2345678 * time.Microsecond: 2345 * time.Millisecond,
				7 * time.Second: 7 * time.Second, time.Hour: 20 * time.Second,
			} {
				all.Go(func() {
					began := time.Now()
					s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{Timeout: asked, External: true})
					if err != nil {
						t.Error(err)
						return
					}
					if s.Timeout() != timeout { // SS-4
						t.Errorf("asked for %v: timeout %v, want %v", asked, s.Timeout(), timeout)
					}
					<-s.Done()
					// Its first and last heartbeat was sent when it was opened.
					if took := time.Since(began); took < timeout || took > timeout+250*time.Millisecond { // SS-7
						t.Errorf("timeout %v: expired after %v, want at most 250ms after the timeout", timeout, took)
					}
					if !errors.Is(s.Err(), zk.ErrSessionExpired) {
						t.Errorf("got %v, want ErrSessionExpired", s.Err())
					}
				})
			}
		}
		all.Wait()
	})
}

// A client that pings every third of its timeout keeps its lease, however short
// that is and wherever its pings fall between heartbeats (SS-6, SS-33, D28).
func TestQuietClientKeepsItsLease(t *testing.T) {
	for _, timeout := range []time.Duration{200 * time.Millisecond, 300 * time.Millisecond, 500 * time.Millisecond, time.Second, 10 * time.Second} {
		rig.Bubble(t, 1, zktest.Config{Base: zk.Config{MinTimeout: timeout}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{External: true, Timeout: timeout})
			must(t, err)
			lease := s.Context()
			for i := range 200 {
				time.Sleep(timeout/3 + timeout/500) // falls later between the heartbeats each time
				if lease.Err() != nil {
					t.Fatalf("a session of %v lost its lease after %d times: %v", timeout, i, context.Cause(lease))
				}
				s.Listener().Touch()
			}
		})
	}
}

// Many sessions that expire together do so in requests of their own, at most
// 2,048 in a tick, so that others are not held up for long (SS-8).
func TestMassExpiryIsSpreadOverTicks(t *testing.T) {
	testsize.SkipByDefault(t, "it opens many sessions")
	const sessions = 5000
	var mu sync.Mutex
	ended := map[time.Time]int{}
	base := zk.Config{}
	base.Hooks.SessionEnded = func(zk.SessionInfo) {
		mu.Lock()
		defer mu.Unlock()
		ended[time.Now()]++
	}
	rig.Bubble(t, 1, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		o := rig.Session(t, ctx, m)
		var all sync.WaitGroup
		for range sessions {
			all.Go(func() {
				if _, err := m.NewSession(ctx, zk.SessionConfig{External: true}); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		before := o.LastZxid()
		time.Sleep(o.Timeout() + 2*time.Second)
		if n := m.Stats().Sessions; n != 1 || o.LastZxid() != before+sessions { // SS-8
			t.Errorf("%d sessions are left after %d requests, want 1 after %d", n, o.LastZxid()-before, sessions)
		}
		if len(ended) < 3 {
			t.Errorf("they went at %d moments, want at least 3", len(ended))
		}
		for at, n := range ended {
			if n > 2048 {
				t.Errorf("%d went at %v, want at most 2048", n, at)
			}
		}
	})
}

// Nothing expires without a leader, and a new leader grants every session its
// full timeout (SS-11).
func TestNewLeaderGrantsTimeout(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 6 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		host, other := (l+1)%3, (l+2)%3
		o := rig.Session(t, ctx, c.Member(other))
		// Nothing renews it after it is opened.
		s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		must(t, o.Sync(ctx))
		_, _, gone, err := o.ExistsW(ctx, "/e")
		must(t, err)
		time.Sleep(5500 * time.Millisecond)
		must(t, c.Crash(l))
		began := time.Now()
		next := func() {
			t.Helper()
			n := rig.Leader(t, ctx, c)
			elected := time.Now()
			if info := c.Member(n).RoleInfo(); n == l {
				t.Fatalf("got %+v, want another leader", info)
			}
			<-gone
			if took := time.Since(elected); took < s.Timeout()-100*time.Millisecond || took > s.Timeout()+time.Second {
				t.Errorf("it went %v after the election, %v after the crash; want %v after the election, at most 100ms sooner or 1s later", took, time.Since(began), s.Timeout())
			}
		}
		next()
		// The same holds however long there is no leader.
		s, err = c.Member(host).NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		must(t, o.Sync(ctx))
		_, _, gone, err = o.ExistsW(ctx, "/e")
		must(t, err)
		c.Isolate(host)
		time.Sleep(10 * s.Timeout())
		if got := drainEvents(gone); got != "" {
			t.Fatalf("heard %q although there is no quorum, want none", got)
		}
		c.Heal()
		next()
	})
}

// counting counts what a member sends on connections that it has dialled.
type counting struct {
	*memnet.Host
	sends, bytes atomic.Int64
}

func (h *counting) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.Host.Dial(ctx, addr)
	return &counted{c, h}, err
}

type counted struct {
	net.Conn
	h *counting
}

func (c *counted) Write(p []byte) (int, error) {
	c.h.sends.Add(1)
	c.h.bytes.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// A member renews all its sessions in one heartbeat, which costs a few bytes
// for each and no log entry (SS-6). Opening one costs the others nothing.
func TestOneHeartbeatRenewsAllSessions(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		host := &counting{Host: c.Network().Host("counting")}
		m, err := zk.Open(ctx, zk.Config{ID: "counting", Transport: host, Join: []string{zktest.Name(0)}, NonVoter: true})
		must(t, err)
		defer m.Close()
		must(t, m.Ready(ctx))
		measure := func() (sends, bytes int64) {
			sends, bytes = host.sends.Load(), host.bytes.Load()
			time.Sleep(time.Minute)
			return host.sends.Load() - sends, host.bytes.Load() - bytes
		}
		s := rig.Session(t, ctx, m)
		one, little := measure()
		const sessions = 300
		all := make([]*zk.Session, sessions)
		var opened []int64 // bytes up to each
		for i := range all {
			all[i] = rig.Session(t, ctx, m)
			synctest.Wait()
			opened = append(opened, host.bytes.Load())
		}
		if first, last := opened[20]-opened[0], opened[sessions-1]-opened[sessions-21]; last > first+first/2 {
			t.Errorf("opening 20 sessions takes %d bytes, and %d when there are many; want at most %d", first, last, first+first/2)
		}
		before := s.LastZxid()
		many, much := measure()
		if one == 0 || many > one+one/10 || much-little > 5*sessions*20 { // SS-6: in a minute there are 18 heartbeats
			t.Errorf("%d sends of %d bytes for one session, %d of %d for %d; want at most a tenth more sends, and 100 bytes more for each session", one, little, many, much, sessions)
		}
		if now := s.LastZxid(); now != before { // DM-37
			t.Errorf("zxid %v was %v, want no change", now, before)
		}
		for _, s := range all {
			if s.State() != zk.StateActive {
				t.Fatalf("state %v, want active", s.State())
			}
		}
	})
}

// An external session lives by its touches alone: each is passed on with one
// heartbeat (SS-6).
func TestExternalSessionLivesByItsTouches(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 6 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member((rig.Leader(t, ctx, c) + 1) % 3)
		s, err := m.NewSession(ctx, zk.SessionConfig{External: true})
		must(t, err)
		l := s.Listener()
		time.Sleep(3 * time.Second)
		opened := s.Deadline()
		l.Touch()
		time.Sleep(s.Timeout()/3 + time.Millisecond)
		touched := s.Deadline()
		if !touched.After(opened) {
			t.Error("a touch does not move the lease")
		}
		time.Sleep(3 * time.Second)
		if d := s.Deadline(); d != touched {
			t.Errorf("the lease has moved by %v without a touch", d.Sub(touched))
		}
		until(t, ctx, s, zk.StateSuspended)
		if !time.Now().Equal(touched) {
			t.Errorf("it was suspended %v after its lease", time.Since(touched))
		}
		<-s.Done()
		if took := time.Since(touched); took > time.Second {
			t.Errorf("it ended %v after its lease, want at most 1s", took)
		}
	})
}

// A heartbeat that hangs because its leader is gone does not stop sessions from
// being renewed.
func TestHungHeartbeatDoesNotBlockRenewal(t *testing.T) {
	base := zk.Config{SessionTimeout: time.Minute, MinTimeout: time.Second}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m := c.Member((l + 1) % 3)
		rig.Session(t, ctx, m)
		// A heartbeat is due every 20 s. One is in flight when the leader is
		// partitioned.
		c.Network().Slow(m.ID(), zktest.Name(l), 500*time.Millisecond)
		time.Sleep(20*time.Second + 100*time.Millisecond)
		c.Isolate(l)
		rig.Eventually(t, "no new leader", func() bool {
			info := m.RoleInfo()
			return info.Leader != "" && info.Leader != zktest.Name(l)
		})
		s, err := m.NewSession(ctx, zk.SessionConfig{Timeout: time.Second})
		must(t, err)
		time.Sleep(10 * time.Second)
		if s.State() != zk.StateActive {
			t.Errorf("state %v, %v; want active", s.State(), s.Err())
		}
	})
}
