// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// valueSize is the size of the values that most benchmarks write.
const valueSize = 128

// repeat is the load driver of the benchmarks. Each caller is a goroutine that
// calls do again and again, until do fails or more returns false. The calls of
// all callers are numbered together, from 0.
func repeat(callers int, more func(call int) bool, do func(caller, call int) error) error {
	var calls atomic.Int64
	var all sync.WaitGroup
	errs := make([]error, callers)
	for c := range callers {
		all.Go(func() {
			for {
				call := int(calls.Add(1) - 1)
				if !more(call) {
					return
				}
				if err := do(c, call); err != nil {
					errs[c] = err
					return
				}
			}
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}

// forEach shares the calls of do with 0 to n-1 among the callers.
func forEach(n, callers int, do func(i int) error) error {
	return repeat(callers, func(i int) bool { return i < n }, func(_, i int) error { return do(i) })
}

// drive shares b.N calls among the callers, and reports their rate in unit.
func drive(b *testing.B, callers int, unit string, do func(caller, call int) error) {
	b.Helper()
	b.ResetTimer()
	err := repeat(callers, func(call int) bool { return call < b.N }, do)
	b.StopTimer()
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), unit)
}

// driveTimed is drive, and also reports how long a call takes.
func driveTimed(b *testing.B, callers int, unit string, do func(caller int) error) {
	b.Helper()
	took := make([]time.Duration, b.N)
	drive(b, callers, unit, func(caller, call int) error {
		began := time.Now()
		err := do(caller)
		took[call] = time.Since(began)
		return err
	})
	b.ReportMetric(percentile(took, 50), "p50-ms")
	b.ReportMetric(percentile(took, 99), "p99-ms")
}

// reportSpread reports the median and the longest of some durations.
func reportSpread(b *testing.B, name string, took []time.Duration) {
	b.ReportMetric(percentile(took, 50), name+"-p50-ms")
	b.ReportMetric(percentile(took, 100), name+"-max-ms")
}

// percentile sorts the durations, and returns their pth percentile in ms.
func percentile(took []time.Duration, p int) float64 {
	slices.Sort(took)
	return millis(took[min(len(took)*p/100, len(took)-1)])
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
