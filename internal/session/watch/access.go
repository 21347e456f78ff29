// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"slices"

	"github.com/zk/zk/internal/state"
)

// notifyAccess sends EventACL to the receivers that have Access set, if the
// change c makes their reads of the znode start or stop failing with ErrNoAuth
// (WT-54). A znode that does not exist counts as readable, so creating or
// deleting a znode can have this effect too.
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
	notify := func(watches *chain) {
		if watches == nil {
			return
		}
		for e := watches.first; e != nil; e = e.next {
			r := e.to
			if !r.Access || r.serial == t.serial || r.watcher.endedBy != 0 {
				continue
			}
			if r.watcher.mayRead(after) != r.watcher.mayRead(before) {
				r.serial = t.serial
				t.deliver(r, Event{Type: EventACL, Path: c.Path, Zxid: zxid})
			}
		}
	}
	for _, l := range [...]*list{t.data, t.child, t.subtree} {
		notify(l.at[c.Path])
	}
	// Subtree watches further up are told only about ACL changes. Telling them
	// about creates and deletes would reveal the names of unreadable znodes.
	if c.Kind == state.ACLChanged {
		for _, n := range t.subtree.trail(c.Path) {
			notify(t.subtree.at[c.Path[:n]])
		}
	}
}

// IdentitiesChanged is called when a session's identities have changed, which
// may change which znodes the session can read. To report that, it sends
// EventOverflow to each of the session's receivers whose Access field is true
// (WT-54).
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

// ACLChangedAfter reports whether any ACL in the tree may have changed after
// zxid z. It cannot be more specific, because a znode does not record when its
// ACL was changed.
func (t *Table) ACLChangedAfter(z state.Zxid) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.aclZxid > z
}
