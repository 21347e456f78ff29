// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"runtime"
	"testing"
	"time"
)

// randomWrites keeps an ensemble busy with callers that do not write again as
// soon as they have their results. A member that waits for such callers in
// order to fill a batch only delays the other writes.
var randomWrites = workload{name: "8,000 writes a second, at random", op: "write", callers: 6, rate: 8000}

// BenchmarkArrivals reports the median and the 99th percentile of the latencies of randomWrites, for callers on members
// and on Go clients. Three members run on this machine with fsync on, and the two kinds of caller take turns.
func BenchmarkArrivals(b *testing.B) {
	if runtime.GOOS != "linux" {
		b.Skip("SKIPPED: the arrivals need Linux's precise timers")
	}
	systems := startContestants(b, "zk", "zk's clients")
	takeTurns(b, randomWrites, 1, time.Second, systems) // the warm-up
	scores := takeTurns(b, randomWrites, 6, time.Second, systems)
	for name, callers := range map[string]string{"zk": "members", "zk's clients": "clients"} {
		b.ReportMetric(millis(quantileOf(scores[name].tallies, 0.5)), callers+"-p50-ms")
		b.ReportMetric(millis(quantileOf(scores[name].tallies, 0.99)), callers+"-p99-ms")
	}
}

func TestRandomWritesHaveLatencies(t *testing.T) {
	for _, r := range startContestants(t, "zk", "zk's clients") {
		if got := quantileOf(r.try(t, randomWrites, 0), 0.5); got <= 0 {
			t.Errorf("%s: the median is %v, want more than 0", r.name, got)
		}
	}
}
