// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/transport/memnet"
)

// The next leader knows how long a member has been unreachable, unless that
// report is stale. Only reports from the leader count (D38).
func TestNextLeaderInheritsUnreachableMembers(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		c.Close()
		gone := time.Now()
		time.Sleep(40 * time.Second)
		if err := a.Membership.Transfer(ctx, "op", "b"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pollEvery)
		l := b.leadership.Load()
		last, _ := l.contacts.LastContact("c")
		if off := last.Sub(gone).Abs(); off > 2*pollEvery {
			t.Errorf("the next leader's last contact is off by %v, want at most %v", off, 2*pollEvery)
		}

		was := a.health.unreachable.Load()
		lie := appendUnreachable(nil, map[string]time.Time{"b": gone}, time.Now())
		a.handle(ctx, c.peers.identity(), kindHealth, lie)
		if now := a.health.unreachable.Load(); now != was && !now.lastContact["b"].IsZero() {
			t.Error("a report from a follower was accepted")
		}
		a.handle(ctx, b.peers.identity(), kindHealth, []byte{200, 1})
		if a.health.unreachable.Load() != nil {
			t.Error("a truncated report was accepted")
		}
	})
	now := time.Unix(1000, 0)
	told := appendUnreachable(nil, map[string]time.Time{"x": now.Add(-time.Hour)}, now)
	r := codec.NewReader(told)
	var h health
	h.unreachable.Store(readUnreachable(&r, now))
	if p := h.inherit(now.Add(autopilot.StableAfter - 1))["x"]; p != now.Add(-time.Hour) {
		t.Errorf("it has received %+v, want %v", p, now.Add(-time.Hour))
	}
	if p := h.inherit(now.Add(autopilot.StableAfter))["x"]; !p.IsZero() {
		t.Errorf("a stale report is still used: %+v", p)
	}
}
