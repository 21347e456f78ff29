// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/transport/memnet"
)

// A leadership's first zxid is the voters' time: not the log's, and not that of one wrong clock (DM-39).
func TestRangeBeginsAtTheVotersTime(t *testing.T) {
	for _, wrong := range []time.Duration{-time.Hour, time.Hour} {
		inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, _ *member) {
			network.Slow("a", "c", 20*time.Millisecond) // so the clock that decides comes late
			for _, to := range []string{"b", "a", "c"} {
				<-time.After(time.Minute)
				began := time.Now()
				if err := b.Membership.Transfer(ctx, "op", to); err != nil {
					t.Fatal(err)
				}
				if err := a.write(ctx, "/x-"); err != nil {
					t.Fatal(err)
				}
				if at := time.UnixMicro(int64(a.zxid())); at.Sub(began).Abs() > time.Second {
					t.Errorf("%s leads from %v on, and its zxids begin at %v; want at most 1s between them", to, began, at)
				}
			}
		}, func(p *plan) {
			if p.ID == "a" {
				p.Now = func() time.Time { return time.Now().Add(wrong) }
			}
		})
	}
}
