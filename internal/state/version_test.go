// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"strings"
	"testing"
)

// Past the bound the oldest view ends, and with it alone what it kept; one that is pinned never does (D7, P21).
func TestViewExpires(t *testing.T) {
	const limit = 64 << 10
	w := newWorld()
	w.vers.limit = limit
	id := w.open()
	value := []byte(strings.Repeat("x", 8<<10))
	path := func(i int) string { return fmt.Sprintf("/n%02d", i) }
	for i := range 20 {
		w.must(t, id, OpCreate(path(i), value, Persistent))
	}
	pinned := w.OpenView(w.Zxid, w.Now, true)
	was := viewListing(pinned)
	old := w.OpenView(w.Zxid, w.Now, false)
	set := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			w.must(t, id, OpSet(path(i), []byte("new"), AnyVersion))
			if kept := w.Size().Kept; kept > limit+int64(len(value))+keptOverhead {
				t.Fatalf("%d bytes are kept", kept)
			}
		}
	}
	set(0, 3)
	young := w.OpenView(w.Zxid, w.Now, false)
	set(3, 6)
	if _, c := old.Get(path(0)); old.Expired || c.Data() != string(value) {
		t.Errorf("the old one before the bound: expired %v, %d bytes", old.Expired, len(c.Data()))
	}
	set(6, 9)
	_, late := young.Get(path(8))
	_, early := young.Get(path(2))
	if !old.Expired || young.Expired || late.Data() != string(value) || early.Data() != "new" {
		t.Errorf("expired %v and %v, %d bytes, %q", old.Expired, young.Expired, len(late.Data()), early.Data())
	}
	set(9, 20)
	if !young.Expired || pinned.Expired {
		t.Errorf("expired %v, the pinned one %v", young.Expired, pinned.Expired)
	}
	sameListing(t, viewListing(pinned), was)
	for _, v := range []*View{old, young, pinned} {
		for v.Close(3) {
		}
	}
	nothingKept(t, w.State)
}
