// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// serveAs serves m on the ensemble's network, until stop is called.
func (e *ensemble) serveAs(name string, m *zk.Member) (stop func()) {
	s := &Server{Member: m, Logger: slog.New(slog.DiscardHandler)}
	go s.Serve(memListener{e.net.Host(name)})
	must(e.t, s.Ready(e.ctx))
	return func() { s.Close() }
}

// addrRouter maps a client's addresses to the ports that a test chooses.
type addrRouter struct {
	e *ensemble

	mu    sync.Mutex
	ports map[string]string
}

func (b *addrRouter) route(a, bb, c string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ports = map[string]string{"a:1": a, "b:1": bb, "c:1": c}
	b.e.net.Crash("client")
}

func (b *addrRouter) config() ClientConfig {
	return ClientConfig{
		Servers: []string{"a:1", "b:1", "c:1"}, Logger: slog.New(slog.DiscardHandler),
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			b.mu.Lock()
			port := b.ports[addr]
			b.mu.Unlock()
			return b.e.net.Host("client").Dial(ctx, port)
		},
	}
}

// A session that has seen an event of a lost write expires after the rollback
// (SS-17).
func TestDialEndsItsSessionAfterARollback(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		b := &addrRouter{e: e}
		b.route(portName(0), portName(0), portName(0))
		c, err := Dial(e.ctx, b.config())
		must(t, err)
		defer c.Close()
		w, err := c.Watch(e.ctx, "/", zk.WatchSubtree)
		must(t, err)
		restore, err := e.CopyDisk(0)
		must(t, err)
		write := func(n int) {
			s, err := e.Member(0).Session(e.ctx)
			must(t, err)
			for range n {
				_, err := s.Create(e.ctx, "/n-", nil, zk.Sequential)
				must(t, err)
			}
		}
		write(1)
		<-w.Events() // only the event has the write's zxid

		b.route("none", "none", "none")
		must(t, e.Crash(0))
		must(t, restore())
		<-time.After(time.Second)
		must(t, e.Restart(e.ctx, 0))
		write(20)
		defer e.serveAs("restored", e.Member(0))()
		b.route("restored", "restored", "none")
		_, _, err = c.Get(e.ctx, "/")
		if zk.CodeOf(err) != zk.ErrSessionExpired || !errors.Is(err, zk.ErrOtherHistory) {
			t.Errorf("%v, want an expiry in another history", err)
		}
		if err := c.Err(); err != zk.ErrSessionExpired { // programs may compare it
			t.Errorf("the client's error is %v, want ErrSessionExpired", err)
		}
	})
}

// A server of another ensemble in the list ends no session, of Dial or of Open
// (SS-17, RS-13).
func TestStrayAddressEndsNoSessionOnThePort(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		<-time.After(time.Second) // so that the stray's zxids are higher
		other, err := zk.Open(e.ctx, zk.Config{})
		must(t, err)
		defer other.Close()
		defer e.serveAs("stray", other)()
		b, ours := &addrRouter{e: e}, portName(0)
		b.route(ours, ours, ours)
		cfg := b.config()
		cfg.Timeout = 20 * time.Second
		c, err := Dial(e.ctx, cfg)
		must(t, err)
		defer c.Close()
		_, err = c.Create(e.ctx, "/ours", nil, zk.Persistent)
		must(t, err)
		r, err := Open(e.ctx, cfg)
		must(t, err)
		defer r.Close()
		s, err := r.Session(e.ctx)
		must(t, err)
		for range 20 {
			b.route("stray", ours, "stray")
			_, _, dialed := c.Get(e.ctx, "/ours")
			_, _, opened := s.Get(e.ctx, "/ours")
			must(t, errors.Join(dialed, opened))
			<-time.After(5 * time.Second)
		}
		b.route("stray", "none", "none")
		<-time.After(5 * time.Minute)
		must(t, errors.Join(c.Err(), s.Err()))
	})
}

// The protocol can only tell a client of another history that its session has
// expired. The server does so after the client has found no other server for
// its timeout (SS-17).
func TestClientOfOtherHistoryIsRefusedUntilItsTimeout(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		q := zkproto.ConnectRequest{
			Timeout: 10_000, LastZxid: 5, Session: 7, Password: make([]byte, zkproto.PasswordSize), HasReadOnly: true,
		}
		for range 10 {
			if e.dial(0).connect(q) {
				t.Fatal("got a reply before the timeout")
			}
			<-time.After(time.Second)
		}
		if r := e.dial(0); !r.connect(q) || r.session != 0 {
			t.Fatalf("no expiry, but the session %x", r.session)
		}
		q.LastZxid++
		if e.dial(0).connect(q) {
			t.Fatal("got a reply although the client's zxid has advanced")
		}
		q.Session = 0
		if r := e.dial(0); !r.connect(q) || r.session == 0 {
			t.Fatal("no new session")
		}
	})
}

func TestRememberedStrangersAreBounded(t *testing.T) {
	var s strangers
	for id := range int64(maxStrangers + 10) {
		s.stranded(&zkproto.ConnectRequest{Session: id})
	}
	if len(s.visits) != maxStrangers {
		t.Errorf("%d strangers, want %d", len(s.visits), maxStrangers)
	}
}
