// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A read-only client uses a member without a quorum, and moves to one that has
// a quorum (SS-26 to SS-30).
func TestReadOnlyClientMovesToWritableServer(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(s *Server) { s.ReadOnly = true }, func(t *testing.T, e *ensemble) {
		addr, other := portName(0), portName(1)
		e.Isolate(0)
		eventually(t, "a read-only member", func() bool { return e.servers[0].state.now() == servingReadOnly })
		if got := e.dial(0).word("isro"); got != "ro" {
			t.Fatalf("isro: %q, want %q", got, "ro")
		}
		short, cancel := context.WithTimeout(e.ctx, time.Second)
		defer cancel()
		_, err := Dial(short, ClientConfig{Servers: []string{addr}, Dial: e.dialClient})
		want(t, err, zk.ErrUnavailable)

		// At first the client can only reach the read-only member.
		way := newGate()
		dial := func(ctx context.Context, a string) (net.Conn, error) {
			if a == other {
				if err := way.wait(ctx); err != nil {
					return nil, err
				}
			}
			return e.dialClient(ctx, a)
		}
		way.block()
		c, err := Dial(e.ctx, ClientConfig{Servers: []string{addr, other}, ReadOnly: true, Dial: dial})
		must(t, err)
		defer c.Close()
		if !c.ReadOnly() {
			t.Fatal("the client is not read-only, want it to be")
		}
		first := c.ID()
		_, _, err = c.Get(e.ctx, "/")
		must(t, err)
		_, err = c.Create(e.ctx, "/x", nil, zk.Persistent)
		want(t, err, zk.ErrNotReadOnly)
		way.unblock()
		eventually(t, "a server that writes", func() bool { return c.Server() == other && c.State() == zk.StateActive })
		if c.ID() == first || c.ReadOnly() {
			t.Errorf("session %v, read-only: %v; want a new one that writes", c.ID(), c.ReadOnly())
		}
		_, err = c.Create(e.ctx, "/x", nil, zk.Persistent)
		must(t, err)
	})
}
