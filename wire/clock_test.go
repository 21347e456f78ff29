// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// A member whose wall clock is set ahead keeps its clients, also those that have nothing to say at that moment (SS-36).
func TestClockSetAheadKeepsClients(t *testing.T) {
	var ahead atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	bubble(t, 3, zktest.Config{Base: zk.Config{Now: now}}, nil, func(t *testing.T, e *ensemble) {
		var clients []*raw
		for i := range 3 {
			clients = append(clients, e.open(i))
		}
		for range 10 {
			ahead.Add(int64(time.Hour))
			time.Sleep(4 * time.Second) // beyond the margin, and what the server grants those whose sessions are suspended
			for _, c := range clients {
				c.call(zkproto.OpPing, nil)
			}
		}
	})
}
