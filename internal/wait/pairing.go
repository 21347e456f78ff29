// SPDX-License-Identifier: Apache-2.0

package wait

import "time"

// maxPatience is how long a lone write waits at most.
const maxPatience = 500 * time.Microsecond

// Pairing decides whether a lone write waits for a second one. One commit often
// prompts two writes: the old holder of a lock joins the queue again, and the new
// one goes on. If the first leaves at once, the second waits for its whole round.
// So a write waits if the last lone one was closely followed. The zero value lets
// none wait.
type Pairing struct {
	patience time.Duration
	likely   bool
	optional Optional
}

// Patience returns how long the lone write that has come should wait. Unless that
// is 0, the caller must report the result to Waited.
func (p *Pairing) Patience() time.Duration {
	if !p.likely || p.optional.Skip() {
		return 0
	}
	return p.patience
}

// Waited notes whether the second write has come in time.
func (p *Pairing) Waited(came bool) { p.optional.Record(came) }

// WentAlone learns from a round with one write. The next write came gap after the
// round had begun; if it has not come yet, gap is the round's duration.
func (p *Pairing) WentAlone(round, gap time.Duration) {
	p.patience = min(round/2, maxPatience)
	p.likely = gap < p.patience
}
