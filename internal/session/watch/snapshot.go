// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// FireDifferences is called when a snapshot replaces the tree. It notifies
// every watcher of the differences between the previous state, old, and the new
// state, now. The differences do not show every change, for example if a znode
// was created and deleted again. A watch that may have missed such a change
// gets EventOverflow after its other events (WT-34).
func (t *Table) FireDifferences(old, now *state.State) {
	t.AnnounceExpiry(now)
	t.EndGrants(now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.batch++
	t.aclZxid = now.Zxid
	var paths []string
	for _, l := range [...]*list{t.data, t.child, t.subtree} {
		for p := range l.at {
			paths = append(paths, p)
		}
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	g := gap{old: old, now: now, unseen: map[string]bool{}}
	incomplete := map[string]bool{} // the paths of subtree watches that may have missed a change
	// Visit descendants before their ancestors, so that a znode's own event
	// precedes its parent's EventChildren (WT-10).
	for _, p := range slices.Backward(paths) {
		if above := t.subtree.trail(p); len(above) > 1 || len(above) == 1 && above[0] < len(p) {
			continue // the walk for an ancestor's subtree watch covers p
		}
		below := t.subtree.at[p] != nil
		now.Differences(old, p, below, func(c state.Change, silent bool) {
			if !silent { // a silent change repeats the EventChildren that was just sent
				t.fireLocked(c, now.Zxid)
			}
			if below && (g.hides(c.Path) || c.Kind == state.Children && g.hasUnseenChildren(c.Path)) {
				for _, n := range t.subtree.trail(c.Path) {
					incomplete[c.Path[:n]] = true
				}
			}
		})
	}
	for _, p := range paths {
		t.serial++
		if g.hides(p) {
			t.notifyGap(t.data.at[p], p, &g)
			t.notifyGap(t.child.at[p], p, &g)
			incomplete[p] = true
		}
		if incomplete[p] {
			t.notifyGap(t.subtree.at[p], p, &g)
		}
	}
}

// notifyGap sends EventOverflow to the given watches, which are set on path and
// may be nil. It leaves out the receivers that have no use for the event:
//
//   - A ZooKeeper client cannot be sent the event, and keeps its watch.
//   - A receiver with Grant set waits only for a deletion, which a snapshot
//     cannot hide.
//   - A session that the new state has ended is about to get EventSession.
func (t *Table) notifyGap(watches *chain, path string, g *gap) {
	if watches == nil {
		return
	}
	for e := watches.first; e != nil; {
		r := e.to
		e = e.next
		ended := r.watcher.endedBy != 0 || g.old.Session(r.watcher.id) != nil && g.now.Session(r.watcher.id) == nil
		if r.Port || r.Grant || ended || r.serial == t.serial {
			continue
		}
		r.serial = t.serial
		t.deliver(r, Event{Type: EventOverflow, Path: path, Zxid: g.now.Zxid})
		if r.Once {
			t.endLocked(r, nil)
		}
	}
}

// gap infers what may have happened between two states, beyond the differences
// between them.
type gap struct {
	old, now *state.State
	unseen   map[string]bool // caches the results of hasUnseenChildren
}

// hides reports whether the znode at path may have had a change that the
// differences do not show. If both states have the same znode, repeated writes
// to its data do not count as hidden, because a watch may always merge their
// events.
func (g *gap) hides(path string) bool {
	a, b := g.old.Find(path), g.now.Find(path)
	switch {
	case sameZnode(a, b):
		return false
	case a != nil: // nothing records what happened to the znode before its deletion
		return true
	}
	return b != nil && b.Version != 0 || g.mayHaveComeAndGone(path)
}

// mayHaveComeAndGone reports whether a znode that neither state has may have
// existed at path, which is not the root.
func (g *gap) mayHaveComeAndGone(path string) bool {
	dir := zkpath.Parent(path)
	a, b := g.old.Find(dir), g.now.Find(dir)
	if sameZnode(a, b) || dir == "/" {
		return g.hasUnseenChildren(dir)
	}
	return a != nil || g.hasUnseenChildren(dir) || g.mayHaveComeAndGone(dir)
}

// hasUnseenChildren reports whether the znode at dir in the new state has had
// children that were created and deleted between the two states. A znode counts
// the creations of its children, so there were such children if that count has
// risen by more than the number of new children.
func (g *gap) hasUnseenChildren(dir string) bool {
	b := g.now.Find(dir)
	unseen, known := g.unseen[dir]
	if known || b == nil {
		return unseen
	}
	created := creations(b)
	if a := g.old.Find(dir); sameZnode(a, b) {
		created -= creations(a)
	}
	if created != 0 {
		state.ChildrenAfter(&b.Content, dir, "", func(child *state.Znode) bool {
			if !sameZnode(g.old.Find(child.Path()), child) {
				created--
			}
			return true
		})
	}
	g.unseen[dir] = created != 0
	return created != 0
}

// creations returns how many children of n have ever been created, modulo 2^31.
// Cversion counts both creations and deletions.
func creations(n *state.Znode) int64 {
	st := n.Stat()
	return int64((uint32(st.Cversion) + uint32(st.NumChildren)) / 2)
}

func sameZnode(a, b *state.Znode) bool { return a != nil && b != nil && a.Czxid == b.Czxid }
