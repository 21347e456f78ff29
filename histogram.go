// SPDX-License-Identifier: Apache-2.0

package zk

import "time"

// Histogram counts measurements in buckets whose bounds are powers of two. To
// get the distribution for a period, subtract the Histogram taken at its start
// from the one taken at its end. The quantiles of a [Summary] cannot be
// subtracted in this way.
//
// If the total of the measurements would overflow the Sum field, both Sum and
// Counts are reset.
type Histogram[T ~int64] struct {
	// Counts[i] is the number of measurements that are at least 1<<i and less
	// than 1<<(i+1). Counts[0] also includes measurements of 0.
	Counts [63]int64
	Sum    T
}

// Histogram returns a histogram of the measurements added so far. If another
// goroutine is adding a measurement during the call, the result may include
// that measurement in only one of Counts and Sum.
func (r *Recorder[T]) Histogram() Histogram[T] { return Histogram[T](r.r.Histogram()) }

// WriteHistogram returns the write latencies of [Member.WriteTimes] as a
// histogram.
func (m *Member) WriteHistogram() Histogram[time.Duration] {
	return Histogram[time.Duration](m.stats.Latency.Histogram())
}

// LogWriteHistogram returns the disk write times of [Stats.LogWrites] as a
// histogram.
func (m *Member) LogWriteHistogram() Histogram[time.Duration] {
	return Histogram[time.Duration](m.stats.Written.Histogram())
}
