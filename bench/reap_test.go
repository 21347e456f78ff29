// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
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
