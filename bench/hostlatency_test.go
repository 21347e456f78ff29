// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
)

// hostObject takes 160 bytes, with what it points to and the pointer to it.
type hostObject struct {
	name string
	data []byte
}

// BenchmarkHostLatency measures what collecting garbage beside a tree costs the host's
// own requests. One arrives every millisecond, and allocates 80 KiB. The host has 80 MB
// of objects of its own, which the collector marks too. Run it with -benchtime 1x.
func BenchmarkHostLatency(b *testing.B) {
	own := make([]*hostObject, 500_000)
	for i := range own {
		own[i] = &hostObject{name: fmt.Sprintf("customer-%015d", i), data: make([]byte, 80)}
	}
	defer runtime.KeepAlive(own)
	for _, znodes := range []int{0, 100_000, 1_000_000} {
		b.Run(fmt.Sprint(znodes), func(b *testing.B) {
			m, err := zk.Open(b.Context(), zk.Config{Dir: b.TempDir(), Logger: slog.New(slog.DiscardHandler)})
			testkit.Must(b, err)
			defer m.Close()
			fillThousands(b, m, znodes/1000)
			runtime.GC()

			var response atomic.Pointer[[1024]byte] // keeps the allocations on the heap
			var requests sync.WaitGroup
			took, began := make([]time.Duration, 10_000), time.Now()
			for i := range took {
				arrives := began.Add(time.Duration(i) * time.Millisecond)
				time.Sleep(time.Until(arrives))
				requests.Go(func() {
					for range 80 {
						response.Store(new([1024]byte))
					}
					took[i] = time.Since(arrives)
				})
			}
			requests.Wait()
			b.ReportMetric(percentile(took, 99), "p99-ms")
			b.ReportMetric(0, "ns/op")
		})
	}
}
