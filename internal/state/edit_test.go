// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"slices"
	"testing"
)

func TestJournalHasEveryEdit(t *testing.T) {
	w := newWorld()
	s := w.open(Identity{Scheme: SchemeSuper})
	w.must(t, s, OpCreate("/off", nil, Persistent))
	if len(w.Journal.Edits) != 0 {
		t.Fatal("the journal has edits although it is off, want none")
	}
	w.Journal.On = true
	for _, c := range []struct {
		op   Op
		root string
		want []string // kind, path, data, version, and whether the two lists are open
	}{
		{OpCreate("/a/b/c", []byte("x"), Parents), "/", []string{"1 /a  0 true true", "1 /a/b  0 true true", "1 /a/b/c x 0 true true"}},
		{OpCreate("/a/d", nil, Persistent), "/a/b", nil},
		{OpSet("/a/b/c", []byte("y"), 0), "/", []string{"3 /a/b/c y 1 true true"}},
		{Op{Kind: SetACL, Path: "/a/b", ACL: ReadACL(), Version: AnyVersion}, "/", []string{"5 /a/b  0 false true"}},
		{OpDelete("/off", AnyVersion), "/", []string{"2 /off  0 true true"}},
		{OpCreate("/zookeeper/x", nil, Persistent), "/", nil},
		{Op{Kind: DeleteTree, Path: "/a"}, "/a/b", []string{"2 /a/b/c y 1 true false", "2 /a/b  0 false true"}},
	} {
		out := w.must(t, s, c.op)
		var got []string
		for _, e := range w.Journal.Edits {
			if e.IsTree() != (c.op.Kind == DeleteTree) || w.Journal.Bytes <= 0 {
				t.Errorf("%v: a tree: %t, with %d bytes; want a tree only for DeleteTree, and some bytes", c.op, e.IsTree(), w.Journal.Bytes)
			}
			e.Each(c.root, func(e *Edit) {
				if e.Zxid != out.Zxid {
					t.Errorf("%s at %v, want %v", e.Path, e.Zxid, out.Zxid)
				}
				got = append(got, fmt.Sprintf("%d %s %s %d %t %t", e.Kind, e.Path, e.Data, e.Stat.Version, e.ACL == nil, e.Other == nil))
			})
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v: %q, want %q", c.op, got, c.want)
		}
		w.Journal.Clear(2)
		if len(w.Journal.Edits) != 0 || cap(w.Journal.Edits) > 2 || w.Journal.Bytes != 0 {
			t.Errorf("cleared: %+v; want no edits, no bytes, and room for at most 2", w.Journal)
		}
	}
}

func TestDeletedTreeReportsEveryZnode(t *testing.T) {
	w := newWorld()
	w.must(t, w.open(), OpCreate("/a/b/c", nil, Parents))
	_, changes := w.do(Request{Kind: ReqLocal, Ops: []Op{{Kind: DeleteTree, Path: "/a"}}})
	var got []string
	for _, c := range changes {
		got = append(got, fmt.Sprintf("%d %s %s", c.Kind, c.Path, c.Dir))
	}
	if want := []string{"2 /a/b/c /a/b", "4 /a/b ", "2 /a/b /a", "4 /a ", "2 /a ", "4 / "}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// The edit of a deleted tree keeps all its znodes alive, so the feed pays for them.
func TestJournalCountsADeletedTree(t *testing.T) {
	w := newWorld()
	s := w.open()
	w.must(t, s, OpCreate("/a/b", make([]byte, 100_000), Parents))
	w.Journal.On = true
	w.must(t, s, Op{Kind: DeleteTree, Path: "/a"})
	if w.Journal.Bytes < 100_000 {
		t.Errorf("%d bytes, want at least 100000", w.Journal.Bytes)
	}
}
