// SPDX-License-Identifier: Apache-2.0

package rig

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
)

// OlderPeers returns a member's network in which the peers that isOld selects
// report the format before state.NewestFormat in their answers to health polls.
func OlderPeers(t zk.Transport, isOld func(addr string) bool) zk.Transport {
	return olderPeers{t, isOld}
}

type olderPeers struct {
	zk.Transport
	isOld func(addr string) bool
}

func (t olderPeers) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := t.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &olderConn{Conn: c, isOld: func() bool { return t.isOld(addr) }}, nil
}

type olderConn struct {
	net.Conn
	isOld  func() bool
	polled atomic.Bool
}

// A frame begins with the length of its body in four bytes, and its kind. The
// answer to a health poll continues with a status and the format.
const (
	kindAt, newestAt = 4, 6
	healthPoll       = 9
)

func (c *olderConn) Write(p []byte) (int, error) {
	c.polled.Store(len(p) > kindAt && p[kindAt] == healthPoll && int(binary.BigEndian.Uint32(p)) == len(p)-kindAt-1)
	return c.Conn.Write(p)
}

func (c *olderConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.polled.Swap(false) && n > newestAt && p[newestAt] >= state.NewestFormat && c.isOld() {
		p[newestAt] = state.NewestFormat - 1
	}
	return n, err
}
