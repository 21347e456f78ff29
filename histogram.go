// SPDX-License-Identifier: Apache-2.0

package zk

import "time"

// Histogram counts measurements by their size. The difference between two histograms
// describes the time between them, which the quantiles of a [Summary] cannot. When Sum
// would overflow, it starts again, together with Counts.
type Histogram[T ~int64] struct {
	// Counts[i] has the measurements from 1<<i to just below twice that. Counts[0]
	// also has those of 0.
	Counts [63]int64
	Sum    T
}

// Histogram counts what was added. A measurement that arrives meanwhile may be in one
// field and not yet in the other.
func (r *Recorder[T]) Histogram() Histogram[T] { return Histogram[T](r.r.Histogram()) }

// WriteHistogram has the measurements of [Member.WriteTimes].
func (m *Member) WriteHistogram() Histogram[time.Duration] {
	return Histogram[time.Duration](m.stats.Latency.Histogram())
}

// LogWriteHistogram has the measurements of [Stats.LogWrites].
func (m *Member) LogWriteHistogram() Histogram[time.Duration] {
	return Histogram[time.Duration](m.stats.Written.Histogram())
}
