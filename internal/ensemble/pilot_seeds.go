// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"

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

// couldBeSeeds reports whether this ensemble could have begun with the seeds that a rival has
// lost. If its own sorted list is another, one of its members only has a seed's old address.
func (p *pilot) couldBeSeeds(list []string, lost uint64) bool {
	cfg := p.node.cfg
	return cfg.Discover != nil && (lost == listDigest(list) || lost == listDigest(union(list, []string{cfg.Advertise})))
}
