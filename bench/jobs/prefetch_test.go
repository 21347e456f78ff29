// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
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
		return func(b *testing.B) float64 { return named(name).drain(b, workload{workers, jobs}) }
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
		// A rate does not depend on the backlog, so the slow sides have a shorter one.
		{"1 worker on a member", "without Prefetch", drains(members, 1, backlog), drains("zk", 1, backlog/10)},
		{"1 worker on a client", "without Prefetch", drains(clients, 1, backlog), drains("zk's clients", 1, backlog/10)},
		{"64 workers on members", nats, drains(members, 64, backlog), drains(nats, 64, backlog)},
		{"64 workers on clients", nats, drains(clients, 64, backlog), drains(nats, 64, backlog)},
		{"64 workers without Prefetch", "NATS", drains("zk", 64, backlog), drains("NATS", 64, backlog)},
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
