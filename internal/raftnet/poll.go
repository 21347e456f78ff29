// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// pollConnTTL is how long Poll reuses a connection. It limits how outdated the
// identity from the handshake can be, and how long it takes until a host name
// is resolved again.
const pollConnTTL = 30 * time.Second

// A pollConn is a connection that is kept for the next Poll of the same
// address.
type pollConn struct {
	*connection
	cluster string // the Identity.Cluster that this member announced in the handshake
	expires time.Time
}

// Poll is like [Net.CallAddr], for callers that call the same address
// repeatedly. A TLS handshake costs far more than a call, so Poll reuses the
// connection to an address for 30 s. The returned identity may therefore be up
// to 30 s old, unless [Net.HangUp] is called first. As with [Net.Call], a
// request may be delivered twice.
func (n *Net) Poll(ctx context.Context, addr string, kind byte, req []byte) ([]byte, Identity, error) {
	if err := n.checkRequest(kind, req); err != nil {
		return nil, Identity{}, err
	}
	cluster := n.cfg.Local().Cluster
	if cn, ok := n.takePollConn(addr); ok && cn.cluster != cluster {
		n.drop(cn.connection) // our identity has changed, and the peer must check it again
	} else if ok {
		resp, err := n.pollOn(ctx, cn, addr, kind, req)
		if err == nil {
			return resp, cn.remote, nil
		}
		if ctx.Err() != nil {
			return nil, Identity{}, err
		}
	}
	cn, remote, err := n.open(ctx, classCalls, "", target{addr: addr})
	if err != nil {
		return nil, remote, fmt.Errorf("raftnet: call %s: %w", addr, err)
	}
	kept := pollConn{cn, cluster, time.Now().Add(pollConnTTL)}
	n.spawn(func() { n.expirePollConn(addr, cn) })
	resp, err := n.pollOn(ctx, kept, addr, kind, req)
	return resp, remote, err
}

// pollOn makes a call on cn, and then keeps cn for the next Poll if it can be
// reused.
func (n *Net) pollOn(ctx context.Context, cn pollConn, addr string, kind byte, req []byte) ([]byte, error) {
	resp, err := cn.call(ctx, 0, kind, req, n.cfg.MaxFrame, false)
	if err != nil {
		n.drop(cn.connection)
		return nil, fmt.Errorf("raftnet: call %s: %w", addr, n.preferCause(ctx, err))
	}
	n.mu.Lock()
	_, taken := n.polled[addr]
	keep := !taken && time.Now().Before(cn.expires)
	if keep {
		n.polled[addr] = cn
	}
	n.mu.Unlock()
	if !keep {
		n.drop(cn.connection)
	}
	return resp, nil
}

// expirePollConn waits for pollConnTTL, and then closes cn if it is idle. If a
// poll is using cn at that time, pollOn closes it afterwards.
func (n *Net) expirePollConn(addr string, cn *connection) {
	wait.Sleep(n.ctx, pollConnTTL)
	n.mu.Lock()
	idle := n.polled[addr].connection == cn
	if idle {
		delete(n.polled, addr)
	}
	n.mu.Unlock()
	if idle {
		n.drop(cn)
	}
}

func (n *Net) takePollConn(addr string) (pollConn, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	cn, ok := n.polled[addr]
	delete(n.polled, addr)
	return cn, ok
}

// HangUp closes the idle connection that Poll keeps for addr, so that the next
// Poll performs a new handshake.
func (n *Net) HangUp(addr string) {
	if cn, ok := n.takePollConn(addr); ok {
		n.drop(cn.connection)
	}
}
