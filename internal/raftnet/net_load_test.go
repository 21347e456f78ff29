// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/memnet"
)

const lap = 2 * time.Second

// busyHost sends everything one lap late.
type busyHost struct {
	*memnet.Host
	ctx context.Context
}

func (h busyHost) Addr() net.Addr { return nil }

func (h busyHost) Accept() (net.Conn, error) {
	c, err := h.Host.Accept()
	return busyConn{c, h.ctx}, err
}

func (h busyHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.Host.Dial(ctx, addr)
	return busyConn{c, h.ctx}, err
}

type busyConn struct {
	net.Conn
	ctx context.Context
}

func (c busyConn) Write(p []byte) (int, error) {
	wait.Sleep(c.ctx, lap)
	return c.Conn.Write(p)
}

func TestTLSHandshakesAllowForBusyHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meter, network, secret := new(load.Meter), memnet.New(1), transport.NewSecret()
		go meter.Run(t.Context(), func() { wait.Sleep(t.Context(), lap) }, func() {})
		time.Sleep(3 * lap)
		open := func(id string) *Net {
			h := busyHost{network.Host(id), t.Context()}
			tr, err := secret.Wrap(id, h, h.Dial)
			testkit.Must(t, err)
			n, _ := member(t, newHub(), id, func(c *Config) { c.Transport, c.Load = tr, meter })
			return n
		}
		open("b")
		_, err := open("a").Probe(t.Context(), "b")
		testkit.Must(t, err)

		stranger, err := network.Host("stranger").Dial(t.Context(), "b")
		testkit.Must(t, err)
		stranger.SetDeadline(time.Now().Add(openTimeout + load.MaxAllowance))
		if _, err := stranger.Read([]byte{0}); err != io.EOF {
			t.Errorf("a silent stranger got %v, want io.EOF", err)
		}
	})
}
