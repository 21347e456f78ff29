// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"sync/atomic"
	"testing"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
)

// A client's WatchValue follows a znode while the client moves between members of
// both versions. Small values arrive with their events, without a read (RS-20).
func TestWatchValueMovesBetweenReleases(t *testing.T) {
	for client, watch := range map[string]func(*testing.T, today.Host, func() string) (func(int), func()){
		"new": today.WatchValues,
		"old": released.WatchValues,
	} {
		run(t, client+" client of ", "new1 old2 new3", func(e *ensemble) {
			for _, id := range e.ids {
				defer e.m[id].Serve(e.net.Host(id + ":2181"))()
			}
			var port atomic.Value
			port.Store("old2:2181")
			change, stop := watch(e.T, e.net.Host("client"), func() string { return port.Load().(string) })
			defer stop()
			for _, id := range []string{"new1", "old2", "new3"} {
				e.net.Reset("client", port.Swap(id+":2181").(string))
				change(1) // waits for the new connection
				m := e.m[id].(interface{ Reads() int64 })
				for _, size := range []int{100, 4 << 10, 100_000, 0} {
					before, want := m.Reads(), int64(1)
					if size <= 4<<10 {
						want = 0
					}
					change(size)
					if got := m.Reads() - before; got != want {
						e.Errorf("%d bytes from %s: %d reads, want %d", size, id, got, want)
					}
				}
			}
		})
	}
}
