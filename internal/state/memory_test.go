// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/zk/zk/internal/bridge/layout"
)

// An estimate above the heap would refuse writes that fit, and one far below it
// would let the process run out of memory (D81).
func TestMemoryIsWhatTheHeapHolds(t *testing.T) {
	const count = 2500
	const noise = 100_000 / count // what the rest of the process may allocate or free meanwhile
	plain := func(size int, mode CreateMode) func(int) Op {
		return func(i int) Op { return OpCreate(fmt.Sprintf("/t/n%d", i), make([]byte, size), Parents|mode) }
	}
	job := func(size int, key func(int) string) func(int) Op {
		return func(i int) Op {
			name := layout.Entry{Priority: 100, ID: key(i)}.Prefix()
			return OpCreate("/q/"+layout.QueueEntries+"/"+name, make([]byte, size), Parents|Sequential)
		}
	}
	noKey := func(int) string { return "" }
	for name, create := range map[string]func(i int) Op{
		"empty":               plain(0, 0),
		"small":               plain(100, 0),
		"above a size class":  plain(4100, 0),
		"ephemeral":           plain(100, Ephemeral),
		"with a TTL":          func(i int) Op { return plain(100, 0)(i).WithTTL(3_600_000) },
		"with its own parent": func(i int) Op { return OpCreate(fmt.Sprintf("/t/n%d/c", i), nil, Parents) },
		"with its own ACL": func(i int) Op {
			op := plain(0, 0)(i)
			op.ACL = []ACL{{PermAll, SchemeWorld, "anyone"}, {PermRead, SchemeX509, fmt.Sprint("CN=", i)}}
			return op
		},
		"small jobs":           job(40, noKey),
		"large jobs":           job(1000, noKey),
		"jobs with keys":       job(40, func(i int) string { return layout.JoinID(fmt.Sprint("k", i), "") }),
		"jobs of one tenant":   job(40, func(int) string { return ";t," }),
		"jobs of many tenants": job(40, func(i int) string { return fmt.Sprintf(";t%d,", i) }),
	} {
		w := newWorld()
		id := w.open()
		before, empty := liveHeap(), w.Memory()
		for i := range count {
			w.must(t, id, create(i))
		}
		w.log = nil
		heap, estimate := int64(liveHeap().HeapAlloc-before.HeapAlloc)/count, (w.Memory()-empty)/count
		runtime.KeepAlive(w)
		t.Logf("%s: estimated at %d bytes, takes %d", name, estimate, heap)
		if estimate > heap+noise || estimate < heap*95/100-noise {
			t.Errorf("%s: want an estimate that is little lower, and no higher", name)
		}
	}
}

// The result depends on btreeDegree, and on the size classes of Go's allocator.
func TestJobOf100BytesTakesAtMost370(t *testing.T) {
	const count, most = 50_000, 370
	w := newWorld()
	id := w.open()
	path := "/q/" + layout.QueueEntries + "/" + layout.Entry{Priority: 100}.Prefix()
	before := liveHeap()
	for range count {
		w.must(t, id, OpCreate(path, make([]byte, 100), Parents|Sequential))
	}
	w.log = nil
	if each := (liveHeap().HeapAlloc - before.HeapAlloc) / count; each > most {
		t.Errorf("a job takes %d bytes, want at most %d", each, most)
	}
	runtime.KeepAlive(w)
}

func TestLargeValueTakesWholePages(t *testing.T) {
	for _, size := range []int{maxSizeClass, maxSizeClass + 1, 1 << 20, 1<<20 + 1} {
		if got, want := allocated(size), cap(append([]byte(nil), make([]byte, size)...)); got != int64(want) {
			t.Errorf("%d bytes take %d, want %d", size, got, want)
		}
	}
}

// recountMemory adds up what the tree keeps a running total of.
func recountMemory(s *State) (bytes int64) {
	for _, n := range s.nodes.live() {
		bytes += n.linkedMemory()
	}
	for _, l := range s.acls {
		bytes += l.memory()
	}
	for _, x := range s.queues {
		bytes += x.memory()
	}
	for _, r := range s.rosters {
		bytes += r.memory()
	}
	return bytes
}
