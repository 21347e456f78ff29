// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"runtime/metrics"
	"testing"
	"time"
)

// usage is what a process has used, in the order of usageNames.
type usage [5]float64

const usageNames = "µs of CPU | thread switches | new goroutines | allocations | bytes allocated"

func usageSoFar() usage {
	cpu, switches := kernelUsage()
	samples := []metrics.Sample{
		{Name: "/sched/goroutines-created:goroutines"},
		{Name: "/gc/heap/allocs:objects"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(samples)
	used := usage{float64(cpu.Microseconds()), switches}
	for i, s := range samples {
		used[2+i] = float64(s.Value.Uint64())
	}
	return used
}

func (u usage) since(before usage) usage {
	for i := range u {
		u[i] -= before[i]
	}
	return u
}

// usagePerCall adds up the processes of the tallies.
func usagePerCall(tallies []tally) (each usage) {
	calls := 0
	for _, t := range tallies {
		calls += t.Calls
	}
	for _, t := range tallies {
		for i, n := range t.Used {
			each[i] += n / float64(calls)
		}
	}
	return each
}

// BenchmarkUsage prints what a small write costs the three processes of zk
// together, and those of the floor.
func BenchmarkUsage(b *testing.B) {
	systems := startContestants(b, "zk", "floor")
	fmt.Printf("\n| for each write | | %s |\n|---|---|--:|--:|--:|--:|--:|\n", usageNames)
	for _, w := range workloads[:4] {
		for _, r := range systems {
			_, tallies := r.run(b, w, 0, 2*time.Second)
			fmt.Printf("| %s | %s", w.name, r.name)
			for _, n := range usagePerCall(tallies) {
				fmt.Printf(" | %.1f", n)
			}
			fmt.Println(" |")
		}
	}
}
