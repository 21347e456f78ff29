// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"fmt"
	"runtime"
	"testing"
)

// docs/zookeeper/limits.md has these sizes.
func TestWatchTakesWhatTheManualSays(t *testing.T) {
	const count, pathBytes = 1 << 15, 16 // at this count the maps have just grown
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for _, c := range []struct {
		name string
		kind Kind
		want float64
	}{{"one-shot", OnceData, 220}, {"recursive", Subtree, 220}, {"persistent", Node, 450}} {
		before := heap()
		table, w, r := newTable(), NewWatcher(1, 2*count, nil), &Receiver{}
		for i := range count {
			if code := table.Register(&w, r, fmt.Sprintf("/%0*d", pathBytes-1, i), c.kind); code != 0 {
				t.Fatal(code)
			}
		}
		got := (heap()-before)/count - pathBytes
		runtime.KeepAlive(table)
		t.Logf("%s: %.0f bytes besides the path", c.name, got)
		if got > 1.1*c.want {
			t.Errorf("want about %v", c.want)
		}
	}
}
