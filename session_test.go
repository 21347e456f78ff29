// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
)

// idleManager returns a session manager without an ensemble, which therefore
// sends no heartbeats.
func idleManager(cfg Config) *sessionManager {
	cfg.Now = time.Now
	log := slog.New(slog.DiscardHandler)
	return newSessionManager(&cfg, log, &auditLog{}, &counters{}, nil, newFSM(newWatchTable()))
}

// A lease ends when the clock says so, whether or not a timer has run; at once where the host has slept for more than the
// margin; and not for a clock that was set back (SS-36, D28).
func TestLeaseByClock(t *testing.T) {
	const timeout, margin = 10 * time.Second, time.Second
	for _, tc := range []struct {
		name string
		ago  time.Duration // the lease began
		step time.Duration
		want State
	}{
		{"in time", timeout / 2, 0, StateActive},
		{"at its end", timeout - margin, 0, StateSuspended},
		{"a short sleep", 0, margin / 2, StateActive},
		{"a sleep", 0, margin + time.Millisecond, StateSuspended},
		{"an hour's sleep", 0, time.Hour, StateSuspended},
		{"set back", 0, -time.Hour, StateActive},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m := idleManager(Config{LeaseMargin: margin})
			var slept, step time.Duration
			m.clock.Slept = func() (time.Duration, bool) { return slept, true }
			m.clock.Start(func() time.Time { return time.Now().Add(step) })
			l := newHosted(m, 1, 1, SessionConfig{Timeout: timeout}, time.Now().Add(-tc.ago)) // without its timer
			defer l.finish(StateClosed, ErrClosed)
			s := &Session{handle: &l.handle}
			lease := s.Context()
			step = tc.step
			slept = max(tc.step, 0)
			if st := s.State(); st != tc.want {
				t.Errorf("state %v, want %v", st, tc.want)
			}
			if over := errors.Is(context.Cause(lease), ErrSuspended); over != (tc.want == StateSuspended) || over != (lease.Err() != nil) {
				t.Errorf("the lease: %v", context.Cause(lease))
			}
			// The next acknowledged heartbeat brings it back; one that was sent before the lease's end and is
			// heard of too late does not.
			m.clock.Mark(m.clock.Now())
			l.renew(time.Now().Add(margin - timeout))
			if st := s.State(); st != tc.want {
				t.Errorf("after a late answer: %v", st)
			}
			l.renew(time.Now())
			if st := s.State(); st != StateActive || s.Context().Err() != nil {
				t.Errorf("after a heartbeat: %v, %v", st, s.Context().Err())
			}
			if tc.want == StateSuspended && lease.Err() == nil {
				t.Error("what was over is no longer over")
			}
		})
	}
}

