// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync/atomic"
	"time"
)

// breaks records the last time that a connection to a member was found broken,
// during either a call or a handshake. Timeouts and refused dials do not count
// as breaks. The zero value means that no connection has broken.
type breaks struct{ last atomic.Pointer[time.Time] }

func (b *breaks) add() { b.last.Store(new(time.Now())) }

// BrokeWithin reports whether a connection to a member has broken within the last d.
func (n *Net) BrokeWithin(id string, d time.Duration) bool {
	last := n.peer(id).breaks.last.Load()
	return last != nil && time.Since(*last) < d
}
