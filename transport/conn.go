// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/zk/zk/internal/socket"
)

// connection is a net.Conn that its transport knows of.
type connection struct {
	net.Conn
	t       *Transport
	inbound bool
	secured bool // it came as TLS
	once    sync.Once
	err     error // what closing has said; set by once
}

// track registers c. Once the transport is closed, or if too many are open, it
// closes c and returns nil.
func (t *Transport) track(c net.Conn, inbound bool) *connection {
	_, secured := c.(socket.Secured)
	c = socket.Guard(c)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || inbound && t.inbound >= t.limits.accepted {
		socket.Abort(c)
		return nil
	}
	cn := &connection{Conn: c, t: t, inbound: inbound, secured: secured}
	t.open[cn] = struct{}{}
	if inbound {
		t.inbound++
	}
	return cn
}

// Close closes the connection; closing again returns the same.
func (cn *connection) Close() error {
	cn.once.Do(func() {
		cn.t.mu.Lock()
		delete(cn.t.open, cn)
		if cn.inbound {
			cn.t.inbound--
		}
		cn.t.mu.Unlock()
		cn.err = socket.Abort(cn.Conn)
	})
	return cn.err
}

// Unwrap lets package socket find the socket.
func (cn *connection) Unwrap() net.Conn { return cn.Conn }

// NeedsNoGuard tells socket.Guard that it has seen the connection below.
func (cn *connection) NeedsNoGuard() {}

// asConn returns cn for the caller of Dial or Accept. A connection that was
// already TLS must still look like it, or the caller would skip the check of
// the peer's identity.
func (cn *connection) asConn() net.Conn {
	if cn.secured {
		return &secureConn{connection: cn, conn: cn.Conn.(socket.Secured)}
	}
	return cn
}

// secureConn is a connection that is TLS by itself.
type secureConn struct {
	*connection
	conn socket.Secured
}

// HandshakeContext completes the handshake, if that has not been done.
func (cn *secureConn) HandshakeContext(ctx context.Context) error {
	return cn.conn.HandshakeContext(ctx)
}

// ConnectionState completes the handshake, within its timeout, and returns its
// outcome. If it failed there are no certificates in it.
func (cn *secureConn) ConnectionState() tls.ConnectionState {
	ctx, cancel := cn.t.withHandshakeTimeout(cn.t.life)
	defer cancel()
	if cn.conn.HandshakeContext(ctx) != nil {
		return tls.ConnectionState{} // Read fails too
	}
	return cn.conn.ConnectionState()
}
