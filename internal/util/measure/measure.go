// SPDX-License-Identifier: Apache-2.0

package measure

import (
	"math/bits"
	"sync/atomic"
)

// Summary holds statistics about the measurements of one quantity, such as a
// duration, a size or a count. The quantiles are approximate, and may be up to
// 25% too low. If there are no measurements, all fields are 0.
type Summary[T ~int64] struct {
	Count               int64
	Sum, Min, Max       T
	P50, P95, P99, P999 T
}

// Recorder collects measurements for a [Summary] or a [Histogram]. The zero
// value is ready to use, and occupies 2 KiB. A Recorder is safe for concurrent
// use, and takes no lock.
type Recorder[T ~int64] struct {
	buckets  [recorderBuckets]atomic.Int64
	sum, max atomic.Int64
	min      atomic.Int64 // the minimum plus one, or 0 before the first measurement
	last     atomic.Int64
}

// recorderBuckets is the number of buckets in a Recorder. There are four for
// each power of two, which covers every positive int64.
const recorderBuckets = 4 * 63

// Add records one measurement. A negative measurement is recorded as 0.
func (r *Recorder[T]) Add(measured T) {
	v := max(int64(measured), 0)
	if sum := r.sum.Add(v); sum < 0 && sum-v >= 0 {
		r.restart(v)
	}
	r.buckets[bucketOf(v)].Add(1)
	r.last.Store(v)
	for have := r.max.Load(); v > have && !r.max.CompareAndSwap(have, v); have = r.max.Load() {
	}
	for have := r.min.Load(); (have == 0 || v < have-1) && !r.min.CompareAndSwap(have, v+1); have = r.min.Load() {
	}
}

// restart is called when adding the measurement v has made the sum overflow. It
// clears the counts, and starts the sum again at v. Overflows do occur: with a
// thousand callers that are always waiting, the sum of their wait times
// overflows in about a hundred days.
//
// The counts are reset together with the sum, so that averages remain correct,
// and Prometheus sees an ordinary counter reset.
func (r *Recorder[T]) restart(v int64) {
	for i := range r.buckets {
		r.buckets[i].Store(0)
	}
	r.sum.Store(v)
}

// Last returns the most recent measurement, or -1 if there has been none.
func (r *Recorder[T]) Last() T {
	if r.min.Load() == 0 {
		return -1
	}
	return T(r.last.Load())
}

// Summary returns statistics about the measurements so far. A measurement that
// is added concurrently may be reflected in some fields but not yet in others.
func (r *Recorder[T]) Summary() Summary[T] {
	var n [recorderBuckets]int64
	s := Summary[T]{Sum: T(max(r.sum.Load(), 0)), Min: T(max(r.min.Load()-1, 0)), Max: T(r.max.Load())}
	for i := range r.buckets {
		n[i] = r.buckets[i].Load()
		s.Count += n[i]
	}
	quantile := func(q float64) T {
		rank := int64(q * float64(s.Count))
		for i := range n {
			rank -= n[i]
			if rank < 0 {
				return min(max(T(bucketFloor(i)), s.Min), s.Max)
			}
		}
		return s.Max
	}
	s.P50, s.P95, s.P99, s.P999 = quantile(.5), quantile(.95), quantile(.99), quantile(.999)
	return s
}

// Histogram counts measurements in buckets whose bounds are powers of two. See
// zk.Histogram for the details.
type Histogram[T ~int64] struct {
	Counts [recorderBuckets / 4]int64
	Sum    T
}

// Histogram returns a histogram of the measurements so far. A measurement that
// is added concurrently may be reflected in only one of Counts and Sum.
func (r *Recorder[T]) Histogram() Histogram[T] {
	h := Histogram[T]{Sum: T(max(r.sum.Load(), 0))}
	for i := range r.buckets {
		h.Counts[i/4] += r.buckets[i].Load()
	}
	return h
}

// bucketOf returns the index of the bucket for v. The range between two
// consecutive powers of two is divided into four buckets of equal width.
func bucketOf(v int64) int {
	u := uint64(max(v, 1))
	n := bits.Len64(u) - 1
	i := 4 * n
	if n >= 2 {
		i += int(u>>(n-2)) & 3
	}
	return i
}

// bucketFloor returns the lower bound of bucket i.
func bucketFloor(i int) int64 {
	n := i / 4
	if n < 2 {
		return 1 << n
	}
	return int64(4+i%4) << (n - 2)
}
