// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// After a sync the session lasts for two thirds of its timeout, even if its
// member stops before the next heartbeat (SS-37).
func TestSyncConfirmsLease(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		l := e.leader()
		host := (l + 1) % 3
		c := e.open(host)
		timeout := time.Duration(c.timeout) * time.Millisecond
		time.Sleep(timeout * 3 / 4)
		c.want(0, zkproto.OpSync, path("/"))
		must(t, e.Crash(host))
		time.Sleep(timeout * 2 / 3)
		_, err := e.Member(l).Ephemerals(e.ctx, zk.SessionID(c.session))
		must(t, err)
	})
}

// A client that reconnects with a shorter timeout keeps the longer one (SS-4).
func TestReconnectKeepsTimeout(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		c, d := e.open(0), e.dial(1)
		q := zkproto.ConnectRequest{Timeout: c.timeout / 2, Session: c.session, Password: c.password, HasReadOnly: true}
		if !d.connect(q) || d.timeout != c.timeout {
			t.Errorf("the timeout went from %d to %d ms", c.timeout, d.timeout)
		}
	})
}
