// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync/atomic"
	"time"
)

// passTime is the longest time after the opening of a barrier for which a
// member delays its shutdown, so that the other participants can pass the
// barrier too. They need a few round trips for that.
const passTime = time.Second

// Barriers records when a barrier or a latch recipe last opened for a session
// of one member. The member's graceful shutdown uses it to let the other
// participants pass first (D85). The zero value means that none has opened.
type Barriers struct {
	opened atomic.Pointer[time.Time]
}

// WhilePassing returns the context for the phase of a shutdown that waits for
// other participants to pass a barrier. The context expires passTime after a
// barrier last opened, so it has usually expired already. If ctx has a
// deadline, this phase gets at most half of the remaining time, which leaves
// the other half for the rest of the shutdown.
func (b *Barriers) WhilePassing(ctx context.Context) (context.Context, context.CancelFunc) {
	var rest time.Duration
	if opened := b.opened.Load(); opened != nil {
		rest = passTime - time.Since(*opened)
	}
	if end, ok := ctx.Deadline(); ok {
		rest = min(rest, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, rest)
}

type barriersKey struct{}

// WithBarriers returns a context that carries b. Calls to BarrierOpened with
// that context, or one derived from it, are recorded in b.
func WithBarriers(ctx context.Context, b *Barriers) context.Context {
	return context.WithValue(ctx, barriersKey{}, b)
}

// BarrierOpened tells a session's member that a barrier or a latch is opening
// now. The lease parameter is a context obtained from that session, through
// which the member is found. If the session belongs to a client rather than a
// member, BarrierOpened does nothing.
func BarrierOpened(lease context.Context) {
	if b, ok := lease.Value(barriersKey{}).(*Barriers); ok {
		b.opened.Store(new(time.Now()))
	}
}
