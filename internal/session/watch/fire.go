// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"slices"

	"github.com/zk/zk/internal/state"
)

// Fire sends the events for the changes that one request has made. The caller
// holds the state's write lock, so each event is delivered before any read can
// see the change (WT-20).
func (t *Table) Fire(changes []state.Change, zxid state.Zxid) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.batch++
	if changesACL(changes) {
		t.aclZxid = zxid
	}
	if t.count == 0 {
		return
	}
	for i := range changes {
		changes[i].Each(func(c state.Change) { t.fireLocked(c, zxid) })
	}
}

// AnnounceExpiry gives Go clients early notice that a restore or a recovery has
// ended their sessions. The now parameter is the new state. If a client's
// session is missing from that state, each of the session's data watches gets
// EventSession. The watches stay set.
//
// AnnounceExpiry must be called before the other watch events of a restore or a
// recovery are sent. A client that receives one of those events then already
// knows that its session has ended, even if it never hears from a member again
// (RS-17).
func (t *Table) AnnounceExpiry(now *state.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.data.at {
		for e := c.first; e != nil; e = e.next {
			if r := e.to; r.Relay && r.watcher.endedBy == 0 && now.Session(r.watcher.id) == nil {
				r.Sink.Send(Event{Type: EventSession, Expired: true})
			}
		}
	}
}

// EndGrants sends EventDeleted to each receiver that has Grant set and whose
// znode is missing from the new state (the now parameter). It then ends those
// receivers.
//
// EndGrants must be called before the other watch events of a restore or a
// recovery are sent. A restore or a recovery deletes the znodes of a lock's
// holder and of its waiters at the same time, and a waiter on a client has to
// learn first that its own znode is gone. If the waiter first saw the znode
// ahead of it disappear, it would take the lock while the holder's lease may
// still be running.
func (t *Table) EndGrants(now *state.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var ended []*Receiver
	for path, c := range t.data.at {
		if now.Find(path) != nil {
			continue
		}
		for e := c.first; e != nil; e = e.next {
			if r := e.to; r.Grant && r.watcher.endedBy == 0 {
				t.deliver(r, Event{Type: EventDeleted, Path: path, Zxid: now.Zxid})
				ended = append(ended, r)
			}
		}
	}
	for _, r := range ended {
		t.endLocked(r, nil)
	}
}

func (t *Table) fireLocked(c state.Change, zxid state.Zxid) {
	t.serial++
	ev := Event{Type: EventType(c.Kind), Path: c.Path, Zxid: zxid}
	notified := 0
	quiet := t.isUnwatched(&c)
	if !quiet {
		t.notifyAccess(&c, zxid)
	}
	switch {
	case c.Kind == state.ACLChanged, quiet && (ev.Type == EventChildren || t.dirs.missed == t.batch):
		return
	case quiet:
		notified = t.notifyAbove(ev, c.Dir, c.ACL)
		if notified == 0 && t.droppedAbove(c.Dir) {
			t.dirs.missed = t.batch
		}
	case ev.Type == EventChildren:
		notified = t.notifyAt(t.child, c.Path, ev, c.ACL)
	default:
		notified = t.notifyAt(t.data, c.Path, ev, c.ACL)
		if ev.Type == EventDeleted {
			notified += t.notifyAt(t.child, c.Path, ev, c.ACL)
		}
		notified += t.notifyAbove(ev, c.Path, c.ACL)
	}
	if notified > 0 {
		t.notified[c.Kind].Add(int64(notified))
	}
}

// droppedAbove reports whether the subtree watches on path and on its ancestors
// would all discard the remaining events of the current batch of changes, for
// example because their buffers have overflowed. If so, the caller need not
// generate those events.
func (t *Table) droppedAbove(path string) bool {
	return !slices.ContainsFunc(t.subtree.trail(path), func(n int) bool {
		return t.subtree.at[path[:n]].missed != t.batch
	})
}

// isUnwatched speeds up the deletion of a whole tree, by telling the caller
// when it can skip most watch lookups. A true result means that the change c
// can match no watches other than subtree watches on its ancestors. One lookup
// gives that result for all znodes in a directory. For a change that is not
// part of such a deletion, isUnwatched returns false without looking at the
// watches.
func (t *Table) isUnwatched(c *state.Change) bool {
	d := &t.dirs
	switch {
	case c.Dir == "":
		return c.Kind == state.Children && c.Path == d.last && d.unread
	case c.Dir != d.last:
		d.last, d.empty, d.unread, d.missed = c.Dir, d.paths[c.Dir] == 0, t.child.at[c.Dir] == nil, 0
	}
	return d.empty
}

// notifyAbove notifies the subtree watches at a path and above it.
func (t *Table) notifyAbove(ev Event, path string, acl *state.AccessList) (notified int) {
	for _, n := range slices.Backward(t.subtree.trail(path)) {
		notified += t.notifyAt(t.subtree, path[:n], ev, acl)
	}
	return notified
}

// notifyAt delivers ev to the watches in l that are set on path, and returns
// how many receivers it has notified.
func (t *Table) notifyAt(l *list, path string, ev Event, acl *state.AccessList) (notified int) {
	c := l.at[path]
	if c == nil || c.missed == t.batch {
		return 0
	}
	listening := false
	for e := c.first; e != nil; {
		next, r := e.next, e.to
		if r.watcher.endedBy != 0 || r.missed == t.batch {
			e = next
			continue
		}
		listening = true
		if e.kind >= OnceData {
			r.remove(e)
			t.releaseLocked(e)
		}
		if e.kind != ChildSet || ev.Type == EventChildren {
			// A one-shot watch is used up even if the session may not read the
			// znode, and therefore gets no event (WT-24).
			readable := r.Grant || r.watcher.mayRead(acl)
			if readable && r.serial != t.serial {
				r.serial = t.serial
				t.deliver(r, ev)
				notified++
			}
			// Without an event, a Go client would not learn that its watch has
			// ended.
			if !readable && r.Once && r.Relay {
				t.deliver(r, Event{Type: EventOverflow, Path: path, Zxid: ev.Zxid})
			}
		}
		if r.Once {
			t.endLocked(r, nil)
		}
		e = next
	}
	if !listening {
		c.missed = t.batch
	}
	return notified
}

// deliver passes one event to a receiver. If the receiver's buffer overflows,
// deliver counts and reports the overflow.
func (t *Table) deliver(r *Receiver, ev Event) {
	if r.Receive(ev) {
		t.overflows++
		t.overflowed(r.last.Path, r.watcher.id)
	}
	if r.dropping {
		r.missed = t.batch
	}
}
