// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"fmt"

	"github.com/zk/zk/internal/state"
)

// When a member leaves the ensemble, the state forgets it, and also forgets
// which of its batches have been applied. If the member joins again, an old
// batch must not be applied a second time. Each batch therefore carries the
// zxid at which its member joined. That zxid identifies one period of
// membership, called a stay, and the state accepts the batch only during that
// stay.
//
// The proposer sends no batch until it knows this zxid.

var errForgotten = fmt.Errorf("%w: the ensemble had forgotten this member, and the outcome with it",
	state.ErrUnavailable)

// Joined tells the proposer the zxid at which this member joined the ensemble,
// according to the member's state. The state machine calls it after each
// configuration and each snapshot.
//
// If that zxid differs from the one in the previous call, the member has joined
// the ensemble again, and batch numbers restart at 1. A batch that is still in
// flight is handled in one of two ways:
//
//   - If this member has seen every log entry since it sent the batch, it knows
//     that the batch was not applied, and sends it again.
//   - If this member has skipped entries by installing a snapshot, the batch
//     fails with an unknown outcome.
func (p *Proposer) Joined(at state.Zxid) {
	defer p.list()
	p.mu.Lock()
	if at == p.joined {
		p.mu.Unlock()
		return
	}
	p.joined, p.number, p.acked = at, 0, 0
	n := 0
	for i, b := range p.inflight.batches {
		if b.sawSnapshot {
			n = i + 1
		}
	}
	lost := p.dropLocked(n)
	for _, b := range p.inflight.batches {
		p.number++
		b.Joined, b.Number, b.Acked = at, p.number, 0
		b.Data = state.AppendBatch(nil, &b.Batch)
		b.void = b.sent
	}
	p.scheduleLocked()
	p.mu.Unlock()
	for _, b := range lost {
		b.fail(errForgotten)
	}
}
