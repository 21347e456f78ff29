// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync/atomic"
	"time"
)

// passTime is how long the others at a barrier get to pass it too. They need a few round trips.
const passTime = time.Second

// Barriers knows when a barrier or a latch has last opened for one member (D85). The zero
// value knows of none.
type Barriers struct {
	opened atomic.Pointer[time.Time]
}

// WhilePassing returns a context for the part of a shutdown that waits for others to pass.
// It ends passTime after the last opening, so usually it has ended already. It leaves half of
// ctx's time to the rest of the shutdown.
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

// WithBarriers returns a context for which BarrierOpened tells b.
func WithBarriers(ctx context.Context, b *Barriers) context.Context {
	return context.WithValue(ctx, barriersKey{}, b)
}

// BarrierOpened tells the member of a session that a barrier or a latch opens now. lease is a
// context of that session. For a client it does nothing.
func BarrierOpened(lease context.Context) {
	if b, ok := lease.Value(barriersKey{}).(*Barriers); ok {
		b.opened.Store(new(time.Now()))
	}
}
