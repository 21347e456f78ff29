// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/util/wait"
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

// lostSeedsEvery is how often a leader calls its seeds while none of them
// belongs to an ensemble.
const lostSeedsEvery = time.Second

// seedsCalledWithin returns the time in which an ensemble calls seeds that have
// restarted with empty directories. A health poll has to show that the old
// seeds are gone, and a round of watchSeeds has to follow. If the leader was
// one of the seeds, the other members have to notice that it is gone, and a
// round of discovery.search has to follow.
func (c *Config) seedsCalledWithin() time.Duration {
	return max(pollEvery+pollTimeout, 2*c.Heartbeat) + lostSeedsEvery + probeTimeout
}

// watchSeeds calls the seeds while none of them belongs to an ensemble, so that
// seeds that return empty hear of this ensemble before they bootstrap another
// (see discovery.bootstrapDelay). As long as one seed answers the health polls,
// watchSeeds makes no lookups and no calls. It returns when the leadership
// ends.
func (b *splitBrain) watchSeeds(l *leadership) {
	answers := func(id string) bool { return id == b.node.cfg.ID || b.health.roster.get(id).answer != nil }
	for b.node.cfg.Discover != nil && wait.Tick(l.ctx, lostSeedsEvery) {
		// If Discover has never returned an address, this member is itself the
		// only seed, and Discover leaves it out.
		ids := l.seedMembers.Load()
		if !b.peers.discovered.Load() || ids != nil && slices.ContainsFunc(*ids, answers) {
			continue
		}
		if b.lookForSeeds(l) {
			wait.Sleep(l.ctx, splitBrainEvery) // it is too late to hurry, and watchHistories takes over
		}
	}
}

// lookForSeeds runs one round of watchSeeds. It reports whether it has found a
// seed that is in another ensemble.
func (b *splitBrain) lookForSeeds(l *leadership) (taken bool) {
	seeds, _ := b.peers.discover(l.ctx) // if the lookup fails, the next round tries again
	answering := b.answering()
	var sightings map[string]sighting
	if !slices.ContainsFunc(seeds, func(addr string) bool { return answering[addr] != "" }) {
		ctx, cancel := b.node.load.WithTimeout(l.ctx, probeTimeout)
		defer cancel()
		sightings = b.peers.search(ctx, seeds)
	}
	for _, s := range sightings {
		if s.who.Cluster != "" && s.who.Cluster != b.peers.cluster() {
			return true
		}
	}
	b.callLostSeeds(l, seeds, answering, sightings)
	return false
}

// callLostSeeds handles the case in which none of the discovered addresses, the
// seeds, belongs to a member of this ensemble. It probes each seed that has no
// ensemble yet. If a seed is in another ensemble, it records that ensemble in
// b.withSeeds. In any case, it records the IDs of the seeds that are members in
// l.seedMembers.
//
// The seeds argument must be sorted. The own argument is the result of
// answering, and the sightings argument says what was found at the other
// addresses.
func (b *splitBrain) callLostSeeds(
	l *leadership, seeds []string, own map[string]string, sightings map[string]sighting,
) {
	if len(seeds) == 0 {
		return
	}
	var members []string
	for _, addr := range seeds {
		if who := sightings[addr].who; own[addr] != "" || who.Cluster == b.peers.cluster() {
			members = append(members, cmp.Or(own[addr], who.ID))
		}
	}
	l.seedMembers.Store(&members)
	if len(members) > 0 {
		return
	}
	ctx, cancel := b.node.load.WithTimeout(l.ctx, 5*time.Second)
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

// update records the result of one search. Its arguments are the sorted result
// of Discover, the addresses of the members that answer, and what was found at
// the other addresses.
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
