// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

func liveHeap() (m runtime.MemStats) {
	runtime.GC()
	runtime.ReadMemStats(&m)
	return m
}

// docs/deploy.md has these sizes.
func TestZnodeTakesWhatTheManualSays(t *testing.T) {
	const count, plain = 10_000, 120
	small, large := make([]byte, 100), make([]byte, 1000)
	for _, c := range []struct {
		name   string
		create Op
		want   float64
	}{
		{"plain", OpCreate("", small, Parents), plain},
		{"ephemeral", OpCreate("", small, Parents|Ephemeral), plain + 100},
		{"large", OpCreate("", large, Parents), plain + 100},
		{"with a TTL", OpCreate("", small, Parents).WithTTL(3_600_000), plain + 130},
		{"with a parent of its own", OpCreate("/c", small, Parents), 2*plain + 200},
	} {
		before, w := liveHeap(), newWorld()
		id, content := w.open(), 0
		for i := range count {
			op := c.create
			op.Path = fmt.Sprintf("/t/%d/n%d%s", i/1000, i, op.Path)
			w.must(t, id, op)
			content += len(op.Path) + len(op.Data)
		}
		w.log = nil
		got := (float64(liveHeap().HeapAlloc) - float64(before.HeapAlloc) - float64(content)) / count
		runtime.KeepAlive(w)
		t.Logf("%s: %.0f bytes besides path and data", c.name, got)
		if got > 1.1*c.want {
			t.Errorf("want about %v", c.want)
		}
	}
}

// A znode of 100 bytes takes two objects and about 230 bytes, however it was
// written and whatever its ACL (D24).
func TestZnodeTakesTwoObjects(t *testing.T) {
	testsize.SkipByDefault(t, "it builds a large tree")
	const count = 20_000
	before := liveHeap()
	w := newWorld()
	id := w.open()
	measure := func(what string, maxBytes, maxObjects float64) {
		t.Helper()
		w.log = nil
		now := liveHeap()
		size := (float64(now.HeapAlloc) - float64(before.HeapAlloc)) / count
		objects := (float64(now.HeapObjects) - float64(before.HeapObjects)) / count
		t.Logf("%s: %.0f bytes in %.2f objects for each znode", what, size, objects)
		if size > maxBytes || objects > maxObjects {
			t.Errorf("that is more than %v in %v", maxBytes, maxObjects)
		}
	}
	path, data := func(i int) string { return fmt.Sprintf("/t/%d/n%d", i/1000, i) }, make([]byte, 100)
	for i := range count {
		op := OpCreate(path(i), data, Parents)
		if i%2 == 1 {
			op.ACL = []ACL{{PermRead | PermWrite, SchemeWorld, "anyone"}}
		}
		w.must(t, id, op)
	}
	measure("created", 250, 2.3)
	view := w.OpenView(w.Zxid, w.Now, false)
	for i := range count {
		w.must(t, id, OpSet(path(i), data, AnyVersion))
	}
	for view.Close(count) {
	}
	measure("changed under a view", 250, 2.3)
	w.State = restored(t, w.State)
	measure("read from a snapshot", 250, 2.3)
	w.must(t, id, Op{Kind: DeleteTree, Path: "/t"})
	measure("deleted", 25, 0.2)
	runtime.KeepAlive(w)
}

// Data of every length is stored as a copy, whatever the znode held before, and
// survives a snapshot.
func TestDataOfEveryLength(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/a", nil, Persistent))
	lengths := []int{0, 1, maxText - len("/a"), maxText - len("/a") + 1, 1 << 16}
	for _, from := range lengths {
		for _, to := range lengths {
			w.must(t, id, OpSet("/a", bytes.Repeat([]byte("o"), from), AnyVersion))
			want := strings.Repeat("n", to)
			raw := AppendRequest(nil, &Request{Kind: ReqLocal, Ops: []Op{OpSet("/a", []byte(want), AnyVersion)}})
			w.Apply(raw, "m1", w.stamp)
			clear(raw)
			for _, s := range []*State{w.State, restored(t, w.State)} {
				if n := s.Find("/a"); n == nil || n.Data() != want || n.Stat().DataLength != to {
					t.Fatalf("from %d bytes to %d: %+v; want the new data, of that length", from, to, n)
				}
				check(t, s)
			}
		}
	}
}

// Every member applies every write, so each allocation counts three times or
// more.
func TestSetAllocatesOnlyWhatItKeeps(t *testing.T) {
	w := newWorld()
	w.must(t, w.open(), OpCreate("/config", nil, Persistent))
	raw := AppendRequest(nil, &Request{Kind: ReqLocal, Ops: []Op{OpSet("/config", make([]byte, 100), AnyVersion)}})
	var out Outcome
	if n := testing.AllocsPerRun(100, func() {
		w.Changes = w.Changes[:0]
		out = w.Apply(raw, "m1", w.stamp)
	}); n > 2 {
		t.Errorf("%v allocations, want one for the data and one for the result", n)
	}
	clear(raw) // a caller or a watcher that keeps the path must not keep the log entry
	if got, told := out.Steps[0].Path, w.Changes[0].Path; got != "/config" || told != "/config" {
		t.Errorf("the result is about %q, and the change about %q; want /config for both", got, told)
	}
}
