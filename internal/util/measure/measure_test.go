// SPDX-License-Identifier: Apache-2.0

package measure

import (
	"math"
	"sync"
	"testing"
	"time"
)

// A summary has a count, a sum, the extremes and quantiles (OP-20).
func TestRecorderSummarizesValues(t *testing.T) {
	var r Recorder[time.Duration]
	if got := r.Summary(); got != (Summary[time.Duration]{}) || r.Last() != -1 {
		t.Errorf("nothing was added: %+v, last %v; want an empty summary and -1", got, r.Last())
	}
	var all sync.WaitGroup
	for i := range 10 {
		all.Go(func() {
			for v := i; v < 1000; v += 10 {
				r.Add(time.Duration(v + 1))
			}
		})
	}
	all.Wait()
	got := r.Summary()
	if got.Count != 1000 || got.Sum != 500500 || got.Min != 1 || got.Max != 1000 {
		t.Errorf("got %+v, want 1000 values from 1 to 1000", got)
	}
	for _, q := range []struct {
		have time.Duration
		want int64
	}{{got.P50, 500}, {got.P95, 950}, {got.P99, 990}, {got.P999, 999}} {
		if v := int64(q.have); v > q.want || v < q.want*3/4 {
			t.Errorf("a quantile is %d, want %d or a little less", v, q.want)
		}
	}
	r.Add(7)
	if r.Last() != 7 {
		t.Errorf("the last is %v, want 7", r.Last())
	}
	r.Add(-1)
	if got := r.Summary(); got.Min != 0 || got.Count != 1002 {
		t.Errorf("after a negative value: %+v, want Min 0 and Count 1002", got)
	}
}

// Every quantile of a single value is that value, and every value has a bucket.
func TestEveryValueHasBucket(t *testing.T) {
	for _, v := range []int64{0, 1, 2, 3, 4, 5, 7, 8, 1000, 1<<40 + 1, math.MaxInt64} {
		var r Recorder[int64]
		r.Add(v)
		if got := r.Summary(); got.P50 != v || got.P999 != v || got.Count != 1 {
			t.Errorf("%d: got %+v, want that one value in all quantiles", v, got)
		}
		if i := bucketOf(v); v > 0 && (bucketFloor(i) > v || i+1 < recorderBuckets && v >= 8 && bucketFloor(i+1) <= v) {
			t.Errorf("%d is in bucket %d, from %d; want the bucket that holds it", v, i, bucketFloor(i))
		}
	}
}

func TestRecorderStartsAgainWhenItsSumOverflows(t *testing.T) {
	var r Recorder[int64]
	r.Add(math.MaxInt64 - 5)
	r.Add(5)
	if s := r.Summary(); s.Count != 2 || s.Sum != math.MaxInt64 {
		t.Errorf("at the end: got %+v, want both measurements", s)
	}
	r.Add(3)
	r.Add(4)
	if s := r.Summary(); s.Count != 2 || s.Sum != 7 {
		t.Errorf("beyond it: got %+v, want the last two", s)
	}
}
