// SPDX-License-Identifier: Apache-2.0

package state

// Old contents of znodes are kept while a view that needs them is open, and
// only then. Opening a view raises the epoch; a znode's content remembers the
// epoch in which it was begun; the first change in a later epoch sets the old
// content aside. A deleted znode stays reachable through its parent's kept
// children.

// keptOverhead is what one kept content costs beside its data.
const keptOverhead = 256

// View is a snapshot of a tree: it shows the contents begun in its epoch or
// before.
type View struct {
	tree    *tree
	epoch   uint64
	Zxid    Zxid
	now     int64
	pinned  bool // never expires: a snapshot must come to its end
	Expired bool
	closed  bool
	kept    []kept // contents of which this is the newest open view that needs them
	bytes   int64
}

type kept struct {
	node *Znode
	old  *Content
}

// versions is the part of a tree that knows its views.
type versions struct {
	epoch uint64  // of changes made now
	open  []*View // oldest first
	dying []*View // expired, some contents still kept
	bytes int64   // kept for all views that may expire
	limit int64   // of bytes
}

// OpenView freezes the tree as it is now.
func (t *tree) OpenView(zxid Zxid, now int64, pinned bool) *View {
	v := &View{tree: t, epoch: t.vers.epoch, Zxid: zxid, now: now, pinned: pinned}
	t.vers.epoch++
	t.vers.open = append(t.vers.open, v)
	return v
}

// beforeChange must precede every change of n's content.
func (t *tree) beforeChange(n *Znode) {
	vs := &t.vers
	if n.since == vs.epoch {
		return
	}
	if len(vs.open) > 0 {
		if newest := vs.open[len(vs.open)-1]; n.since <= newest.epoch {
			old := new(Content)
			*old = n.Content
			old.sequence = nil
			if n.children != nil {
				n.children = n.children.Clone()
			}
			n.older = old
			newest.kept = append(newest.kept, kept{n, old})
			vs.charge(newest, keptOverhead+int64(len(old.Data)))
		}
	}
	n.since = vs.epoch
}

// deleted notes that n left the tree but stays in memory for the newest view.
func (vs *versions) deleted(n *Znode) {
	if len(vs.open) > 0 {
		if newest := vs.open[len(vs.open)-1]; n.since <= newest.epoch {
			vs.charge(newest, keptOverhead+int64(len(n.Path)+len(n.Data)))
		}
	}
}

func (vs *versions) charge(v *View, bytes int64) {
	v.bytes += bytes
	if !v.pinned {
		vs.bytes += bytes
	}
	for vs.bytes > vs.limit {
		oldest := vs.oldestUnpinned()
		if oldest == nil {
			break
		}
		oldest.Expired = true
		vs.forget(oldest)
		vs.dying = append(vs.dying, oldest)
	}
	// Writers free the contents of expired views, a few at a time.
	for n := 0; len(vs.dying) > 0 && n < 4; n++ {
		if v := vs.dying[0]; len(v.kept) == 0 {
			vs.dying = vs.dying[1:]
		} else {
			vs.drop(v)
		}
	}
}

func (vs *versions) oldestUnpinned() *View {
	for _, v := range vs.open {
		if !v.pinned {
			return v
		}
	}
	return nil
}

// forget takes v off the open views; its kept contents are still to be dropped.
func (vs *versions) forget(v *View) {
	for i, o := range vs.open {
		if o == v {
			vs.open = append(vs.open[:i:i], vs.open[i+1:]...)
			break
		}
	}
	if !v.pinned {
		vs.bytes -= v.bytes
	}
}

// closeView ends v and drops at most n of its kept contents. It reports whether
// some are left: call it again.
func (t *tree) closeView(v *View, n int) (more bool) {
	if !v.closed {
		v.closed = true
		if !v.Expired {
			t.vers.forget(v)
		}
	}
	for ; n > 0 && len(v.kept) > 0; n-- {
		t.vers.drop(v)
	}
	return len(v.kept) > 0
}

// Close is closeView for a caller that has only the view.
func (v *View) Close(n int) (more bool) { return v.tree.closeView(v, n) }

// drop lets go of v's last kept content, or hands it to the next older view that needs it.
func (vs *versions) drop(v *View) {
	k := v.kept[len(v.kept)-1]
	v.kept[len(v.kept)-1] = kept{}
	v.kept = v.kept[:len(v.kept)-1]
	for i := len(vs.open) - 1; i >= 0; i-- {
		u := vs.open[i]
		if u.epoch < v.epoch {
			if k.old.since <= u.epoch {
				u.kept = append(u.kept, k)
				bytes := keptOverhead + int64(len(k.old.Data))
				u.bytes += bytes
				if !u.pinned {
					vs.bytes += bytes
				}
				return
			}
			break
		}
	}
	for p := &k.node.older; *p != nil; p = &(*p).older {
		if *p == k.old {
			*p = k.old.older
			return
		}
	}
}

// ContentOf returns what n holds in the view, nil if it is newer than the view.
func (v *View) ContentOf(n *Znode) *Content {
	for c := &n.Content; c != nil; c = c.older {
		if c.since <= v.epoch {
			return c
		}
	}
	return nil
}

// Get walks to path from the root: the tree's map knows only the present.
func (v *View) Get(path string) (*Znode, *Content) {
	n, c := v.tree.root, v.ContentOf(v.tree.root)
	for end := 1; n != nil && end <= len(path) && path != "/"; end++ {
		if end < len(path) && path[end] != '/' {
			continue
		}
		if c == nil || c.children == nil {
			return nil, nil
		}
		child, ok := c.children.Get(&Znode{Path: path[:end]})
		if !ok {
			return nil, nil
		}
		n, c = child, v.ContentOf(child)
	}
	return n, c
}
