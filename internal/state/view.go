// SPDX-License-Identifier: Apache-2.0

package state

import "slices"

// Old contents of znodes are kept while a view that needs them is open, and
// only then. Opening a view raises the epoch, and a znode's first change in a
// later epoch sets its old content aside. A deleted znode stays reachable
// through its parent's kept children.

// keptOverhead is what one kept content costs beside its data.
const keptOverhead = 256

// View is a snapshot of a tree: it shows the contents at the end of its epoch.
type View struct {
	tree      *tree
	epoch     uint64
	lastCzxid Zxid // no znode in the view has a higher one
	Zxid      Zxid
	now       int64
	pinned    bool // never expires: a snapshot must come to its end
	Expired   bool
	closed    bool
	kept      []kept // contents of which this is the newest open view that needs them
	bytes     int64
}

type kept struct {
	node *Znode
	old  *oldContent // nil stands for the znode itself, which was deleted
}

func (k kept) bytes() int64 {
	if k.old == nil {
		return keptOverhead + k.node.bytes()
	}
	return keptOverhead + k.old.bytes()
}

type oldContent struct {
	Content
	until uint64 // the epoch in which it was replaced
	older *oldContent
}

// versions is the part of a tree that knows its views.
type versions struct {
	epoch     uint64                 // of changes made now
	lastCzxid Zxid                   // the highest that a znode has had
	history   map[*Znode]*oldContent // the newest first
	open      []*View                // oldest first
	dying     []*View                // expired, some contents still kept
	bytes     int64                  // kept for all views that may expire
	limit     int64                  // of bytes
}

// OpenView freezes the tree as it is now.
func (t *tree) OpenView(zxid Zxid, now int64, pinned bool) *View {
	v := &View{Zxid: zxid, now: now, pinned: pinned}
	t.openView(v)
	return v
}

// OpenViewIn is OpenView for a view that may expire, in the caller's memory.
func (s *State) OpenViewIn(v *View) {
	*v = View{Zxid: s.Zxid, now: s.Now}
	s.openView(v)
}

func (t *tree) openView(v *View) {
	v.tree, v.epoch, v.lastCzxid = t, t.vers.epoch, t.vers.lastCzxid
	t.vers.epoch++
	t.vers.open = append(t.vers.open, v)
}

// newestWith returns the newest open view, unless n was created after it.
func (vs *versions) newestWith(n *Znode) *View {
	if last := len(vs.open) - 1; last >= 0 && n.Czxid <= vs.open[last].lastCzxid {
		return vs.open[last]
	}
	return nil
}

// keep sets n's content aside if a view shows it.
func (vs *versions) keep(n *Znode) {
	v := vs.newestWith(n)
	if v == nil {
		return
	}
	older := vs.history[n]
	if older != nil && older.until > v.epoch {
		return
	}
	if vs.history == nil {
		vs.history = map[*Znode]*oldContent{}
	}
	old := &oldContent{n.frozen(), vs.epoch, older}
	vs.history[n] = old
	vs.charge(v, kept{n, old})
}

// deleted notes that n has left the tree, but stays in memory if a view has it.
func (vs *versions) deleted(n *Znode) {
	if v := vs.newestWith(n); v != nil {
		vs.charge(v, kept{node: n})
	}
}

// hold makes v the view that k is kept for.
func (vs *versions) hold(v *View, k kept) {
	bytes := k.bytes()
	v.kept = append(v.kept, k)
	v.bytes += bytes
	if !v.pinned {
		vs.bytes += bytes
	}
}

// charge is hold, and then ends the views that are beyond the limit.
func (vs *versions) charge(v *View, k kept) {
	vs.hold(v, k)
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
	if len(v.kept) == 0 {
		v.kept = nil
	}
	for _, u := range slices.Backward(vs.open) {
		if u.epoch < v.epoch {
			if k.node.Czxid <= u.lastCzxid && (k.old == nil || k.old.older == nil || k.old.older.until <= u.epoch) {
				vs.hold(u, k)
				return
			}
			break
		}
	}
	if k.old != nil {
		vs.erase(k)
	}
}

// erase takes an old content out of the history.
func (vs *versions) erase(k kept) {
	switch newer := vs.history[k.node]; {
	case newer != k.old:
		for newer.older != k.old {
			newer = newer.older
		}
		newer.older = k.old.older
	case k.old.older != nil:
		vs.history[k.node] = k.old.older
	case len(vs.history) == 1:
		vs.history = nil // a map never shrinks
	default:
		delete(vs.history, k.node)
	}
}

// ContentOf returns what a znode of the view holds in it.
func (v *View) ContentOf(n *Znode) *Content {
	c := &n.Content
	for old := v.tree.vers.history[n]; old != nil && old.until > v.epoch; old = old.older {
		c = &old.Content
	}
	return c
}

// Get walks to path from the root: the tree's index knows only the present.
func (v *View) Get(path string) (*Znode, *Content) {
	n, c := v.tree.root, v.ContentOf(v.tree.root)
	for end := 1; n != nil && end <= len(path) && path != "/"; end++ {
		if end < len(path) && path[end] != '/' {
			continue
		}
		if c.children() == nil {
			return nil, nil
		}
		child, ok := btreeOf(c.children()).Get(Named(path[:end]))
		if !ok {
			return nil, nil
		}
		n, c = child, v.ContentOf(child)
	}
	return n, c
}
