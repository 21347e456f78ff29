// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
)

// Seeds are the few instances that Discover returns in place of all. If all of them come back
// empty, no list leads to the ensemble any more, and only its leader can tell them of it (D26).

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
		if who := sightings[addr].who; who.Storage != "" && who.Cluster == "" {
			p.peers.probe(ctx, addr, request)
		}
	}
}
