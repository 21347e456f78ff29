// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/measure"
	"github.com/zk/zk/internal/state"
)

// Counters are written from everywhere. zk.Stats says what they mean.
type Counters struct {
	_ [0]func() // nobody compares them, which would take code in every program

	Linear, Writes, Failures, Forwards, Redrives, Frames, Packed atomic.Int64
	Committed                                                    atomic.Int64 // zxid, as the leader told it
	Waiting, SnapshotsSent, Expired, Reaped                      atomic.Int64
	Faults, Mismatches, NoSpace                                  atomic.Int64
	Loading, Loaded                                              atomic.Int64
	Latency, Commit, Apply, Propagation, Written, Snapshots      measure.Recorder[time.Duration]
	Proposals                                                    measure.Recorder[int64]
	Elections                                                    Elections
}

func (c *Counters) knowCommitted(z state.Zxid) {
	for have := c.Committed.Load(); int64(z) > have && !c.Committed.CompareAndSwap(have, int64(z)); have = c.Committed.Load() {
	}
}

// stopped counts what made the member stop by itself. To be removed is no fault.
func (c *Counters) stopped(err error) {
	if errors.Is(err, state.ErrNotMember) {
		return
	}
	c.Faults.Add(1)
	if errors.Is(err, state.ErrInconsistent) {
		c.Mismatches.Add(1)
	}
}

// Answered notes a write that has its outcome.
func (e *Ensemble) Answered(op string, bytes int, took time.Duration, code state.Code) {
	e.stats.Writes.Add(1)
	if code != 0 {
		e.stats.Failures.Add(1)
	}
	e.stats.Latency.Add(took)
	if hook := e.cfg.Hooks.OpDone; hook != nil {
		hook(OpInfo{Op: op, Bytes: bytes, Took: took, Forwarded: !e.Leading(), Code: code})
	}
}
