// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/measure"
)

// Counters holds a member's statistics, which all parts update. zk.Stats
// documents what they mean.
type Counters struct {
	proposer.Stats

	Linear, Writes, Failures, Forwards                      atomic.Int64
	Committed                                               atomic.Int64 // the highest zxid reported by a leader
	Waiting, SnapshotsSent, Expired, Reaped                 atomic.Int64
	Faults, Mismatches, NoSpace                             atomic.Int64
	Loading, Loaded                                         atomic.Int64
	Latency, Commit, Apply, Propagation, Written, Snapshots measure.Recorder[time.Duration]
	Proposals                                               measure.Recorder[int64]
	Elections                                               Elections

	reapingSince [state.ExpiringClasses]atomic.Pointer[time.Time] // nil while no znode is due for deletion
}

func (c *Counters) knowCommitted(z state.Zxid) {
	for {
		if have := c.Committed.Load(); int64(z) <= have || c.Committed.CompareAndSwap(have, int64(z)) {
			return
		}
	}
}

// stopped updates the fault counters when the member stops by itself with err.
// Being removed from the ensemble does not count as a fault.
func (c *Counters) stopped(err error) {
	if errors.Is(err, state.ErrNotMember) {
		return
	}
	c.Faults.Add(1)
	if errors.Is(err, state.ErrInconsistent) {
		c.Mismatches.Add(1)
	}
}
