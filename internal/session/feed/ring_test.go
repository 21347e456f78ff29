// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
	"pgregory.net/rapid"
)

const testLimit = 64 << 10

// set appends a transaction that sets each path to size bytes.
func set(r *Ring, size int, paths ...string) (changes []Change) {
	zxid, j := r.Head()+1, state.Journal{}
	for _, path := range paths {
		e := state.Edit{Zxid: zxid, Kind: state.Changed, Path: path, Data: strings.Repeat("x", size)}
		j.Edits, j.Bytes = append(j.Edits, e), j.Bytes+int64(len(path)+size)
		changes = append(changes, Change{Zxid: zxid, Kind: e.Kind, Path: path, Data: e.Data})
	}
	r.Append(zxid, &j)
	return changes
}

// A reader gets exactly what a plain list of all changes has, or ErrCompacted.
func TestRingModel(t *testing.T) { // WT-47, WT-49, WT-50
	paths := rapid.SampledFrom([]string{"/", "/a", "/a/b", "/a/b/c", "/ab", "/b"})
	sizes := rapid.SampledFrom([]int{0, 10, 1000, 5000, 20_000})
	rapid.Check(t, func(t *rapid.T) {
		r, all, large := NewRing(testLimit), []Change(nil), state.Zxid(0)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			size, txn := sizes.Draw(t, "size"), rapid.SliceOfN(paths, 0, 4).Draw(t, "txn")
			all = append(all, set(r, size, txn...)...)
			if size*len(txn) > testLimit/2 {
				large = r.Head()
			}
			held := int64(0)
			for _, s := range r.segments {
				held += editBytes * int64(cap(s.edits))
				for _, e := range s.edits {
					held += int64(len(e.Path) + len(e.Data))
				}
			}
			if held > testLimit {
				t.Fatalf("it holds %d bytes, want at most %d", held, testLimit)
			}

			path, after := paths.Draw(t, "path"), state.Zxid(rapid.Int64Range(0, int64(r.Head())).Draw(t, "after"))
			p, code := r.Read(path, Query{After: after}, nil)
			if code != 0 {
				if code != state.ErrCompacted || after >= max(r.floor, large) || after == r.Head() {
					t.Fatalf("after %d: %v; want ErrCompacted, and only for a cursor that is no longer kept", after, code)
				}
				continue
			}
			want := slices.DeleteFunc(slices.Clone(all), func(c Change) bool {
				return c.Zxid <= after || c.Zxid > p.Through || !zkpath.Within(c.Path, path)
			})
			if !slices.Equal(p.Changes, want) || p.More == (p.Through == r.Head()) {
				t.Fatalf("after %d: %d changes through %d (more: %v), want %d", after, len(p.Changes), p.Through, p.More, len(want))
			}
		}
	})
}

func TestPagesEndBetweenTransactions(t *testing.T) { // WT-47
	r := NewRing(16 << 20)
	for range 3 {
		set(r, PageBytes/2, "/a", "/b", "/c")
	}
	for after := range state.Zxid(3) {
		p, _ := r.Read("/", Query{After: after}, nil)
		if len(p.Changes) != 3 || p.Through != after+1 || p.More != (after < 2) {
			t.Errorf("after %d: %d changes through %d, more: %v; want 3 through %d, more: %v", after, len(p.Changes), p.Through, p.More, after+1, after < 2)
		}
	}
}

func TestWaiterWakesOnlyForItsPaths(t *testing.T) { // WT-50
	woken := func(w *Waiter) bool {
		select {
		case <-w.Woken():
			return true
		default:
			return false
		}
	}
	for name, wake := range map[string]func(*Ring){
		"at the path":       func(r *Ring) { set(r, 1, "/other", "/a/b") },
		"below it":          func(r *Ring) { set(r, 1, "/a/b/c/d") },
		"too large to keep": func(r *Ring) { set(r, testLimit, "/a/x", "/a/y") },
		"reset":             func(r *Ring) { r.Reset(1000) },
	} {
		r := NewRing(testLimit)
		w, other := r.Wait("/a/b", 0), r.Wait("/a/b", 0)
		r.Leave(other)
		for range 100 {
			set(r, 5000, "/a", "/a/bc")
		}
		if woken(w) || r.Wait("/a/b", 99) != nil {
			t.Errorf("%s: woken by other paths, or a reader that is behind may wait", name)
		}
		wake(r)
		if quiet := r.Leave(w); !woken(w) || quiet != 100 || len(r.waiting) > 0 {
			t.Errorf("%s: woken: %v, quiet until %d, %d paths left; want true, 100 and 0", name, woken(w), quiet, len(r.waiting))
		}
	}
}

func TestAppendHardlyAllocates(t *testing.T) {
	r, j := NewRing(16<<20), state.Journal{Edits: []state.Edit{{Kind: state.Changed, Path: "/a"}}}
	if n := testing.AllocsPerRun(1000, func() {
		j.Edits[0].Zxid++
		r.Append(j.Edits[0].Zxid, &j)
	}); n > 0 { // rounded down: one for each segment
		t.Errorf("%v allocations, want 0", n)
	}
}
