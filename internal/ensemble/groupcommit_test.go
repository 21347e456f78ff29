// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// Busy members share the leader's rounds, so a write on each of three takes hardly longer than if only one of them were
// busy. Taking turns would take two flushes instead of one (D53).
func TestBusyMembersShareRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flush, callers, writes = 5 * time.Millisecond, 8, 40
		network := memnet.New(1)
		a, b, c := three(t, t.Context(), network, func(p *plan) { p.disk = &lateDisk{raft.NewInmemStore(), flush} })
		network.Latency(flush/50, flush/50)
		if err := a.write(t.Context(), "/x"); err != nil {
			t.Fatal(err)
		}
		meanLatency := func(busy ...*member) time.Duration {
			var all sync.WaitGroup
			var sum atomic.Int64
			for i := range callers * len(busy) {
				all.Go(func() {
					began := time.Now()
					for range writes {
						set := request(state.Op{Kind: state.Set, Path: "/x", Version: -1})
						if _, err := busy[i%len(busy)].Writes.Request(t.Context(), "set", set); err != nil {
							t.Error(err)
						}
					}
					sum.Add(int64(time.Since(began)))
				})
			}
			all.Wait()
			return time.Duration(sum.Load()) / time.Duration(callers*len(busy)*writes)
		}
		if one, all := meanLatency(b), meanLatency(a, b, c); all > one*5/4 {
			t.Errorf("a write takes %v on one busy member, and %v on three; want at most %v", one, all, one*5/4)
		} else {
			t.Log(one, all)
		}
	})
}
