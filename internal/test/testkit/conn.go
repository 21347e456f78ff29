// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"context"
	"net"
	"time"
)

// BareConn wraps a connection so that it offers only the minimum that zk
// requires of a transport's connections. It ignores deadlines, and has no
// addresses. Its Close method blocks until the context Until is done, and only
// then closes the wrapped connection.
type BareConn struct {
	net.Conn
	Until context.Context
}

func (BareConn) SetDeadline(time.Time) error      { return nil }
func (BareConn) SetReadDeadline(time.Time) error  { return nil }
func (BareConn) SetWriteDeadline(time.Time) error { return nil }
func (BareConn) LocalAddr() net.Addr              { return nil }
func (BareConn) RemoteAddr() net.Addr             { return nil }

func (c BareConn) Close() error {
	<-c.Until.Done()
	return c.Conn.Close()
}
