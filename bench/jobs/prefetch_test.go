// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// BenchmarkPrefetch prints what prefetching and batches gain. The two sides of a
// row take turns, and the first round only warms them up.
func BenchmarkPrefetch(b *testing.B) {
	const backlog = 25_000
	systems := slices.Concat(startZK(b), startNATS(b))
	named := func(name string) system {
		return systems[slices.IndexFunc(systems, func(s system) bool { return s.name == name })]
	}
	type side func(b *testing.B) (rate float64)
	drains := func(name string, workers, jobs int) side {
		return func(b *testing.B) float64 { return named(name).drain(b, workload{workers, jobs, 0}) }
	}
	sleeps := func(name string) side {
		return func(b *testing.B) float64 { return named(name).drain(b, workload{8, backlog / 5, time.Millisecond}) }
	}
	fills := func(name string, batch, jobs int) side {
		return func(b *testing.B) float64 {
			return fill(b, named(name).open(b, fmt.Sprint("q", queues.Add(1))), jobs, 1, batch)
		}
	}
	const members, clients, nats = "zk, prefetching", "zk's clients, prefetching", "NATS, prefetching"
	var table strings.Builder
	for _, row := range []struct {
		name, rival string
		ours, other side
	}{
		{"64 workers on members", nats, drains(members, 64, backlog), drains(nats, 64, backlog)},
		{"the same without Times", nats, drains(withoutTimes, 64, backlog), drains(nats, 64, backlog)},
		{"64 workers on clients", nats, drains(clients, 64, backlog), drains(nats, 64, backlog)},
		{"1 worker on a member", nats, drains(members, 1, backlog), drains(nats, 1, backlog)},
		{"the same with 1,000 jobs", nats, drains(members, 1, 1000), drains(nats, 1, 1000)},
		{"8 workers, jobs of 1 ms", nats, sleeps(members), sleeps(nats)},
		{"the same again", "without Prefetch", sleeps(members), sleeps("zk")},
		// A rate does not depend on the backlog, so the slow sides have a shorter one.
		{"64 workers without Prefetch", "NATS", drains("zk", 64, backlog/5), drains("NATS", 64, backlog/5)},
		{"1 producer of batches", "single jobs", fills("zk", batchSize, backlog), fills("zk", 1, backlog/25)},
		{"1 producer of batches on a client", "NATS", fills("zk's clients", batchSize, backlog), fills("NATS", batchSize, backlog)},
	} {
		b.Run(row.name, func(b *testing.B) {
			var ours, other []float64
			for range 1 + *rounds {
				ours, other = append(ours, row.ours(b)), append(other, row.other(b))
			}
			us, them := warmMedian(ours), warmMedian(other)
			fmt.Fprintf(&table, "| %s | %.0f | %s | %.0f | %.2f |\n", row.name, us, row.rival, them, us/them)
		})
	}
	fmt.Printf("\n| | jobs a second | compared with | jobs a second | ratio |\n|---|--:|---|--:|--:|\n%s", &table)
}
