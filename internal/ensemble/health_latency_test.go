// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"testing"
	"testing/synctest"
	"time"
)

// The disk latency covers only recent writes, and one slow write does not
// change it.
func TestDiskLatencyIsRecentMedian(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p diskLatency
		says := func(want time.Duration) {
			t.Helper()
			if got := p.median(); got != want {
				t.Errorf("%v, want %v", got, want)
			}
		}
		says(0)
		p.add(0)
		says(1) // a latency of zero still counts as known
		for range 8 {
			p.add(3 * time.Millisecond)
		}
		p.add(time.Second)
		says(3 * time.Millisecond)
		time.Sleep(latencyWindow - 1)
		p.add(time.Minute)
		says(3 * time.Millisecond)
		time.Sleep(time.Nanosecond)
		says(time.Minute)
		for range len(p.last) {
			p.add(4 * time.Millisecond)
		}
		says(4 * time.Millisecond)
		time.Sleep(latencyWindow)
		says(0)
		for _, took := range [...]time.Duration{9, 1, 7, 2} {
			p.add(took)
		}
		says(7)
	})
}
