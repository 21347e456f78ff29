// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
)

// BenchmarkReap leaves b.N containers empty, as per-user locks do, and reports
// how many are deleted per second once the leader has begun.
func BenchmarkReap(b *testing.B) {
	members := openZK(b, 3, func(c *zk.Config) { c.ReapInterval = time.Second })
	ctx, s := context.Background(), openSession(b, members[0])
	if _, err := s.Create(ctx, "/locks", nil, zk.Persistent); err != nil {
		b.Fatal(err)
	}
	for made := 0; made < b.N; made += 200 {
		var steps []zk.Op
		for i := made; i < min(made+200, b.N); i++ {
			holder := fmt.Sprintf("/locks/%07d/holder", i)
			steps = append(steps, zk.OpCreate(holder, nil, zk.Persistent|zk.Parents), zk.OpDelete(holder, zk.AnyVersion))
		}
		if _, err := s.Txn(ctx, steps...); err != nil {
			b.Fatal(err)
		}
	}
	left := func() int {
		st, _, err := s.Exists(ctx, "/locks")
		if err != nil {
			b.Fatal(err)
		}
		return st.NumChildren
	}
	all := left()
	for left() == all {
		time.Sleep(time.Millisecond)
	}
	b.ResetTimer()
	for began := left(); ; time.Sleep(time.Millisecond) {
		if left() == 0 {
			b.ReportMetric(float64(began)/b.Elapsed().Seconds(), "reaped/s")
			return
		}
	}
}

// createExpiring creates 1,000 znodes with a TTL in one transaction, which is the
// fastest way.
func createExpiring(b *testing.B, s *zk.Session, ttl time.Duration) {
	one := zk.OpCreate("/ttl/", nil, zk.Sequential|zk.Parents).WithTTL(ttl)
	if _, err := s.Txn(b.Context(), slices.Repeat([]zk.Op{one}, 1000)...); err != nil {
		b.Error(err)
	}
}

// reportLateness creates one TTL znode after another for 15 s. It reports how late
// they go, and how long such a write takes.
func reportLateness(b *testing.B, s *zk.Session) {
	var late, writes zk.Recorder[time.Duration]
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); {
		began, ttl := time.Now(), 500*time.Millisecond+rand.N(250*time.Millisecond)
		made, err := s.Do(b.Context(), zk.OpCreate("/probe", nil, zk.Persistent).WithTTL(ttl))
		if err != nil {
			b.Error(err)
			return
		}
		writes.Add(time.Since(began))
		if _, _, gone, err := s.GetW(b.Context(), "/probe"); err == nil {
			<-gone
		}
		late.Add(time.Since(made.Stat.Mtime) - ttl)
	}
	l, w := late.Summary(), writes.Summary()
	b.ReportMetric(float64(l.Sum.Milliseconds()/l.Count), "mean-late-ms")
	b.ReportMetric(float64(l.Max.Milliseconds()), "max-late-ms")
	b.ReportMetric(float64(w.Sum.Milliseconds()/w.Count), "mean-write-ms")
}

// BenchmarkExpiry measures how late a TTL znode goes: beside many that are not due,
// and while all members create them at full speed. Run it with -benchtime 1x.
func BenchmarkExpiry(b *testing.B) {
	for _, waiting := range []int{1000, 1_000_000} {
		b.Run(fmt.Sprint("waiting=", waiting), func(b *testing.B) {
			s := openSession(b, openZK(b, 3)[0])
			for range waiting / 1000 {
				createExpiring(b, s, 24*time.Hour)
			}
			reportLateness(b, s)
		})
	}
	b.Run("full-speed", func(b *testing.B) {
		members := openZK(b, 3)
		ctx, stop := context.WithCancel(b.Context())
		var writers sync.WaitGroup
		for i := range 6 {
			s := openSession(b, members[i%3])
			writers.Go(func() {
				for ctx.Err() == nil {
					createExpiring(b, s, time.Second)
				}
			})
		}
		began := time.Now()
		reportLateness(b, openSession(b, members[0]))
		st := members[0].Stats()
		b.ReportMetric(float64(st.TTLCreated)/time.Since(began).Seconds(), "created/s")
		b.ReportMetric(float64(st.Znodes), "left")
		stop()
		writers.Wait()
	})
}