// A clock that is set ahead disturbs nobody while there is a leader to ask, not even a session whose client has nothing to say
// just then; a session of which the leader does not say that it is alive is suspended within the margin (SS-36, D28).
func TestClockSetAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text strings.Builder
		var step atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(step.Load())) }
		m, err := Open(t.Context(), Config{Now: now, Logger: slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		open := func(cfg SessionConfig) *Session {
			s, err := m.NewSession(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		own, client, killed := open(SessionConfig{}), open(SessionConfig{External: true}), open(SessionConfig{})
		local, err := m.LocalSession(SessionConfig{})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(client.Timeout() / 2) // its touch was told to the leader
		if err := m.KillSession(t.Context(), killed.ID()); err != nil {
			t.Fatal(err)
		}
		all := []*Session{own, client, local}
		var leases []context.Context
		for _, s := range all {
			leases = append(leases, s.Context())
		}
		synctest.Wait() // the heartbeater is idle
		step.Store(int64(time.Hour))
		for range 2 {
			for i, s := range all {
				if st := s.State(); st != StateActive || leases[i].Err() != nil {
					t.Errorf("session %d is %v, %v", i, st, context.Cause(leases[i]))
				}
			}
			time.Sleep(client.margin + time.Millisecond)
		}
		if st := killed.State(); st != StateSuspended {
			t.Errorf("the leader does not vouch for it, and it is %v", st)
		}
		synctest.Wait()
		if n := strings.Count(text.String(), "clock was set"); n != 1 {
			t.Errorf("%d warnings: %s", n, text.String())
		}
	})
}

// A session whose upgrade is refused is over, and what was asked for after it is not done (SS-24).
func TestUpgradeIsRefused(t *testing.T) {
	ctx, m, _ := alone(t, Config{})
	s, err := m.LocalSession(SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	q := state.Request{Kind: state.ReqOpen, Session: s.id, Timeout: 60_000} // a session that has the same id by chance
	if out, err := request(ctx, m.ensemble, "open", &q); err != nil || out.Code != 0 {
		t.Fatal(out.Code, err)
	}
	m.fsm.locked(func() { m.fsm.st.Session(s.id).Member = "m2" })
	l := s.Listener()
	if err := l.Upgrade(ctx); err != nil {
		t.Fatal(err)
	}
	call := <-l.Go(ctx, nil, OpCreate("/e", nil, Ephemeral)).Done
	if !errors.Is(call.Error, ErrSessionMoved) && !errors.Is(call.Error, ErrSessionExpired) {
		t.Errorf("its write: %v", call.Error)
	}
	if s.State() != StateExpired || !errors.Is(s.Err(), ErrSessionExpired) { // before the answer
		t.Errorf("%v, %v", s.State(), s.Err())
	}
}

// A local session whose time is over cannot be attached, even if its member has not ended it yet (SS-22).
func TestSilentLocalSession(t *testing.T) {
	ctx, m, _ := alone(t, Config{})
	s, err := m.LocalSession(SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	before := m.Applied()
	s.mu.Lock()
	h := s.backend.(*hostedSession)
	h.touched = h.touched.Add(-s.timeout)
	s.mu.Unlock()
	_, err = m.Attach(ctx, s.id, s.Listener().Password(), SessionConfig{})
	if !errors.Is(err, ErrSessionExpired) || m.Applied() != before || m.Stats().LocalSessions != 0 {
		t.Errorf("%v, %v applied, and before %v", err, m.Applied(), before)
	}
}

// What ends with the lease has ended, with the lease's reason, when the end of the lease has returned: whatever is told
// or done next cannot come before it (HELD-S5).
func TestContextWhileEndsWithTheLease(t *testing.T) {
	m, err := Open(t.Context(), Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	s, err := m.NewSession(t.Context(), SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	type key struct{}
	ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "mine"), time.Hour)
	defer cancel()
	z, err := s.Create(ctx, "/held", nil, Ephemeral)
	if err != nil {
		t.Fatal(err)
	}
	held, free, err := s.ContextWhile(ctx, z.Path, Token(z.Stat.Czxid))
	if err != nil {
		t.Fatal(err)
	}
	defer free()
	at, _ := ctx.Deadline()
	if until, ok := held.Deadline(); held.Value(key{}) != "mine" || !ok || !until.Equal(at) {
		t.Errorf("value %v, deadline %v", held.Value(key{}), until)
	}
	child, done := context.WithCancel(held)
	defer done()
	s.mu.Lock()
	s.lapse(ErrClosed)
	s.mu.Unlock()
	if held.Err() == nil || child.Err() == nil || !errors.Is(context.Cause(held), ErrClosed) || !errors.Is(context.Cause(child), ErrClosed) {
		t.Errorf("%v, %v", context.Cause(held), context.Cause(child))
	}
	// It ends with the context it was made for as well.
	s.mu.Lock()
	s.lease, s.lapse = context.WithCancelCause(context.Background())
	s.mu.Unlock()
	why := errors.New("why")
	ctx, end := context.WithCancelCause(t.Context())
	held, free, err = s.ContextWhile(ctx, z.Path, Token(z.Stat.Czxid))
	if err != nil {
		t.Fatal(err)
	}
	defer free()
	end(why)
	<-held.Done()
	if !errors.Is(context.Cause(held), why) {
		t.Errorf("%v", context.Cause(held))
	}
}

type listening struct {
	Transport
	addr string
}

func (l listening) Addr() string { return l.addr }

// Nobody is told to reach a member at an address that means all interfaces, as long as there is a better one.
func TestAdvertisedAddress(t *testing.T) {
	peers := []Peer{{ID: "a", Addr: "a.example:7000"}}
	findHost := func(bound netip.Addr) netip.Addr {
		if bound.Is4() {
			return netip.MustParseAddr("10.0.0.9")
		}
		return netip.MustParseAddr("fd00::9")
	}
	for _, tc := range []struct{ id, listens, advertise, want string }{
		{"a", "[::]:7000", "", "a.example:7000"},
		{"a", "0.0.0.0:7000", "", "a.example:7000"},
		{"a", ":7000", "", "a.example:7000"},
		{"b", "[::]:7000", "", "[fd00::9]:7000"},
		{"b", "0.0.0.0:7000", "", "10.0.0.9:7000"},
		{"b", ":7000", "", "[fd00::9]:7000"},
		{"a", "10.0.0.1:7000", "", "10.0.0.1:7000"},
		{"a", "[fd00::1]:7000", "", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "app.example:9000", "app.example:9000"},
		{"a", "10.0.0.1:7000", "app.example", "app.example:7000"},
		{"a", "10.0.0.1:7000", "fd00::1", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "[fd00::1]", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "0.0.0.0:9000", "a.example:7000"},
		{"a", "10.0.0.1:7000", ":9000", "a.example:7000"},
		{"b", "10.0.0.1:7000", ":9000", "10.0.0.9:9000"},
		{"b", "[::]:7000", "::", "[fd00::9]:7000"},
		{"b", "[::]:7000", "0.0.0.0", "[fd00::9]:7000"},
		{"b", "memory", "m0", "m0"},
	} {
		cfg := Config{ID: tc.id, Peers: peers, Advertise: tc.advertise, Transport: listening{addr: tc.listens}}
		if got := advertised(&cfg, findHost); got != tc.want {
			t.Errorf("%+v: %s", tc, got)
		}
	}
}
