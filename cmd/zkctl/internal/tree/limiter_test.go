// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Concurrent readers share the rate, even after a pause.
func TestConcurrentReadersShareRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Limiter{perZnode: time.Millisecond}
		for range 2 {
			var read, most atomic.Int64
			began := time.Now()
			var readers sync.WaitGroup
			for range 8 {
				readers.Go(func() {
					for range 25 {
						if err := p.Wait(t.Context(), 50); err != nil {
							t.Error(err)
						}
						ahead := read.Add(50) - time.Since(began).Milliseconds()
						most.Store(max(most.Load(), ahead))
					}
				})
			}
			readers.Wait()
			if took := time.Since(began); took < 9800*time.Millisecond || took > 10*time.Second || most.Load() > 150 {
				t.Errorf("10,000 znodes in %v, and up to %d too early, want 9.8s to 10s, and at most 150", took, most.Load())
			}
			time.Sleep(time.Hour)
		}
		p.Reserve(1000)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := p.Wait(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a canceled wait: %v, want DeadlineExceeded", err)
		}
		if n := p.Allowance(10*time.Millisecond, 100); n != 10 {
			t.Errorf("%d znodes in 10 ms, want 10", n)
		}
	})
}
