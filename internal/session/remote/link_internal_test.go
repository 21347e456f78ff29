// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A reply just after an outage may carry a time from before it (E9).
func TestOldReplyDoesNotSetTimeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, before := new(Link), time.Now().UnixMilli()
		l.noteLocked(1, before)
		time.Sleep(time.Minute)
		l.noteLocked(2, before)
		if lag := time.Since(l.Now()); lag != 0 {
			t.Errorf("the time is behind by %v, want 0", lag)
		}
	})
}

// A caller whose reply and cancellation come together is not expected afterwards.
func TestCallThatIsAnsweredAndCanceledLeavesNoDelay(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	l, cn := &Link{calls: map[uint64]*call{}}, &connection{Conn: new(Conn)}
	for range 100 { // select takes either case
		c := &call{Request: Request{Kind: KindGet}}
		l.startLocked(c)
		l.handleReply(cn, &Reply{ID: c.ID})
		l.await(ctx, c)
	}
	if cn.expected != 0 {
		t.Errorf("requests wait for %d callers, want none", cn.expected)
	}
}
