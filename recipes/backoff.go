// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff makes your own loops wait between attempts, exponentially and with full jitter. Recipes do not need it, because they
// are woken when there is something to do. The zero value waits from 10 ms up to 1 s. It is a plain value without state, and safe
// for concurrent use. It says when to try again, not whether: something that may have been applied (zk.MaybeApplied) could happen
// twice.
type Backoff struct {
	Base time.Duration // bound of the first wait; 0 or less: 10 ms
	Max  time.Duration // bound of every wait; 0 or less: 1 s; at least Base
}

// Wait waits before the next attempt. The time is random, between 0 and Base doubled attempt times, and at most Max. The first
// attempt is 0, and a negative one counts as 0. It returns early with ctx's error, or its cause.
func (b Backoff) Wait(ctx context.Context, attempt int) error {
	if err := checkContext(ctx, "backoff", ""); err != nil {
		return err
	}
	t := time.NewTimer(jitter(b.bound(attempt)))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}

func (b Backoff) bound(attempt int) time.Duration {
	if b.Base <= 0 {
		b.Base = 10 * time.Millisecond
	}
	if b.Max <= 0 {
		b.Max = time.Second
	}
	b.Max = max(b.Max, b.Base)
	for ; attempt > 0 && b.Base < b.Max; attempt-- {
		b.Base += min(b.Base, b.Max-b.Base)
	}
	return b.Base
}

// jitter returns a random duration below d.
func jitter(d time.Duration) time.Duration { return rand.N(d) }
