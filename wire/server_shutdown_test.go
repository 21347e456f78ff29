// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// farConn is a socket whose replies arrive late.
type farConn struct {
	net.Conn
	late io.Reader
}

func (c farConn) Read(p []byte) (int, error) { return c.late.Read(p) }

// dialFar is a ClientConfig.Dial for a link with a round trip of 20 ms.
func dialFar(ctx context.Context, addr string) (net.Conn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	late, arriving := io.Pipe()
	go func() {
		for buf := make([]byte, 4096); ; {
			n, err := nc.Read(buf)
			<-time.After(20 * time.Millisecond)
			if err != nil {
				arriving.CloseWithError(err)
				return
			}
			arriving.Write(buf[:n])
		}
	}()
	return farConn{nc, late}, nil
}

// A coordinator has the only member, and exits after a round with two clients (BAR-L3).
func TestClientsPassBeforeThePortStops(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	m := member(t, zk.Config{})
	port := &Server{Member: m}
	addr := serve(t, port)
	round := func(src zk.SessionSource) error {
		return recipes.NewDoubleBarrier(src, "/round", 3).Do(ctx, func(context.Context) error { return nil })
	}
	passed := make(chan error, 2)
	for range cap(passed) {
		go func() {
			client, err := Open(ctx, ClientConfig{Servers: []string{addr}, Dial: dialFar})
			if err == nil {
				err = errors.Join(round(client), client.Close())
			}
			passed <- err
		}()
	}
	must(t, errors.Join(round(m), port.Shutdown(ctx), m.Shutdown(ctx)))
	for range cap(passed) {
		must(t, <-passed)
	}
}

// The leader has a lock and an idle client. Both Shutdowns share one context (BAR-L3).
func TestIdleClientDelaysALockOnlyAfterAnOpening(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		lifted, kazoo, memberFirst bool
		ctx, delay                 time.Duration
	}{
		"open gate":               {ctx: time.Minute},
		"open gate, member first": {ctx: time.Minute, memberFirst: true},
		"short context":           {ctx: 200 * ms},
		"lift":                    {ctx: time.Minute, lifted: true, delay: time.Second},
		"lift, member first":      {ctx: time.Minute, lifted: true, memberFirst: true, delay: time.Second},
		"lift, short context":     {ctx: 200 * ms, lifted: true, delay: 100 * ms},
		"lift, no Go client":      {ctx: time.Minute, lifted: true, kazoo: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				at := e.leader()
				m, gate := e.Member(at), recipes.NewBarrier(e.Member(at), "/gate")
				if tc.kazoo {
					e.open(at)
				} else {
					client, err := Open(e.ctx, ClientConfig{Servers: []string{portName(at)}, ServersOnly: true, Dial: e.dialClient})
					must(t, err)
					defer client.Close()
				}
				_, err := recipes.NewLock(m, "/lock").Acquire(e.ctx)
				must(t, err)
				if tc.lifted {
					must(t, errors.Join(gate.Set(e.ctx), gate.Lift(e.ctx)))
				}
				must(t, gate.Wait(e.ctx))
				began := time.Now()
				ctx, cancel := context.WithTimeout(e.ctx, tc.ctx)
				defer cancel()
				if !tc.memberFirst {
					must(t, e.servers[at].Shutdown(ctx))
				}
				must(t, m.Shutdown(ctx))
				_, err = recipes.NewLock(e.Member((at+1)%3), "/lock").Acquire(e.ctx)
				if took := time.Since(began); err != nil || took < tc.delay || took > tc.delay+50*ms {
					t.Errorf("the lock was passed on after %v, with %v; want %v", took, err, tc.delay)
				}
			})
		})
	}
}

// All members stop, and only one of them has counted a latch and waits for an idle client.
// Without a quorum after that wait, its lock would outlast the restart.
func TestMemberThatAwaitsClientsStillClosesItsSessions(t *testing.T) {
	for name, after := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				at := (e.leader() + after) % 3
				client, err := Open(e.ctx, ClientConfig{Servers: []string{portName(at)}, ServersOnly: true, Dial: e.dialClient})
				must(t, err)
				defer client.Close()
				s, err := e.Member(at).NewSession(e.ctx, zk.SessionConfig{Timeout: 30 * time.Second})
				must(t, err)
				_, err = recipes.NewLock(s, "/lock").Acquire(e.ctx)
				must(t, err)
				_, err = recipes.NewLatch(s, "/latch", 2).CountDown(e.ctx)
				must(t, err)
				var stops sync.WaitGroup
				for i := range 3 {
					port, m := e.servers[(at+i)%3], e.Member((at+i)%3)
					stops.Go(func() {
						if err := errors.Join(port.Shutdown(e.ctx), m.Shutdown(e.ctx)); err != nil {
							t.Error(err)
						}
					})
					synctest.Wait()
				}
				stops.Wait()
				for i := range 3 {
					must(t, e.Restart(e.ctx, i))
				}
				began := time.Now()
				_, err = recipes.NewLock(e.Member(at), "/lock").Acquire(e.ctx)
				if took := time.Since(began); err != nil || took > 10*time.Second {
					t.Errorf("got the lock after %v, with %v; want it before the old session could expire", took, err)
				}
			})
		})
	}
}
