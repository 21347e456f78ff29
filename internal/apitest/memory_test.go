// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit/rig"
	"github.com/zk/zk/internal/testsize"
)

// A member without Dir keeps no second copy of its tree and little log while
// the tree is updated, and frees what is deleted (P21).
func TestMemoryFollowsTheTree(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	const values, each, mib = 512, 32 << 10, 1 << 20
	const tree = values * each
	synctest.Test(t, func(t *testing.T) {
		heap := func() int64 {
			synctest.Wait()
			runtime.GC()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		before, ctx := heap(), t.Context()
		atMost := func(when string, limit int64) {
			t.Helper()
			if n := heap() - before; n > limit {
				t.Fatalf("%s the member takes %d MiB, of at most %d", when, n/mib, limit/mib)
			}
		}
		s, value := rig.Session(t, ctx, rig.Open(t, zk.Config{FeedBytes: mib})), make([]byte, each-100)
		for i := range 4 * values {
			path := fmt.Sprint("/t/", i%values)
			op := zk.OpSet(path, value, zk.AnyVersion)
			if i < values {
				op = zk.OpCreate(path, value, zk.Parents)
			}
			_, err := s.Txn(ctx, op)
			must(t, err)
			if i%200 == 0 {
				atMost("under updates", tree+20*mib)
			}
		}
		time.Sleep(3 * time.Second)
		atMost("when idle", tree+14*mib)
		must(t, s.DeleteTree(ctx, "/t"))
		time.Sleep(3 * time.Second)
		atMost("without the tree", 6*mib)
	})
}
