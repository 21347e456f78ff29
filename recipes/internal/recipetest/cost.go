// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// Price is what a call costs on all members together.
type Price struct {
	Entries int64 // of the log
	Writes  int64 // requests to change something
	Rounds  int64 // of messages, to read what is current
	Watches int64 // added by the call
	Reads   int64 // of this member's state
	Scanned int64 // siblings and children that were scanned
}

// Spend returns what fn costs all members, including its immediate effects.
func Spend(t *testing.T, ctx context.Context, c *zktest.Cluster, fn func()) Price {
	t.Helper()
	HoldClients(c)
	defer MoveClients(c)
	total := func() (p Price) {
		testkit.Must(t, c.Quiesce(ctx))
		synctest.Wait()
		p.Entries = int64(c.Member(0).Applied())
		for i := range c.Len() {
			st := c.Member(i).Stats()
			p.Writes, p.Rounds, p.Watches = p.Writes+st.Writes, p.Rounds+st.LinearReads, p.Watches+st.Watches
			p.Reads, p.Scanned = p.Reads+st.Reads, p.Scanned+st.Scanned
		}
		return p
	}
	before := total()
	fn()
	after := total()
	return Price{
		after.Entries - before.Entries, after.Writes - before.Writes, after.Rounds - before.Rounds,
		after.Watches - before.Watches, after.Reads - before.Reads, after.Scanned - before.Scanned,
	}
}

// AllocatedBy returns how many bytes the process allocates while fn runs.
func AllocatedBy(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
