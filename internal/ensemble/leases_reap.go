// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync/atomic"

	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// reapBatch is how many znodes the leader reaps in one tick (DM-83).
const reapBatch = 1000

// reapWhileLeading deletes overdue znodes until the leadership ends.
func (s *Leases) reapWhileLeading(l *leadership) {
	for wait.Sleep(l.ctx, s.node.cfg.ReapInterval) {
		for after := ""; wait.Sleep(l.ctx, lease.Tick); {
			if after = s.reap(l, after); after == "" {
				break
			}
		}
	}
}

// reap proposes to delete overdue containers and TTL znodes, from a path on. It
// returns where to resume, or "" at the end.
func (s *Leases) reap(l *leadership, after string) string {
	var due []state.Overdue
	effectiveNow := l.clock.effectiveNow()
	s.node.machine.Read(func(st *state.State) { due, after = st.Overdues(after, reapBatch, effectiveNow) })
	for _, z := range due {
		var count *atomic.Int64
		if z.TTL {
			count = &s.stats.Reaped
		}
		s.propose(l, state.Request{Kind: state.ReqReap, Path: z.Path, Token: z.Token, Term: l.term}, count)
	}
	return after
}
