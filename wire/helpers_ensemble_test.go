// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// ensemble is an ensemble in virtual time whose members all serve clients, over
// a network in memory.
type ensemble struct {
	*zktest.Cluster
	t       *testing.T
	ctx     context.Context
	net     *memnet.Network
	servers []*Server
	dials   int
}

type memListener struct{ *memnet.Host }

type memAddr string

func (memAddr) Network() string  { return "memory" }
func (a memAddr) String() string { return string(a) }

func (l memListener) Addr() net.Addr { return memAddr(l.Host.Addr()) }

// bubble runs fn on an ensemble; change sets what differs from a Server's defaults.
func bubble(t *testing.T, members int, cfg zktest.Config, change func(*Server), fn func(t *testing.T, e *ensemble)) {
	t.Helper()
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		e := &ensemble{Cluster: cl, t: t, ctx: ctx, net: memnet.New(1)}
		ended := make(chan error, members)
		defer func() {
			for _, s := range e.servers {
				s.Close()
				wantStopped(t, <-ended)
			}
		}()
		for i := range members {
			s := &Server{Member: cl.Member(i), Logger: slog.New(slog.DiscardHandler)}
			if change != nil {
				change(s)
			}
			e.servers = append(e.servers, s)
			go func() { ended <- s.Serve(memListener{e.net.Host(portName(i))}) }()
			eventually(t, "serving", func() bool { return s.state.now() == servingAll })
		}
		fn(t, e)
	})
}

func portName(i int) string { return fmt.Sprint("port", i) }

// dial connects to the port of member i.
func (e *ensemble) dial(i int) *rawClient {
	e.t.Helper()
	e.dials++
	nc, err := e.net.Host(fmt.Sprint("client", e.dials)).Dial(e.ctx, portName(i))
	must(e.t, err)
	r := newRawClient(e.t, nc)
	r.waitLimit = 30 * time.Minute
	return r
}

// dialClient is a ClientConfig.Dial for the ensemble's network.
func (e *ensemble) dialClient(ctx context.Context, addr string) (net.Conn, error) {
	return e.net.Host("client").Dial(ctx, addr)
}

// listen runs serve on another address of the ensemble's network, until its
// server is closed. The address has the host of the tests' certificates.
func (e *ensemble) listen(port int, serve func(net.Listener) error) string {
	addr := fmt.Sprint("127.0.0.1:", port)
	go serve(memListener{e.net.Host(addr)})
	synctest.Wait()
	return addr
}

func (e *ensemble) open(i int) *rawClient {
	e.t.Helper()
	r := e.dial(i)
	if !r.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) || r.session == 0 {
		e.t.Fatal("the connect request got no session, want one")
	}
	return r
}

func (e *ensemble) leader() int {
	e.t.Helper()
	l, err := e.Leader(e.ctx)
	must(e.t, err)
	return l
}

// attach takes over r's session at the port of member i.
func (e *ensemble) attach(i int, r *rawClient, seen int64) *rawClient {
	e.t.Helper()
	d := e.dial(i)
	if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: r.session, Password: r.password, LastZxid: seen,
		HasReadOnly: true}) || d.session != r.session {
		e.t.Fatalf("not attached: %+v, want session %#x", d, r.session)
	}
	return d
}
