// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// useDNS makes every name lead to 127.0.0.1, until the test stores "fails" or
// "hangs". It replaces the process's resolver, so the test must not be parallel.
func useDNS(t *testing.T) (state *atomic.Value) {
	addr, stop, err := testproc.ServeNames(func(_ string, kind uint16) ([][]byte, bool) {
		const ipv4 = 1
		if kind != ipv4 {
			return nil, true
		}
		return [][]byte{{127, 0, 0, 1}}, true
	})
	must(t, err)
	state, before := new(atomic.Value), net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before; stop() })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		switch state.Load() {
		case "hangs":
			<-ctx.Done()
			return nil, ctx.Err()
		case "fails":
			return nil, errors.New("the name server is down")
		}
		return net.Dial("udp", addr)
	}}
	return state
}

// A name that the client has never dialled leads on while the DNS fails or hangs
// (RS-15).
func TestDialerOutlastsTheDNS(t *testing.T) {
	testsize.SkipByDefault(t, "it waits for a DNS that hangs")
	dns := useDNS(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	names := []string{"works.test.:" + port, "fails.test.:" + port, "hangs.test.:" + port}
	d := &tcpDialer{servers: func() []string { return names }}
	for _, name := range names {
		now, _, _ := strings.Cut(name, ".")
		dns.Store(now)
		patience := waitLimit
		if now == "hangs" {
			patience = 2 * time.Second
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		nc, err := d.dial(ctx, name)
		cancel()
		if err != nil {
			t.Fatalf("the DNS %s: %v", now, err)
		}
		nc.Close()
	}
}

// reusedPort is an address that passes from one server to another.
type reusedPort struct {
	net.Listener
	name   string
	server atomic.Pointer[Server]
	calls  atomic.Int64 // since it last changed hands
	conns  chan net.Conn
}

// handover is the listener of one server at a reusedPort.
type handover struct {
	*reusedPort
	closed chan struct{}
}

func (h handover) Accept() (net.Conn, error) {
	select {
	case nc := <-h.conns:
		h.calls.Add(1)
		return nc, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h handover) Close() error { close(h.closed); return nil }

func newReusedPort(t *testing.T) *reusedPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	_, port, _ := net.SplitHostPort(l.Addr().String())
	p := &reusedPort{Listener: l, name: "app.test.:" + port, conns: make(chan net.Conn)}
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			select {
			case p.conns <- nc:
			case <-t.Context().Done():
				nc.Close()
			}
		}
	}()
	return p
}

// serve breaks all connections, and leads new ones to m.
func (p *reusedPort) serve(t *testing.T, m *zk.Member) {
	s := &Server{Member: m, Logger: slog.New(slog.DiscardHandler)}
	t.Cleanup(func() { s.Close() })
	if before := p.server.Swap(s); before != nil {
		before.Close()
	}
	p.calls.Store(0)
	go s.Serve(handover{p, make(chan struct{})})
}

// Another ensemble at a remembered address ends no session. Once the DNS leads
// there too, it does (RS-13, RS-15).
func TestRememberedAddressNeverMovesAClient(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	ours, theirs := member(t, zk.Config{}), member(t, zk.Config{})
	for _, how := range []string{"Servers", "Discover", "Dial"} {
		t.Run(how, func(t *testing.T) {
			testsize.LongUnless(t, how != "Discover")
			dns, port := useDNS(t), newReusedPort(t)
			port.serve(t, ours)
			cfg := ClientConfig{Servers: []string{port.name}, Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)}
			if how == "Discover" {
				cfg.Servers, cfg.Discover = nil, discover.Names(port.name)
			}
			var s interface {
				Err() error
				Sync(context.Context) error
			}
			if how == "Dial" {
				c, err := Dial(t.Context(), cfg)
				must(t, err)
				defer c.Detach()
				s = c
			} else {
				r, err := Open(t.Context(), cfg)
				must(t, err)
				defer r.Close()
				s, err = r.Session(t.Context())
				must(t, err)
			}

			// The client of Dial has seen no zxid, so it is told at once that its
			// session has expired, as by Apache ZooKeeper.
			dns.Store("fails")
			port.serve(t, theirs)
			enough := int64(9) // one more than ends a session of Open
			if how == "Dial" {
				enough = 2
			}
			eventually(t, "further attempts", func() bool { return port.calls.Load() >= enough || s.Err() != nil })
			port.serve(t, ours)
			must(t, s.Sync(t.Context()))
			if how == "Dial" {
				return // it has seen a zxid now, and would be sent away for its timeout
			}

			dns.Store("works")
			port.serve(t, theirs)
			eventually(t, "the session's end", func() bool { return s.Err() != nil })
		})
	}
}
