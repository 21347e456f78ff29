// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"strings"
	"testing"
)

// Past the bound the oldest view expires, which frees only what it kept. A
// pinned view never expires (D7, P21).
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
				t.Fatalf("%d bytes are kept, want at most %d", kept, limit+int64(len(value))+keptOverhead)
			}
		}
	}
	set(0, 3)
	young := w.OpenView(w.Zxid, w.Now, false)
	set(3, 6)
	if _, c := old.Get(path(0)); old.Expired || c.Data() != string(value) {
		t.Errorf("the old one before the bound: expired %v, %d bytes; want false and %d", old.Expired, len(c.Data()), len(value))
	}
	set(6, 9)
	_, late := young.Get(path(8))
	_, early := young.Get(path(2))
	if !old.Expired || young.Expired || late.Data() != string(value) || early.Data() != "new" {
		t.Errorf("expired %v and %v, %d bytes, %q; want true and false, %d, and \"new\"", old.Expired, young.Expired, len(late.Data()), early.Data(), len(value))
	}
	set(9, 20)
	if !young.Expired || pinned.Expired {
		t.Errorf("expired %v, the pinned one %v; want true and false", young.Expired, pinned.Expired)
	}
	sameListing(t, viewListing(pinned), was)
	for _, v := range []*View{old, young, pinned} {
		for v.Close(3) {
		}
	}
	nothingKept(t, w.State)
}

// A view pays for the deleted znodes that it has, even if a snapshot was newer
// when they were deleted (D7).
func TestViewPaysForDeleted(t *testing.T) {
	const size = 8 << 10
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/shown", make([]byte, size), Persistent))
	view := w.OpenView(w.Zxid, w.Now, false)
	w.must(t, id, OpCreate("/later", make([]byte, 4*size), Persistent))
	f := w.Freeze()
	w.must(t, id, OpDelete("/shown", AnyVersion), OpDelete("/later", AnyVersion))
	if n := f.Retained(w.State); n < 5*size {
		t.Errorf("the snapshot retains %d bytes, want at least %d", n, 5*size)
	}
	if n := f.Retained(New()) - f.Retained(w.State); n <= 0 {
		t.Errorf("its tree is replaced, and it retains %d bytes more; want more than 0", n)
	}
	for f.View.Close(1) {
	}
	if kept := w.Size().Kept; kept < size || kept > 2*size {
		t.Errorf("%d bytes are kept for the view, want %d to %d", kept, size, 2*size)
	}
	for view.Close(1) {
	}
	nothingKept(t, w.State)
}

// A view frees its old content when it closes, also if newer and older views
// have other contents of the same znode.
func TestViewsCloseInAnyOrder(t *testing.T) {
	for _, order := range [][3]int{{0, 1, 2}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}} {
		w := newWorld()
		id := w.open()
		w.must(t, id, OpCreate("/a", []byte("0"), Persistent))
		open := map[int]*View{}
		for i := range 3 {
			open[i] = w.OpenView(w.Zxid, w.Now, false)
			w.must(t, id, OpSet("/a", fmt.Append(nil, i+1), AnyVersion))
		}
		for _, closed := range order {
			for open[closed].Close(1) {
			}
			delete(open, closed)
			kept := 0
			for old := w.vers.history[w.Find("/a")]; old != nil; old = old.older {
				kept++
			}
			if kept != len(open) {
				t.Errorf("order %v: %d old contents for %d views, want one for each", order, kept, len(open))
			}
			for i, v := range open {
				if _, c := v.Get("/a"); c.Data() != fmt.Sprint(i) {
					t.Errorf("order %v: view %d shows %q, want \"%d\"", order, i, c.Data(), i)
				}
			}
		}
	}
}
