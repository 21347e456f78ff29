// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"runtime/debug"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage
	goleak.VerifyTestMain(m)
}

func TestServerServesOneSession(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	c := open(t, addr)
	c.want(0, zkproto.OpCreate, createBody("/a", "x", 0))
	p := c.want(0, zkproto.OpGetData, pathWatch("/a", false))
	if data := p.Buffer(); string(data) != "x" {
		t.Errorf("data %q, want %q", data, "x")
	}
	c.want(0, zkproto.OpPing, nil)
	c.want(0, zkproto.OpCloseSession, nil)
	c.wantClosed()
}

// A server that shuts down replies to the requests that it has read. The
// sessions stay alive (SS-5).
func TestShutdownAnswersPendingRequests(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		c, idle := e.open(0), e.open(0)
		c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
		const n = 100
		for i := range int32(n) {
			c.send(append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpSetData}.Append(nil), setBody("/e", "", -1)...))
		}
		synctest.Wait()
		must(t, e.servers[0].Shutdown(e.ctx))
		for i := range int32(n) {
			if p := c.reply(); p.Xid != i || p.Code != 0 {
				t.Fatalf("answer %x, want xid %d and code 0", p.raw, i)
			}
		}
		c.wantClosed()
		idle.wantClosed()
		d := e.attach(1, c, 0)
		d.want(0, zkproto.OpExists, pathWatch("/e", false))
		if _, err := e.net.Host("late").Dial(e.ctx, portName(0)); err == nil {
			t.Error("the port is still open")
		}
		must(t, e.servers[0].Shutdown(e.ctx)) // again
	})
}

// Serve fails without a member, without a TLS configuration that it needs, and
// after Close.
func TestServeFailsIfMisconfiguredOrClosed(t *testing.T) {
	l := memListener{newHost(t)}
	if err := (&Server{}).Serve(l); err != errNoMember {
		t.Error(err)
	}
	m := member(t, zk.Config{})
	if err := (&Server{Member: m}).ServeTLS(memListener{newHost(t)}); err != errNoTLS {
		t.Error(err)
	}
	if err := (&Server{Member: m, OnePort: true}).Serve(memListener{newHost(t)}); err != errNoTLS {
		t.Error(err)
	}
	s := &Server{Member: m}
	must(t, s.Close())
	if err := s.Serve(memListener{newHost(t)}); err != ErrServerClosed {
		t.Error(err)
	}
	if err := s.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
}

func newHost(t *testing.T) *memnet.Host {
	h := memnet.New(1).Host("port")
	t.Cleanup(func() { h.Close() })
	return h
}
