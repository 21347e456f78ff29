// SPDX-License-Identifier: Apache-2.0

package measure

import (
	"math/bits"
	"sync/atomic"
)

// Summary sums up measurements of one quantity: how long something took, how
// large it was, how many there were. Quantiles may be up to 25% too low.
// Without a measurement, all fields are 0.
type Summary[T ~int64] struct {
	Count               int64
	Sum, Min, Max       T
	P50, P95, P99, P999 T
}

// Recorder collects measurements for a Summary. The zero value is ready for
// use, and takes 2 KiB. It is safe for concurrent use, and takes no lock.
type Recorder[T ~int64] struct {
	buckets  [recorderBuckets]atomic.Int64
	sum, max atomic.Int64
	min      atomic.Int64 // the minimum plus one; 0 while there is none
	last     atomic.Int64
}

// recorderBuckets is enough for every int64: four for each power of two.
const recorderBuckets = 4 * 63

// Add counts one measurement; one below 0 counts as 0.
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

// restart forgets the measurements before v, which has made the sum overflow. A
// thousand callers that always wait get there in about a hundred days. The count
// goes with the sum, so means stay right, and Prometheus sees a usual reset.
func (r *Recorder[T]) restart(v int64) {
	for i := range r.buckets {
		r.buckets[i].Store(0)
	}
	r.sum.Store(v)
}

// Last returns the measurement added last, -1 while there is none.
func (r *Recorder[T]) Last() T {
	if r.min.Load() == 0 {
		return -1
	}
	return T(r.last.Load())
}

// Summary sums up what was added. A measurement that comes meanwhile may be in
// one field and not yet in another.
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

// Histogram counts measurements by powers of two, as zk.Histogram describes.
type Histogram[T ~int64] struct {
	Counts [recorderBuckets / 4]int64
	Sum    T
}

// Histogram counts what was added. A measurement that comes meanwhile may be in
// one field and not yet in the other.
func (r *Recorder[T]) Histogram() Histogram[T] {
	h := Histogram[T]{Sum: T(max(r.sum.Load(), 0))}
	for i := range r.buckets {
		h.Counts[i/4] += r.buckets[i].Load()
	}
	return h
}

// bucketOf steps by a quarter of a power of two.
func bucketOf(v int64) int {
	u := uint64(max(v, 1))
	n := bits.Len64(u) - 1
	i := 4 * n
	if n >= 2 {
		i += int(u>>(n-2)) & 3
	}
	return i
}

// bucketFloor is the least value of a bucket.
func bucketFloor(i int) int64 {
	n := i / 4
	if n < 2 {
		return 1 << n
	}
	return int64(4+i%4) << (n - 2)
}
