// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"testing"

	"github.com/zk/zk/internal/state"
)

// WT-54.
func TestSnapshotReportsChangeOfAccess(t *testing.T) {
	st, table, r := newTree(), newTable(), &recorder{}
	st.do(create("/a", 0))
	table.Register(newWatcher(1), &Receiver{Sink: r, Access: true}, "/a", Node)
	for _, perm := range []state.Perm{state.PermAdmin, state.PermAll} {
		old := st.snapshot(t)
		st.do(state.Op{Kind: state.SetACL, Path: "/a", Version: -1, ACL: []state.ACL{{Perm: perm, Scheme: "world", ID: "anyone"}}})
		r.events = nil
		table.FireDifferences(old, st.State)
		if len(r.events) != 1 || r.events[0].Type != EventACL {
			t.Errorf("%v: got %v, want one EventACL", perm, r.events)
		}
		if !table.ACLChangedAfter(old.Zxid) {
			t.Errorf("%v: no ACL counts as changed, want that for clients that reconnect", perm)
		}
	}
}
