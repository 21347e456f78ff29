// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
)

// meter counts what the pods of a fleet do on the network.
type meter struct {
	dials  atomic.Int64 // of all pods
	bySlot sync.Map     // of *podTraffic
}

// podTraffic counts a pod's dials and writes as messages, and its bytes in both directions.
type podTraffic struct{ messages, bytes atomic.Int64 }

func (m *meter) attach(slot int, cfg *zk.Config) {
	cfg.Transport = meteredTransport{cfg.Transport, &m.dials, m.of(slot)}
}

func (m *meter) of(slot int) *podTraffic {
	traffic, _ := m.bySlot.LoadOrStore(slot, new(podTraffic))
	return traffic.(*podTraffic)
}

type meteredTransport struct {
	zk.Transport
	dials   *atomic.Int64
	traffic *podTraffic
}

func (t meteredTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	t.dials.Add(1)
	t.traffic.messages.Add(1)
	return t.wrap(t.Transport.Dial(ctx, addr))
}

func (t meteredTransport) Accept() (net.Conn, error) { return t.wrap(t.Transport.Accept()) }

func (t meteredTransport) wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return meteredConn{c, t.traffic}, nil
}

type meteredConn struct {
	net.Conn
	traffic *podTraffic
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.traffic.bytes.Add(int64(n))
	return n, err
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.traffic.messages.Add(1)
	c.traffic.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// NeedsNoGuard tells socket.Guard that this connection behaves like a socket.
func (c meteredConn) NeedsNoGuard() {}
