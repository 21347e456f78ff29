// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// Seeds are the few instances that Discover returns in place of all. If all of them come back
// empty, no list leads to the ensemble any more, and only its leader can tell them of it (D26).
//
// A seed without an ensemble gets a probe, and joins. Seeds that have bootstrapped another
// ensemble refuse all calls. Their leader calls back, and reads it in this one's refusal.
// Either takes a minute, because the list may be stale and lead to a neighbour.

// callLostSeeds acts if the sorted list of seeds leads to no member. own has the addresses of
// the members that answer, and sightings what runs at the others.
func (p *pilot) callLostSeeds(ctx context.Context, seeds, own []string, sightings map[string]sighting) {
	isMember := func(addr string) bool {
		return slices.Contains(own, addr) || sightings[addr].who.Cluster == p.peers.cluster()
	}
	if slices.ContainsFunc(seeds, isMember) {
		return
	}
	ctx, cancel := p.node.load.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request := appendDiscoveryRequest(nil, discoveryRequest{seeds: listDigest(seeds)})
	for _, addr := range seeds {
		switch who := sightings[addr].who; {
		case who.Cluster != "":
			e := bootstrap.Evidence{Listed: true}
			p.peers.observe(&e, who)
			if e.Proves() {
				p.withSeeds.add(who.Cluster)
			}
		case who.Storage != "":
			p.peers.probe(ctx, addr, request)
		}
	}
}

// partialList tells seeds from a list of all instances, which leaves one out only briefly, as in a rollout.
type partialList struct {
	addrs   []string  // what Discover has returned, sorted
	leftOut []string  // the addresses of running members that addrs does not lead to
	since   time.Time // from when it has returned addrs, and left out members
}

// update takes the arguments of callLostSeeds.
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

// couldBeSeeds reports whether this ensemble could have begun with the seeds that a rival has
// lost. If its own list is another, one of its members only has a seed's old address. If that
// list has all its members, the rival may have been given it by mistake.
func (p *pilot) couldBeSeeds(l partialList, lost uint64) bool {
	if self := []string{p.node.cfg.Advertise}; lost != listDigest(l.addrs) { // a list may leave out who asks
		l.addrs, l.leftOut = union(l.addrs, self), without(l.leftOut, self)
	}
	lasts := time.Since(l.since) >= staleFor || p.health.splitBrainReason() != "" // a new leader goes on yielding
	return lost == listDigest(l.addrs) && len(l.leftOut) > 0 && lasts
}
