// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"maps"
	"slices"
)

// Retain forgets all that the Net holds of the peers for which keep is false.
// The Net makes a record of every peer that it is asked about, even a member
// that has just left, so its owner calls Retain from time to time.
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
