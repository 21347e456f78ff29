// SPDX-License-Identifier: Apache-2.0

package state

import "slices"

// This file implements views, which show the tree as it was at an earlier
// moment. The tree is modified in place, so it saves the old content of a znode
// for as long as an open view needs that content, and no longer.
//
// To know when to save a znode's content, the tree keeps a counter called the
// epoch, which is unrelated to the Epoch command. Opening a view starts a new
// epoch. When a znode changes for the first time in the new epoch, its old
// content is saved. A deleted znode remains reachable through the list of
// children in its parent's saved content.

// keptOverhead is the approximate number of bytes that one saved content uses
// in addition to its path and data.
const keptOverhead = 256

// View is a read-only snapshot of a tree. It shows the znodes as they were when
// the view was opened.
type View struct {
	tree      *tree
	epoch     uint64
	lastCzxid Zxid // no znode in the view has a higher Czxid
	Zxid      Zxid
	now       int64
	pinned    bool // whether the view never expires, which lets a snapshot be written to its end
	Expired   bool
	closed    bool
	kept      []kept // the saved contents for which this is the newest open view that needs them
	bytes     int64
}

// kept is something that stays in memory for a view: either an old content of a
// znode, or a deleted znode.
type kept struct {
	node *Znode
	old  *oldContent // nil if what is kept is the deleted znode itself
}

func (k kept) bytes() int64 {
	if k.old == nil {
		return keptOverhead + k.node.bytes()
	}
	return keptOverhead + k.old.bytes()
}

// oldContent is a content that a znode used to have. It is an element of the
// znode's list in versions.history.
type oldContent struct {
	Content
	until uint64 // the epoch in which this content was replaced
	older *oldContent
}

// versions tracks the open views of a tree, and the old contents of znodes that
// are saved for those views.
type versions struct {
	epoch     uint64                 // the epoch to which current changes belong
	lastCzxid Zxid                   // the highest Czxid that any znode has had
	history   map[*Znode]*oldContent // the saved contents of each znode, as a list with the newest first
	open      []*View                // the open views, oldest first
	dying     []*View                // expired views whose saved contents have not all been freed yet
	bytes     int64                  // the memory that is kept for all views that are not pinned
	limit     int64                  // the limit on the field bytes
}

// OpenView returns a view of the tree as it is now. The tree saves the old
// contents of znodes for its open views. If the contents that are saved for
// unpinned views exceed ViewBytesMax, the oldest unpinned view expires. A view
// that is opened with pinned set to true never expires.
func (t *tree) OpenView(zxid Zxid, now int64, pinned bool) *View {
	v := &View{Zxid: zxid, now: now, pinned: pinned}
	t.openView(v)
	return v
}

// OpenViewIn is like OpenView with pinned set to false, but initializes the
// View that the caller provides instead of allocating one.
func (s *State) OpenViewIn(v *View) {
	*v = View{Zxid: s.Zxid, now: s.Now}
	s.openView(v)
}

func (t *tree) openView(v *View) {
	v.tree, v.epoch, v.lastCzxid = t, t.vers.epoch, t.vers.lastCzxid
	t.vers.epoch++
	t.vers.open = append(t.vers.open, v)
}

// newestWith returns the newest open view. It returns nil if no view is open,
// or if n was created after that view was opened.
func (vs *versions) newestWith(n *Znode) *View {
	if last := len(vs.open) - 1; last >= 0 && n.Czxid <= vs.open[last].lastCzxid {
		return vs.open[last]
	}
	return nil
}

// keep is called before n changes. It saves the current content of n if an open
// view shows that content.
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

// deleted is called when n is removed from the tree. If an open view contains
// n, the znode stays in memory, so its size is charged to that view.
func (vs *versions) deleted(n *Znode) {
	if v := vs.newestWith(n); v != nil {
		vs.charge(v, kept{node: n})
	}
}

// hold assigns the saved content k to the view v, and adds its size to the
// memory that is kept for v.
func (vs *versions) hold(v *View, k kept) {
	bytes := k.bytes()
	v.kept = append(v.kept, k)
	v.bytes += bytes
	if !v.pinned {
		vs.bytes += bytes
	}
}

// charge assigns the saved content k to the view v. It then expires the oldest
// unpinned views until the memory that is kept for views is within the limit.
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
	// Free a few of the contents that were saved for expired views. This
	// spreads the work over many writes.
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

// forget removes v from the list of open views. The contents that were saved
// for v must still be released with drop.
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

// closeView closes v and releases at most n of the contents that were saved for
// it. If it returns true, some contents remain, and the caller must call it
// again.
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

// Close closes the view, and releases the old versions of znodes that the tree
// has saved for it. One call releases at most n of them. If Close returns true,
// some remain, and the caller must call Close again.
func (v *View) Close(n int) (more bool) { return v.tree.closeView(v, n) }

// drop removes the last element of v.kept, which is a znode's old content that
// was saved for the view v. If the next older open view needs that content too,
// drop reassigns the content to the older view instead of freeing it.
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

// erase removes a saved content from its znode's list in vs.history.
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
		vs.history = nil // free the whole map, because Go maps never shrink
	default:
		delete(vs.history, k.node)
	}
}

// ContentOf returns the content that n had when the view was opened. n must be
// a znode of the view.
func (v *View) ContentOf(n *Znode) *Content {
	c := &n.Content
	for old := v.tree.vers.history[n]; old != nil && old.until > v.epoch; old = old.older {
		c = &old.Content
	}
	return c
}

// Get returns the znode at path and its content in the view, or nils if the
// view has no such znode. It walks down from the root, because the tree's hash
// index knows only the znodes that exist now.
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
