// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// deafTransport delivers every request, but loses the responses to those that name a session.
type deafTransport struct {
	zk.Transport
	session *atomic.Uint64 // 0 for none
}

func (t deafTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := t.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &deafConn{Conn: c, session: t.session}, nil
}

type deafConn struct {
	net.Conn
	session *atomic.Uint64
	deaf    atomic.Bool
}

func (s *deafConn) Write(b []byte) (int, error) {
	if id := s.session.Load(); id != 0 && bytes.Contains(b, binary.AppendUvarint(nil, id)) {
		s.deaf.Store(true)
	}
	return s.Conn.Write(b)
}

func (s *deafConn) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if err != nil || !s.deaf.Load() {
		return n, err
	}
	if _, err := io.Copy(io.Discard, s.Conn); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

// runDeaf loses the responses to the heartbeats of an observer's shared session, until hear is called.
func runDeaf(t *testing.T, timeout time.Duration, play func(g *grayRun, s *zk.Session, hear func())) {
	var session atomic.Uint64
	shape := grayShape{observers: 1, every: time.Hour, configure: func(i int, cfg *zk.Config) {
		cfg.SessionTimeout = timeout
		if i == 3 {
			cfg.Transport = deafTransport{cfg.Transport, &session}
		}
	}}
	runGray(t, shape, func(g *grayRun) {
		s, err := g.Member(3).Session(g.ctx)
		g.must(err)
		session.Store(uint64(s.ID()))
		defer session.Store(0)
		play(g, s, func() { session.Store(0) })
	})
}

// On a high-latency link, a heartbeat that has to dial first can arrive in time, and its response too late.
func TestLostResponsesKeepNoSuspendedSessionAlive(t *testing.T) {
	for _, timeout := range []time.Duration{4 * time.Second, 10 * time.Second} {
		runDeaf(t, timeout, func(g *grayRun, s *zk.Session, _ func()) {
			path := fmt.Sprint("/lock", g.leader)
			go recipes.NewLock(s, path).Acquire(g.ctx) // a waiter keeps its place while it is suspended
			sleep(g.ctx, timeout)
			g.must(g.locks[g.leader].Release(g.ctx))
			_, err := g.lockOn(g.leader, path, 2*timeout)
			if err != nil {
				g.t.Errorf("the lock after two more timeouts of %v: %v, want it", timeout, err)
			}
		})
	}
}

func TestNextLeaderRevivesASessionThatTheLastOneCouldNot(t *testing.T) {
	const timeout = 10 * time.Second
	runDeaf(t, timeout, func(g *grayRun, s *zk.Session, hear func()) {
		sleep(g.ctx, timeout*9/4)
		hear()
		sleep(g.ctx, time.Second)
		if state := s.State(); state != zk.StateSuspended {
			g.t.Fatalf("the session is %v, want it suspended after its last try", state)
		}
		g.must(g.Member(g.leader).TransferLeadership(g.ctx, ""))
		sleep(g.ctx, time.Second)
		if state := s.State(); state != zk.StateActive {
			g.t.Errorf("the session is %v, want it active under the next leader", state)
		}
	})
}

func TestSuspendedSessionOutlivesOneFailedTry(t *testing.T) {
	const timeout = 10 * time.Second
	runDeaf(t, timeout, func(g *grayRun, s *zk.Session, hear func()) {
		for s.State() == zk.StateActive {
			sleep(g.ctx, 100*time.Millisecond)
		}
		sleep(g.ctx, timeout/3) // a try is under way
		hear()
		sleep(g.ctx, timeout/3)
		if state := s.State(); state != zk.StateActive {
			g.t.Errorf("the session is %v, want it active again", state)
		}
	})
}
