// SPDX-License-Identifier: Apache-2.0

package wait

import "time"

// maxPatience is the longest time for which a single write is delayed to wait
// for a second write.
const maxPatience = 500 * time.Microsecond

// Pairing decides whether to delay a single write briefly, so that it can be
// committed together with a second write that is likely to follow.
//
// One commit often triggers two writes. For example, when a lock changes hands,
// the old holder joins the wait queue again while the new holder makes its next
// write. If the first write is sent immediately, the second has to wait for the
// first one's whole commit round. So Pairing delays a single write if the
// previous single write was closely followed by another.
//
// The zero value delays no write.
type Pairing struct {
	patience time.Duration
	likely   bool
	optional Optional
}

// Patience is called when a single write has arrived, and returns how long that
// write should wait for a second one. Unless the result is 0, the caller must
// report the outcome of the wait to Waited.
func (p *Pairing) Patience() time.Duration {
	if !p.likely || p.optional.Skip() {
		return 0
	}
	return p.patience
}

// Waited records whether a second write arrived during the wait.
func (p *Pairing) Waited(came bool) { p.optional.Record(came) }

// WentAlone records a commit round that contained only one write, so that
// Patience can predict whether delaying the next single write is worthwhile.
// The round argument is how long the round took. The gap argument is the time
// from the start of the round until the next write arrived. If no write has
// arrived yet, pass the same value for both.
func (p *Pairing) WentAlone(round, gap time.Duration) {
	p.patience = min(round/2, maxPatience)
	p.likely = gap < p.patience
}
