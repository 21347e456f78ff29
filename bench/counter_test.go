// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"strconv"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/zk/zk/recipes"
)

// BenchmarkCounter adds to one counter from 64 goroutines on each of three
// members, with fsync on, and reports the latency of an addition (CNT-L1).
// etcd's client has no counter, so it uses transactions that retry after a
// conflict.
func BenchmarkCounter(b *testing.B) {
	const workers = 64 * members
	b.Run("zk", func(b *testing.B) {
		ms := openZK(b, members)
		var counters []*recipes.Counter
		for _, m := range ms {
			counters = append(counters, recipes.NewCounter(m, "/counter"))
		}
		before := ms[0].Applied()
		driveTimed(b, workers, "additions/s", func(w int) error {
			_, _, err := counters[w%members].Add(b.Context(), 1)
			return err
		})
		n, err := counters[0].Get(b.Context())
		if err != nil || n < int64(b.N) {
			b.Errorf("%d after %d additions, %v; want at least %d", n, b.N, err, int64(b.N))
		}
		b.ReportMetric(float64(ms[0].Applied()-before)/float64(b.N), "writes/op")
	})
	b.Run("etcd", func(b *testing.B) {
		clients := openEtcd(b)
		driveTimed(b, workers, "additions/s", func(w int) error {
			_, err := concurrency.NewSTM(clients[w%members], func(tx concurrency.STM) error {
				n, _ := strconv.Atoi(tx.Get("/counter"))
				tx.Put("/counter", strconv.Itoa(n+1))
				return nil
			})
			return err
		})
	})
}
