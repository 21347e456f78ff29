// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
)

// liveHeap returns the reachable bytes of the heap, once the other goroutines of
// the bubble are idle.
func liveHeap() int64 {
	synctest.Wait()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A member without Dir keeps no second copy of its tree and little log while
// the tree is updated, and frees what is deleted (P21).
func TestMemoryFollowsTheTree(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	const values, each, mib = 512, 32 << 10, 1 << 20
	const tree = values * each
	synctest.Test(t, func(t *testing.T) {
		before, ctx := liveHeap(), t.Context()
		atMost := func(when string, limit int64) {
			t.Helper()
			if n := liveHeap() - before; n > limit {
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

// A loop that waits for a change keeps no buffer for events, even after it has
// had some.
func TestWaitingLoopTakesLittleMemory(t *testing.T) {
	const loops, most = 2000, 2000
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		s := rig.Session(t, ctx, rig.Open(t, zk.Config{}))
		var all sync.WaitGroup
		defer all.Wait()
		defer cancel()
		var yields atomic.Int64
		before := liveHeap()
		for range loops / 2 {
			all.Go(func() {
				for range s.WatchValue(ctx, "/a") {
					yields.Add(1)
				}
			})
			all.Go(func() {
				for range s.WatchChildren(ctx, "/a") {
					yields.Add(1)
				}
			})
		}
		synctest.Wait()
		_, err := s.Create(ctx, "/a/b", nil, zk.Parents)
		must(t, err)
		if each := (liveHeap() - before) / loops; each > most || yields.Load() != 2*loops {
			t.Errorf("after %d yields a loop takes %d bytes; want %d, and at most %d", yields.Load(), each, 2*loops, most)
		}
	})
}
