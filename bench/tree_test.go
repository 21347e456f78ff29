// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/zk/zk"
)

// fillThousands creates n thousand znodes, and takes a snapshot.
func fillThousands(b *testing.B, m *zk.Member, n int) {
	s, err := m.Session(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	for i := range n {
		ops := []zk.Op{zk.OpCreate(fmt.Sprintf("/%06d", i), nil, zk.Persistent)}
		for j := range 999 {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/%06d/%06d", i, j), make([]byte, valueSize), zk.Persistent))
		}
		if _, err := s.Txn(b.Context(), ops...); err != nil {
			b.Fatal(err)
		}
	}
	if err := m.Compact(b.Context()); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkTree fills a member with b.N thousand znodes of 128 bytes. It
// measures the size of a znode in memory and in a snapshot, and the time to
// restart the member: -benchtime 1000x for a million.
func BenchmarkTree(b *testing.B) {
	ctx := context.Background()
	cfg := zk.Config{Dir: b.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	heap := func() float64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		b.Fatal(err)
	}
	before := heap()
	fillThousands(b, m, b.N)
	znodes := float64(b.N) * 1000
	b.ReportMetric((heap()-before)/znodes, "B/znode")
	if err := m.Close(); err != nil {
		b.Fatal(err)
	}
	disk := 0.0
	err = filepath.WalkDir(filepath.Join(cfg.Dir, "snapshots"), func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var info os.FileInfo
			if info, err = d.Info(); err == nil {
				disk += float64(info.Size())
			}
		}
		return err
	})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(disk/znodes, "disk-B/znode")
	began := time.Now()
	m, err = zk.Open(ctx, cfg)
	if err == nil {
		err = m.Ready(ctx)
	}
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(time.Since(began).Seconds(), "s/restart")
	if err := m.Close(); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(0, "ns/op")
}

// BenchmarkMemory fills a member with b.N times 100 KiB of values, and then overwrites all of them three times. It reports the live heap and the
// processor time of a garbage collection once the member is idle, and the largest live heap during the updates: -benchtime 1000x.
func BenchmarkMemory(b *testing.B) {
	for _, size := range []int{100, 100 << 10} {
		for _, storage := range []string{"memory", "dir"} {
			b.Run(fmt.Sprintf("%dB/%s", size, storage), func(b *testing.B) {
				cfg := zk.Config{Logger: slog.New(slog.DiscardHandler)}
				if storage == "dir" {
					cfg.Dir = b.TempDir()
				}
				measureMemory(b, cfg, size)
			})
		}
	}
}

func measureMemory(b *testing.B, cfg zk.Config, size int) {
	ctx := b.Context()
	read := func(name string) metrics.Value {
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		return sample[0].Value
	}
	liveMiB := func() float64 { return float64(read("/gc/heap/live:bytes").Uint64()) / (1 << 20) }
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		b.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		b.Fatal(err)
	}
	value, perTxn, peak := make([]byte, size), max(1, 100_000/size), 0.0
	writeAll := func(op func(path string) zk.Op) {
		for i := range b.N {
			ops := make([]zk.Op, perTxn)
			for j := range ops {
				ops[j] = op(fmt.Sprintf("/%06d/%06d", i, j))
			}
			if _, err := s.Txn(ctx, ops...); err != nil {
				b.Fatal(err)
			}
			peak = max(peak, liveMiB())
		}
	}
	runtime.GC() // forgets the previous run
	writeAll(func(path string) zk.Op { return zk.OpCreate(path, value, zk.Parents) })
	if b.N > 1 {
		time.Sleep(3 * time.Second) // the member notices that it is idle
	}
	runtime.GC()
	const gcTime = "/cpu/classes/gc/total:cpu-seconds"
	before := read(gcTime).Float64()
	runtime.GC()
	b.ReportMetric(read(gcTime).Float64()-before, "cpu-s/gc")
	b.ReportMetric(liveMiB(), "idle-MiB")
	b.ReportMetric(float64(read("/gc/heap/objects:objects").Uint64()), "objects")
	defer debug.SetGCPercent(debug.SetGCPercent(20)) // the live heap is known only after a collection
	for range 3 {
		writeAll(func(path string) zk.Op { return zk.OpSet(path, value, zk.AnyVersion) })
	}
	b.ReportMetric(peak, "peak-MiB")
	b.ReportMetric(0, "ns/op")
}
