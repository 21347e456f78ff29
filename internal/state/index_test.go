// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"maps"
	"testing"
)

// live are the znodes by their paths.
func (x *index) live() map[string]*Znode {
	all := maps.Clone(x.all)
	maps.DeleteFunc(all, func(_ string, n *Znode) bool { return n.deleted })
	return all
}

// What a large deletion leaves in the index nobody finds, and it does not take the place of what is created anew. Those who come later take it out, the next
// large deletion all of it.
func TestSweep(t *testing.T) {
	w := newWorld()
	id := w.open()
	fill := func(dir string) {
		w.must(t, id, OpCreate(dir, nil, Persistent))
		for i := range 3 * sweepBatch {
			w.must(t, id, OpCreate(fmt.Sprint(dir, "/", i), nil, Persistent))
		}
	}
	fill("/a")
	fill("/b")
	there := w.nodes.count
	w.must(t, id, Op{Kind: DeleteTree, Path: "/a"})
	if w.nodes.count != there-1-3*sweepBatch || len(w.nodes.live()) != w.nodes.count || w.nodes.get("/a/7") != nil {
		t.Fatalf("%d znodes, and %d are found", w.nodes.count, len(w.nodes.live()))
	}
	w.must(t, id, OpCreate("/a", nil, Persistent))
	w.must(t, id, OpCreate("/a/7", []byte("new"), Persistent))
	for range 4 {
		w.must(t, id, OpSet("/b", nil, -1))
	}
	if n := w.nodes.get("/a/7"); n == nil || n.Data != "new" || len(w.nodes.all) != w.nodes.count || w.nodes.marked != nil {
		t.Errorf("%d are in the index, and %d marked; /a/7 is %+v", len(w.nodes.all), len(w.nodes.marked), n)
	}
	w.must(t, id, Op{Kind: DeleteTree, Path: "/a"})
	w.must(t, id, Op{Kind: DeleteTree, Path: "/b"})
	if len(w.nodes.marked) > 3*sweepBatch+1 {
		t.Errorf("%d are marked", len(w.nodes.marked))
	}
}
