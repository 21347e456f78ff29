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
	"testing"
	"time"

	"github.com/zk/zk"
)

// BenchmarkTree fills a member with b.N thousand znodes of 128 bytes, and measures what each takes in memory and in a snapshot on disk, and how long the member
// takes to start again: -benchtime 1000x for a million.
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
	s, err := m.Session(ctx)
	if err != nil {
		b.Fatal(err)
	}
	before := heap()
	for i := range b.N {
		ops := []zk.Op{zk.OpCreate(fmt.Sprintf("/%06d", i), nil, zk.Persistent)}
		for j := range 999 {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/%06d/%06d", i, j), make([]byte, valueSize), zk.Persistent))
		}
		if _, err := s.Txn(ctx, ops...); err != nil {
			b.Fatal(err)
		}
	}
	if err := m.Compact(ctx); err != nil {
		b.Fatal(err)
	}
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
