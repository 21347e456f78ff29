// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"slices"

	"github.com/zk/zk/internal/state"
)

// notifyAccess sends EventACL to the receivers that ask for it, if c begins or
// ends a refusal of their reads (WT-54). No read of a missing znode is refused.
func (t *Table) notifyAccess(c *state.Change, zxid state.Zxid) {
	var before, after *state.AccessList
	switch c.Kind {
	case state.Created:
		after = c.ACL
	case state.Deleted:
		before = c.ACL
	case state.ACLChanged:
		before, after = c.Former, c.ACL
	}
	if before == after {
		return
	}
	notify := func(watches *chain, losses bool) {
		if watches == nil {
			return
		}
		for e := watches.first; e != nil; e = e.next {
			r := e.to
			if !r.Access || r.serial == t.serial || r.watcher.endedBy != 0 {
				continue
			}
			if may := r.watcher.mayRead(after); may != r.watcher.mayRead(before) && (may || losses) {
				r.serial = t.serial
				t.deliver(r, Event{Type: EventACL, Path: c.Path, Zxid: zxid})
			}
		}
	}
	for _, l := range [...]*list{t.data, t.child, t.subtree} {
		notify(l.at[c.Path], true)
	}
	if c.Kind == state.ACLChanged { // the other kinds would give away the names of closed znodes
		for _, n := range t.subtree.trail(c.Path) {
			notify(t.subtree.at[c.Path[:n]], false)
		}
	}
}

// IdentitiesChanged sends EventOverflow to the session's receivers that ask for
// EventACL, because it may read other znodes now (WT-54).
func (t *Table) IdentitiesChanged(w *Watcher, zxid state.Zxid) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range w.receivers {
		if r.Access && w.endedBy == 0 {
			t.deliver(r, Event{Type: EventOverflow, Path: r.path(), Zxid: zxid})
		}
	}
}

func changesACL(changes []state.Change) bool {
	return slices.ContainsFunc(changes, func(c state.Change) bool { return c.Kind == state.ACLChanged })
}

// ACLChangedAfter reports whether any ACL may have changed after a zxid. The
// znodes do not record when.
func (t *Table) ACLChangedAfter(z state.Zxid) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.aclZxid > z
}
