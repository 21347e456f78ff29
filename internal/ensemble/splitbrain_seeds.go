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

// callLostSeeds handles the case in which none of the discovered addresses, the
// seeds, belongs to a member of this ensemble. It probes each seed that has no
// ensemble yet. If a seed is in another ensemble, it records that ensemble in
// b.withSeeds.
//
// The seeds argument must be sorted. The own argument holds the addresses of
// this ensemble's members that answer, and the sightings argument says what was
// found at the other addresses.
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

// couldBeSeeds checks another ensemble's claim that its seeds have bootstrapped
// this ensemble, and reports whether the claim could be true. The lost argument
// is the hash of the addresses that the other ensemble discovers, and the
// argument l describes the addresses that this ensemble discovers. There are
// two reasons to reject the claim:
//
//   - The two ensembles discover different addresses. A member of this ensemble
//     then merely runs at an address that one of the other ensemble's seeds
//     used to have.
//   - The discovered addresses include all members of this ensemble, so they
//     are not a list of a few seeds. The other ensemble may have been given
//     these addresses by mistake.
func (b *splitBrain) couldBeSeeds(l partialList, lost uint64) bool {
	// Discover may leave out the instance that calls it, so also try the list
	// with our own address added.
	if self := []string{b.node.cfg.Advertise}; lost != listDigest(l.addrs) {
		l.addrs, l.leftOut = union(l.addrs, self), without(l.leftOut, self)
	}
	// Assume that Discover returns only seeds once its results have been
	// missing some running members for a minute. Skip that wait if this
	// ensemble already yields in a split brain, so that a new leader keeps
	// yielding.
	lasts := time.Since(l.since) >= staleFor || b.health.splitBrainReason() != ""
	return lost == listDigest(l.addrs) && len(l.leftOut) > 0 && lasts
}
