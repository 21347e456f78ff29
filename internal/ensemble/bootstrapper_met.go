// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// An instance that has met an ensemble does not bootstrap another (D26). It stores
// the members until all of them answer without a log. A stranger's would never answer, so
// unless its list really leads there, it stores only the ids that are in Peers. For
// Discover, see discovery_met.go.

const ensembleExists = "an ensemble exists, and "

// awaitsEnsemble says why an instance that has met an ensemble does not bootstrap.
const awaitsEnsemble = ensembleExists + "its members do not answer: start them; " +
	"if all their data is lost, or a wrong list has led to them, " +
	"restart the instances that have met it with empty directories: theirs hold no data yet"

// met returns the members that may have the data of this instance's ensemble.
func (b *bootstrapper) met() []string { return b.node.markers.met.get() }

// noteEnsemble remembers the members of an ensemble that the others' answers show.
func (b *bootstrapper) noteEnsemble(answers map[string]bootstrap.Status, confirmed bool) {
	n := b.node
	if n.lastIndex() > 0 {
		return
	}
	answers[n.cfg.ID] = bootstrap.Status{}
	n.markers.met.update(func(before []string) []string {
		return slices.DeleteFunc(bootstrap.Met(before, answers), func(id string) bool {
			return !confirmed && !n.cfg.inPeers(id) && !slices.Contains(before, id)
		})
	})
}
