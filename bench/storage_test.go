// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk"
)

// BenchmarkBoltLog compares the writes of three members whose log is in raft-boltdb with the
// default. The two ensembles take turns, so that a change of the disk's speed hits both.
func BenchmarkBoltLog(b *testing.B) {
	stores := map[string]zk.Storage{}
	for i := range 3 {
		db, err := raftboltdb.NewBoltStore(filepath.Join(b.TempDir(), "raft.db"))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { db.Close() })
		stores[fmt.Sprint("m", i)] = zk.Storage{Log: db, Stable: db}
	}
	var sessions [2][]*zk.Session
	for i, members := range [][]*zk.Member{openZK(b, 3), openZK(b, 3, func(cfg *zk.Config) { cfg.Storage = stores[cfg.ID] })} {
		for _, m := range members {
			sessions[i] = append(sessions[i], openSession(b, m))
		}
	}
	value := make([]byte, valueSize)
	for _, callers := range []int{1, 64, 1024} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			var took [2]time.Duration
			writes := 30 * callers
			for b.Loop() {
				for i, at := range sessions {
					began := time.Now()
					if err := repeat(callers, func(call int) bool { return call < writes }, func(_, call int) error {
						_, err := at[call%3].Set(b.Context(), "/", value, zk.AnyVersion)
						return err
					}); err != nil {
						b.Fatal(err)
					}
					took[i] += time.Since(began)
				}
			}
			b.ReportMetric(float64(b.N*writes)/took[0].Seconds(), "default-writes/s")
			b.ReportMetric(took[0].Seconds()/took[1].Seconds(), "bolt/default")
		})
	}
}
