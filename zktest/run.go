// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// Run opens an ensemble with the given number of members inside a
// testing/synctest bubble, and calls fn with it:
//
//	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
//		...
//	})
//
// When fn returns, Run closes all members, and the test fails if any goroutine
// is left running. As in any bubble, fn must not call t.Run, t.Parallel or
// t.Deadline. The members log to the test's output, unless cfg.Base.Logger is
// set.
//
// # Simulated time
//
// Time is simulated in the bubble, so a session expiry or an election takes
// almost no real time. A long sleep still costs CPU time, because every
// heartbeat during the sleep is simulated. To reach a job that is due hours
// later, call [Cluster.Advance] instead of sleeping. The context that fn
// receives times out after one simulated hour, not counting the time that
// Advance skips.
//
// Do not use real sockets in fn, such as an httptest server or a database
// connection. Even one socket stops the simulated clock, which makes the test
// hang. If your code needs real sockets, call [Open] instead of Run. Outside a
// bubble, the ensemble runs in real time.
func Run(t *testing.T, members int, cfg Config, fn func(t *testing.T, ctx context.Context, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Hour)
		t.Cleanup(cancel) // runs after the cleanup below has closed the Cluster
		if cfg.Base.Logger == nil {
			cfg.Base.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
		}
		c, err := Open(ctx, members, cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		})
		fn(t, ctx, c)
	})
}
