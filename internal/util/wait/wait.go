// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Sleep waits for d. It returns false if ctx is canceled first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// UntilTick returns the time until the wall clock reaches the next multiple of
// the given interval. If periodic loops sleep for this long, they all wake at
// the same moment. That saves CPU time, because waking an idle process costs
// far more than most periodic work does.
func UntilTick(every time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(every).Add(every).Sub(now)
}

// Tick sleeps for [UntilTick]. It returns false if ctx is canceled first.
func Tick(ctx context.Context, every time.Duration) bool { return Sleep(ctx, UntilTick(every)) }

// Backoff returns how long to pause before another attempt to find a leader.
// The pause doubles with each attempt, from 5 ms up to 100 ms.
func Backoff(attempt int) time.Duration {
	return min(5*time.Millisecond<<min(attempt, 5), 100*time.Millisecond)
}

// Signal wakes the goroutine that receives from c, which must have capacity 1.
// It never blocks, and does nothing if a signal is already pending.
func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Cause returns an error that wraps both ctx.Err() and context.Cause(ctx), so
// that errors.Is matches either of them.
func Cause(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// Optional is an exponential backoff for a speculative wait, one that may turn
// out to be useless. After a useless wait, the caller skips the next
// opportunity to wait. After further useless waits it skips 3, then 7, and so
// on, up to 63. A wait that pays off resets the backoff. The zero value skips
// nothing.
type Optional struct{ backoff, skips int }

// Skip is called on each occasion for the wait, and reports whether to skip the
// wait this time.
func (o *Optional) Skip() bool {
	skip := o.skips > 0
	o.skips = max(o.skips-1, 0)
	return skip
}

// Record records whether a wait has paid off.
func (o *Optional) Record(paid bool) {
	o.backoff = min(2*o.backoff+1, 63)
	if paid {
		o.backoff = 0
	}
	o.skips = o.backoff
}
