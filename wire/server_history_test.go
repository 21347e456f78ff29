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

// switchboard leads a client's addresses to the ports that a test chooses.
type switchboard struct {
	e *ensemble

	mu    sync.Mutex
	ports map[string]string
}

func (b *switchboard) point(a, bb, c string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ports = map[string]string{"a:1": a, "b:1": bb, "c:1": c}
	b.e.net.Crash("client")
}

func (b *switchboard) config() ClientConfig {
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

// SS-17
func TestDialEndsItsSessionAfterARollback(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		b := &switchboard{e: e}
		b.point(portName(0), portName(0), portName(0))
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
		<-w.Events() // no reply has told it of the write

		b.point("none", "none", "none")
		must(t, e.Crash(0))
		must(t, restore())
		<-time.After(time.Second)
		must(t, e.Restart(e.ctx, 0))
		write(20)
		defer e.serveAs("restored", e.Member(0))()
		b.point("restored", "restored", "none")
		_, _, err = c.Get(e.ctx, "/")
		for _, err := range []error{err, c.Err()} {
			if zk.CodeOf(err) != zk.ErrSessionExpired || !errors.Is(err, zk.ErrOtherHistory) {
				t.Errorf("%v, want an expiry in another history", err)
			}
		}
	})
}

// SS-17, RS-13
func TestStrayAddressEndsNoSessionOnThePort(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		<-time.After(time.Second) // so that the stray's zxids are higher
		other, err := zk.Open(e.ctx, zk.Config{})
		must(t, err)
		defer other.Close()
		defer e.serveAs("stray", other)()
		b, ours := &switchboard{e: e}, portName(0)
		b.point(ours, ours, ours)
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
			b.point("stray", ours, "stray")
			_, _, dialed := c.Get(e.ctx, "/ours")
			_, _, opened := s.Get(e.ctx, "/ours")
			must(t, errors.Join(dialed, opened))
			<-time.After(5 * time.Second)
		}
		b.point("stray", "none", "none")
		<-time.After(5 * time.Minute)
		must(t, errors.Join(c.Err(), s.Err()))
	})
}

// A ZooKeeper client cannot be told more than "expired". It is once it has found no other server for its timeout (SS-17).
func TestStrangerIsSentAwayUntilItsTimeout(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		q := zkproto.ConnectRequest{Timeout: 10_000, LastZxid: 5, Session: 7, Password: make([]byte, zkproto.PasswordSize), HasReadOnly: true}
		for range 10 {
			if e.dial(0).connect(q) {
				t.Fatal("it has an answer before its timeout")
			}
			<-time.After(time.Second)
		}
		if r := e.dial(0); !r.connect(q) || r.session != 0 {
			t.Fatalf("no expiry, but the session %x", r.session)
		}
		if q.LastZxid++; e.dial(0).connect(q) {
			t.Fatal("it has found its ensemble meanwhile, and has an answer")
		}
		q.Session = 0
		if r := e.dial(0); !r.connect(q) || r.session == 0 {
			t.Fatal("it gets no new session")
		}
	})
}

func TestStrangersAreBounded(t *testing.T) {
	var s strangers
	for id := range int64(maxStrangers + 10) {
		s.stranded(&zkproto.ConnectRequest{Session: id})
	}
	if len(s.visits) != maxStrangers {
		t.Errorf("%d strangers", len(s.visits))
	}
}
