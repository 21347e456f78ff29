// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"fmt"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// The state forgets members that have left, and with them which of their
// batches it has applied. So a batch names the member's stay in the ensemble,
// by the zxid at which it joined, and counts only during that stay. No batch is
// sent before the member knows of one.

var errForgotten = fmt.Errorf("%w: the ensemble had forgotten this member, and the outcome with it",
	state.ErrUnavailable)

// Joined reports the stay that this member's state shows. The state machine calls
// it after each configuration and each snapshot.
//
// In a new stay the numbers begin anew. If this member has seen every entry since
// it sent a batch in flight, that was not applied and is sent again. Otherwise
// its outcome is unknown.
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
		wait.Signal(p.rejoined)
	}
	p.mu.Unlock()
	for _, b := range lost {
		b.fail(errForgotten)
	}
}
