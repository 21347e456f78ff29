// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// After a sync the session lasts for two thirds of its timeout, even if its
// member stops before the next heartbeat (SS-37).
func TestSyncConfirmsLease(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		l := e.leader()
		host := (l + 1) % 3
		c := e.open(host)
		timeout := time.Duration(c.timeout) * time.Millisecond
		time.Sleep(timeout * 3 / 4)
		c.want(0, zkproto.OpSync, path("/"))
		must(t, e.Crash(host))
		time.Sleep(timeout * 2 / 3)
		_, err := e.Member(l).Ephemerals(e.ctx, zk.SessionID(c.session))
		must(t, err)
	})
}

// A client that reconnects with a shorter timeout keeps the longer one (SS-4).
func TestReconnectKeepsTimeout(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		c, d := e.open(0), e.dial(1)
		q := zkproto.ConnectRequest{Timeout: c.timeout / 2, Session: c.session, Password: c.password, HasReadOnly: true}
		if !d.connect(q) || d.timeout != c.timeout {
			t.Errorf("the timeout went from %d to %d ms, want no change", c.timeout, d.timeout)
		}
	})
}

// A member whose wall clock jumps ahead keeps its clients, even idle ones
// (SS-36).
func TestClockSetAheadKeepsClients(t *testing.T) {
	var ahead atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	bubble(t, 3, zktest.Config{Base: zk.Config{Now: now}}, nil, func(t *testing.T, e *ensemble) {
		var clients []*rawClient
		for i := range 3 {
			clients = append(clients, e.open(i))
		}
		for range 10 {
			ahead.Add(int64(time.Hour))
			time.Sleep(4 * time.Second) // longer than the margin plus the grace for suspended sessions
			for _, c := range clients {
				c.call(zkproto.OpPing, nil)
			}
		}
	})
}

// A client that hears nothing relies on its session until the timeout. A server
// that stops leaves the session alone, and after a restore no other session
// opens in that time (P11, SS-38).
func TestSessionOutlastsStoppedServer(t *testing.T) {
	for _, end := range []string{"close", "shutdown", "restore"} {
		t.Run(end, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				began, m := time.Now(), e.Member(1)
				c := e.open(0)
				switch end {
				case "close":
					must(t, e.servers[0].Close())
				case "shutdown":
					must(t, e.servers[0].Shutdown(e.ctx))
				case "restore":
					var saved bytes.Buffer
					_, err := m.Backup(e.ctx, &saved)
					must(t, err)
					must(t, m.Restore(e.ctx, &saved))
				}
				s, err := m.Session(e.ctx)
				must(t, err)
				must(t, s.Sync(e.ctx))
				_, err = m.Ephemerals(e.ctx, zk.SessionID(c.session))
				if took := time.Since(began); err != nil && took < time.Duration(c.timeout)*time.Millisecond {
					t.Errorf("another session sees it expired after %v: %v, want at least %d ms", took, err, c.timeout)
				}
			})
		})
	}
}

// A silent client loses its session, and its connection closes without a reply.
// Other clients keep theirs (WP-17, WP-28, SS-6, SS-7, SS-10, P11).
func TestSilentClientLosesItsSession(t *testing.T) {
	var log lockedBuffer
	bubble(t, 1, zktest.Config{}, func(s *Server) {
		s.Logger = slog.New(slog.NewTextHandler(&log, nil))
	}, func(t *testing.T, e *ensemble) {
		silent, lively, o := e.open(0), e.open(0), e.open(0)
		silent.want(0, zkproto.OpCreate, createBody("/silent", "", 1))
		lively.want(0, zkproto.OpCreate, createBody("/lively", "", 1))
		o.want(0, zkproto.OpExists, pathWatch("/silent", true))
		for range 15 {
			time.Sleep(3 * time.Second)
			lively.want(0, zkproto.OpPing, nil) // SS-6
			o.want(0, zkproto.OpPing, nil)
		}
		silent.wantClosed()
		if st := e.servers[0].Stats(); st.RuleBreakers != 1 || st.Dropped != 1 || st.Connections != 2 ||
			strings.Count(log.String(), "level=WARN") != 1 {
			t.Errorf("got %+v, want 1 rule breaker, 1 dropped, 2 connections and one warning\n%s", st, log.String())
		}
		if ev := o.takeEvents(); ev != "2:/silent" {
			t.Errorf("events %q, want %q", ev, "2:/silent")
		}
		o.want(0, zkproto.OpExists, pathWatch("/lively", false))
		d := e.dial(0)
		// SS-10
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: silent.session, Password: silent.password,
			HasReadOnly: true}) || d.session != 0 {
			t.Error("an expired session was attached")
		}
	})
}

