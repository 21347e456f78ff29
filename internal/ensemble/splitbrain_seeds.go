// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// Discover may return only a few fixed instances, called seeds, instead of all
// instances. If all seeds restart with empty directories, no discovered address
// leads to the ensemble any more, and only the ensemble's leader can tell the
// seeds that it exists (D26). There are two cases:
//
//   - A seed that has no ensemble yet is probed by the leader, and then joins.
//   - Seeds that have already bootstrapped a second ensemble reject all calls
//     from this ensemble. The second ensemble's leader then calls us back. We
//     reject that call too, and the text of our rejection tells that leader
//     that our seeds are now in its ensemble.
//
// Both cases take a minute, because the discovered addresses may be stale and
// lead to another installation.

// callLostSeeds handles the case in which none of the discovered addresses
// leads to a member of this ensemble. It probes the seeds that have no
// ensemble, and records the ensembles of the other seeds in p.withSeeds. seeds
// has the discovered addresses, sorted. own has the addresses of the members
// that answer, and sightings says what was found at the other addresses.
func (b *splitBrain) callLostSeeds(ctx context.Context, seeds, own []string, sightings map[string]sighting) {
	isMember := func(addr string) bool {
		return slices.Contains(own, addr) || sightings[addr].who.Cluster == b.peers.cluster()
	}
	if slices.ContainsFunc(seeds, isMember) {
		return
	}
	ctx, cancel := b.node.load.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request := appendDiscoveryRequest(nil, discoveryRequest{seeds: listDigest(seeds)})
	for _, addr := range seeds {
		switch who := sightings[addr].who; {
		case who.Cluster != "":
			e := bootstrap.Evidence{Listed: true}
			b.peers.observe(&e, who)
			if e.Proves() {
				b.withSeeds.add(who.Cluster)
			}
		case who.Storage != "":
			b.peers.probe(ctx, addr, request)
		}
	}
}

// partialList tracks whether Discover returns only seeds or all instances. A
// list of seeds leaves out running members permanently, whereas a list of all
// instances leaves one out only briefly, for example during a rollout.
type partialList struct {
	addrs   []string  // the latest result of Discover, sorted
	leftOut []string  // the addresses of the running members to which addrs does not lead
	since   time.Time // since when Discover has returned addrs and has left out members
}

// update records the result of one search. Its arguments are the same as those
// of callLostSeeds.
func (l *partialList) update(addrs, own []string, sightings map[string]sighting) {
	reached := slices.Clone(addrs)
	for _, addr := range addrs {
		reached = append(reached, sightings[addr].who.Addr)
	}
	if len(l.leftOut) == 0 || !slices.Equal(addrs, l.addrs) {
		l.since = time.Now()
	}
	l.addrs, l.leftOut = addrs, without(own, reached)
}

// couldBeSeeds reports whether this ensemble could have been bootstrapped by
// the seeds that another ensemble says it has lost. lost is the hash of that
// ensemble's discovered addresses, and l describes our own. There are two
// reasons to reject the other ensemble's claim:
//
//   - The claim is rejected if this ensemble discovers different addresses than
//     the other one. In that case, a member of this ensemble merely runs at an
//     address that a seed used to have.
//   - The claim is rejected if the discovered addresses include all members of
//     this ensemble, because they are then not a list of a few seeds. The other
//     ensemble may have been given these addresses by mistake.
func (b *splitBrain) couldBeSeeds(l partialList, lost uint64) bool {
	// Discover may leave out the instance that calls it, so also try the list
	// with our own address added.
	if self := []string{b.node.cfg.Advertise}; lost != listDigest(l.addrs) {
		l.addrs, l.leftOut = union(l.addrs, self), without(l.leftOut, self)
	}
	// A list counts as a list of seeds only once it has left out running
	// members for a minute. If this ensemble already yields in a split brain, a
	// new leader keeps yielding without waiting for that minute.
	lasts := time.Since(l.since) >= staleFor || b.health.splitBrainReason() != ""
	return lost == listDigest(l.addrs) && len(l.leftOut) > 0 && lasts
}
