// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"iter"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
)

// newestStamp returns the last timestamp of the log, applied or not. It is 0 in
// a new ensemble.
func (n *node) newestStamp() int64 {
	newest := n.appliedStamp()
	last, _ := n.store.LastIndex()
	var l raft.Log
	// Without a command the index is 0, and ReadLog fails.
	if n.store.ReadLog(n.store.LastCommand(last), &l) == nil {
		if st, err := state.ReadStamp(l.Extensions); err == nil {
			newest = max(newest, st.Now)
		}
	}
	return newest
}

func (n *node) appliedStamp() (now int64) {
	n.machine.Read(func(st *state.State) { now = st.Now })
	return now
}

// hasFormat reports whether a leader has found that all members know a format.
func (n *node) hasFormat(format uint64) (has bool) {
	n.machine.Read(func(st *state.State) { has = st.Format >= format })
	if has {
		return true
	}
	for stamp := range n.stamps() {
		if stamp.Format >= format {
			return true
		}
	}
	return false
}

// stamps yields the stamps of the log's commands, the newest first.
func (n *node) stamps() iter.Seq[state.Stamp] {
	return func(yield func(state.Stamp) bool) {
		last, _ := n.store.LastIndex()
		var l raft.Log
		// The loop ends when LastCommand returns 0, because there is no entry 0.
		for ; n.store.ReadLog(n.store.LastCommand(last), &l) == nil; last = l.Index - 1 {
			if stamp, err := state.ReadStamp(l.Extensions); err != nil || !yield(stamp) {
				return
			}
		}
	}
}
