// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync/atomic"

	"github.com/zk/zk/internal/util/logging"
)

// maxCuts is how many consecutive transfers to a member may fail before a
// warning is logged. An ordinary restart of the peer interrupts one or two
// transfers.
const maxCuts = 2

// cuts counts the transfers of entries or snapshots to a member that have
// failed since the last successful transfer.
type cuts struct {
	count  atomic.Int32
	warned logging.Limit
}

// recordTransfer records the result of sending entries or a snapshot. It logs a
// warning if the member can be dialed but the transfers keep failing, as
// happens behind a proxy that limits their size. Heartbeats still get through
// in that situation, so without the warning the member would merely appear
// slow.
func (n *Net) recordTransfer(p *peer, err error) {
	if err == nil {
		p.cuts.count.Store(0)
		return
	}
	if timedOut(err) || isRemoteError(err) || p.raft.failed.Load() || n.ctx.Err() != nil || n.cfg.Stalled() {
		return // these failures are reported elsewhere
	}
	if p.cuts.count.Add(1) <= maxCuts {
		return
	}
	if _, ok := p.cuts.warned.Allow(); ok {
		n.cfg.Logger.Warn("transfers to peer keep failing", "peer", p.id, "err", err)
	}
}
