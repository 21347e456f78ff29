// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"math"
	"testing"
)

func TestMeanLatencySurvivesOverflow(t *testing.T) {
	l := latency{count: math.MaxInt64/10 - 1, sum: (math.MaxInt64/10 - 1) * 10}
	for range 3 {
		l.add(10)
		if got := l.avg(); got != 10 {
			t.Errorf("the mean is %v, want 10ns", got)
		}
	}
}
