// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"math"
	"time"

	"github.com/zk/zk"
)

// These are the upper bounds of the histograms' buckets. An entry n stands for
// 2^n nanoseconds. A zk.Histogram also has its bounds at powers of two, so the
// exported counts are exact. Do not change a bound, because users' queries may
// refer to it.
var (
	writeBounds = []int{18, 20, 21, 22, 23, 24, 25, 26, 27, 28, 30, 32, 34} // 0.26 ms to 17 s
	runBounds   = []int{20, 22, 24, 26, 28, 30, 32, 34, 36, 38, 40, 42, 44} // 1 ms to 4.9 hours
)

// bucket is a cumulative histogram bucket: it counts all measurements up to its
// upper bound, which is in seconds.
type bucket struct {
	seconds float64
	count   int64
}

// histogram returns a histogram metric for the measurements in h, with the
// given bucket bounds. The name, help text and labels come from the first
// argument.
func histogram(to metric, h zk.Histogram[time.Duration], bounds []int) metric {
	to.kind, to.value = bucketed, h.Sum.Seconds()
	for i, n := range h.Counts {
		if len(bounds) > 0 && bounds[0] == i {
			to.buckets = append(to.buckets, bucket{math.Ldexp(1, i) / float64(time.Second), to.count})
			bounds = bounds[1:]
		}
		to.count += n
	}
	to.buckets = append(to.buckets, bucket{math.Inf(1), to.count})
	return to
}