// Without a leader no session expires, so the read deadline ends a silent
// client's connection. A client whose session cannot be opened in time does not
// count as silent (WP-17).
func TestSilentClientTimesOutWithoutLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(s *Server) { s.LeaderGrace = time.Minute }, func(t *testing.T, e *ensemble) {
		l := e.leader()
		silent, s := e.open(l), e.servers[l]
		must(t, e.Crash((l+1)%3))
		must(t, e.Crash((l+2)%3))
		began := time.Now()
		d := e.dial(l)
		if d.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
			t.Errorf("session %#x was opened without a majority", d.session)
		}
		silent.wantClosed()
		if took := time.Since(began); took < 10*time.Second || took > 12*time.Second {
			t.Errorf("ended after %v, want 10s to 12s", took)
		}
		eventually(t, "both connections are closed", func() bool { return s.Stats().Connections == 0 })
		if st := s.Stats(); st.RuleBreakers != 1 || st.Silent != 0 || st.Dropped != 1 || st.Connects != 2 {
			t.Errorf("got %+v, want 1 rule breaker, none silent, 1 dropped and 2 connects", st)
		}
	})
}

// The client of a killed session is disconnected before its ephemerals are
// deleted, and cannot attach again (D28, D15).
func TestKilledSessionCannotReattach(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		c, o := e.open(0), e.open(0)
		c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
		o.want(0, zkproto.OpExists, pathWatch("/e", true))
		must(t, e.Member(0).KillSession(e.ctx, zk.SessionID(c.session)))
		ping := []byte{0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11}
		for b := []byte{}; b != nil; b = c.receive() {
			time.Sleep(500 * time.Millisecond)
			c.nc.Write(ping)
			o.want(0, zkproto.OpPing, nil)
		}
		o.want(0, zkproto.OpExists, pathWatch("/e", false))
		d := e.dial(0)
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password,
			HasReadOnly: true}) || d.session != 0 {
			t.Error("a killed session was attached")
		}
		if n := e.servers[0].Stats().RuleBreakers; n != 0 {
			t.Errorf("%d protocol violations, want 0", n)
		}
		for range 40 {
			time.Sleep(time.Second)
			o.want(0, zkproto.OpPing, nil)
		}
		if got := o.takeEvents(); got != "2:/e" {
			t.Errorf("events %q, want %q", got, "2:/e")
		}
	})
}

// A member that hears its leader but cannot reach it cannot renew sessions, so
// it disconnects its clients (D15).
func TestOneWayPartitionDisconnectsClients(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		l := e.leader()
		f := (l + 1) % 3
		c := e.open(f)
		e.Network().Cut(zktest.Name(f), zktest.Name(l))
		e.Network().Cut(zktest.Name(f), zktest.Name(3-l-f)) // or that one would take over
		began := time.Now()
		for b := []byte{}; b != nil && time.Since(began) < time.Minute; b = c.receive() {
			time.Sleep(500 * time.Millisecond)
			c.nc.Write([]byte{0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11})
		}
		if took := time.Since(began); took > 12*time.Second {
			t.Errorf("it took %v, want at most 12s", took)
		}
		e.Heal()
		e.attach((l+2)%3, c, 0)
	})
}
