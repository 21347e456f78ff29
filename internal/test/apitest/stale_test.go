// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A session says that it is stale long before its lease ends, also on a client
// of the member that is cut off.
func TestSessionIsStaleWithItsMember(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		lead, err := c.Leader(ctx)
		must(t, err)
		at := (lead + 1) % 3
		own, err := c.Member(at).NewSession(ctx, zk.SessionConfig{Timeout: 40 * time.Second})
		must(t, err)
		r, err := c.Client(ctx, "client", at)
		must(t, err)
		far, err := r.NewSession(ctx, zk.SessionConfig{Timeout: 40 * time.Second})
		must(t, err)
		after := func(d time.Duration, stale bool) {
			t.Helper()
			time.Sleep(d)
			for _, s := range []*zk.Session{own, far} {
				if s.Stale() != stale || s.State() != zk.StateActive {
					t.Fatalf("after %v, on a client %v: stale %v, %v; want %v and active", d, s == far, s.Stale(), s.State(), stale)
				}
			}
		}
		after(0, false)
		after(time.Second, false)
		c.Isolate(at)
		after(10*time.Second, true)
		c.Heal()
		after(20*time.Second, false)
		must(t, own.Close())
		if !own.Stale() {
			t.Error("a closed session is not stale")
		}
	})
}
