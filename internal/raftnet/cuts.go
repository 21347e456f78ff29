// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync/atomic"

	"github.com/zk/zk/internal/logging"
)

// maxCuts is how many transfers in a row may fail without a warning. A restart of the peer
// cuts one or two.
const maxCuts = 2

// cuts counts the transfers to a member that have failed since the last good one.
type cuts struct {
	count  atomic.Int32
	warned logging.Limit
}

// recordTransfer takes the outcome of sending entries or a snapshot. It warns if a member can
// be dialled, but the transfers keep failing, as behind a proxy that limits their size.
// Heartbeats still pass then, so the member would only seem slow.
func (n *Net) recordTransfer(p *peer, err error) {
	if err == nil {
		p.cuts.count.Store(0)
		return
	}
	if timedOut(err) || isRemoteError(err) || p.raft.failed.Load() || n.ctx.Err() != nil || n.cfg.Stalled() {
		return // these have their own reports
	}
	if p.cuts.count.Add(1) <= maxCuts {
		return
	}
	if _, ok := p.cuts.warned.Allow(); ok {
		n.cfg.Logger.Warn("transfers to peer keep failing", "peer", p.id, "err", err)
	}
}
