// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// Run opens an ensemble for one test, in a testing/synctest bubble. Time is
// simulated there, so an expiry or an election takes almost no real time. But
// every heartbeat is simulated too, so a long sleep costs processor time. To
// reach a job that is due hours later, call Cluster.Advance and do not sleep.
// ctx ends after a simulated hour, not counting what Advance skips.
//
// One real socket, as of httptest or a database, stops the simulated clock, and the
// test hangs. Test such code with [Open], which runs in real time outside a bubble.
//
// When fn has returned, Run closes all members, and anything that is still
// running fails the test. The members log to the test's output, unless cfg has
// a Logger. In fn do not call t.Run, t.Parallel and t.Deadline, as in every
// bubble.
//
//	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
//		...
//	})
func Run(t *testing.T, members int, cfg Config, fn func(t *testing.T, ctx context.Context, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Hour)
		t.Cleanup(cancel) // after Close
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
