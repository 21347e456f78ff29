// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"maps"
	"slices"
)

// Retain discards all state of the peers for which keep returns false. The
// owner of the Net must call it periodically, because the Net creates state for
// every peer that it is asked about, even for a member that has just left.
func (n *Net) Retain(keep func(id string) bool) {
	n.mu.Lock()
	ids := slices.AppendSeq(slices.Collect(maps.Keys(n.peers)), maps.Keys(n.routes))
	n.mu.Unlock()
	for _, id := range slices.DeleteFunc(slices.AppendSeq(ids, maps.Keys(n.log.errors())), keep) {
		n.Forget(id)
		n.log.forget(id)
		n.mu.Lock()
		delete(n.routes, id)
		n.mu.Unlock()
	}
}
