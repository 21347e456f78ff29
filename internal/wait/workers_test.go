// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// The bubble also fails if a goroutine outlives Wait.
func TestWorkersRunAllAtOnceAndEndWithWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3 * maxIdleWorkers
		var w Workers
		var running atomic.Int32
		finish := make(chan struct{})
		for range n {
			w.Go(func() {
				running.Add(1)
				<-finish
				running.Add(-1)
			})
		}
		synctest.Wait()
		if running.Load() != n {
			t.Errorf("%d functions run, want %d", running.Load(), n)
		}
		for range n - 1 {
			finish <- struct{}{}
		}
		synctest.Wait()
		if len(w.idle) != maxIdleWorkers {
			t.Errorf("%d goroutines are kept, want %d", len(w.idle), maxIdleWorkers)
		}
		go func() {
			synctest.Wait()
			close(finish)
		}()
		w.Wait()
		if running.Load() != 0 {
			t.Error("Wait has returned while a function runs")
		}
	})
}

func TestWorkersReuseAGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Workers
		defer w.Wait()
		allocations := testing.AllocsPerRun(100, func() {
			w.Go(func() {})
			synctest.Wait()
		})
		if allocations > 0 {
			t.Errorf("a function takes %v allocations, want none", allocations)
		}
	})
}
