// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"context"
	"net"
	"time"
)

// BareConn does the least that zk asks of a connection. It has no deadlines and no
// addresses, and Close does nothing but wait until Until ends.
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
