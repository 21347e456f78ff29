// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// maxCompared limits how many descendants Missed examines for a subtree watch,
// because writes are blocked while it runs. A larger subtree is assumed to have
// changed.
const maxCompared = 16 * state.Chunk

// Missed is called when a client sets a watch again after a reconnect
// (KindResume). It returns the type of the event that tells the client about
// the changes that the watch has missed since q.Since, or 0 if the watch has
// certainly missed none.
func Missed(t *state.State, q *Request, reader []state.Identity) watch.EventType {
	n := t.Find(q.Path)
	switch q.Watch {
	case WatchCreated:
		if n == nil || int64(n.Czxid) != q.N {
			return watch.EventDeleted
		}
		return 0
	case WatchOnceData, WatchOnceChildren:
		if n == nil || n.Czxid > q.Since {
			return watch.EventDeleted
		}
	}
	// Nothing can be concluded from a zxid that is not in this ensemble's
	// history.
	if t.Skipped(q.Since) {
		return watch.EventOverflow
	}
	if n == nil {
		return missedWhileAbsent(t, q)
	}
	missed := missedAt(n, q)
	if missed != 0 && !n.ACL().Allows(state.PermRead, reader) {
		return watch.EventOverflow
	}
	return missed
}

// missedWhileAbsent checks whether a watch on a znode that does not exist now
// may have missed a change since the zxid q.Since. If the znode has existed at
// any time since then, the children of its nearest existing ancestor must have
// changed too. missedWhileAbsent therefore returns EventOverflow if that
// ancestor's children have changed since q.Since, and 0 otherwise.
func missedWhileAbsent(t *state.State, q *Request) watch.EventType {
	var above *state.Znode
	for path := q.Path; above == nil; above = t.Find(path) {
		path = zkpath.Parent(path)
	}
	if above.Pzxid() > q.Since {
		return watch.EventOverflow
	}
	return 0
}

func missedAt(n *state.Znode, q *Request) watch.EventType {
	changed := func(n *state.Znode) bool { // the config znode changes without a new zxid
		return n.Mzxid > q.Since || n.Mzxid == q.Since && n.Path() == state.ConfigPath
	}
	switch {
	case q.Watch == WatchOnceAbsent:
		return watch.EventCreated
	case q.Watch == WatchOnceData && changed(n):
		return watch.EventChanged
	case q.Watch == WatchOnceChildren && n.Pzxid() > q.Since:
		return watch.EventChildren
	case q.Watch.Once():
		return 0
	case n.Pzxid() > q.Since, q.Watch != WatchChildSet && changed(n):
		return watch.EventOverflow
	case q.Watch != WatchSubtree:
		return 0
	}
	compared := 0
	if !state.Descendants(n, func(below *state.Znode) bool {
		compared++
		return compared <= maxCompared && !changed(below) && below.Pzxid() <= q.Since
	}) {
		return watch.EventOverflow
	}
	return 0
}
