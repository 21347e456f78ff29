// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
)

// Instances that could not discover each other may have bootstrapped two
// ensembles, which can then both grant the same lock. This is a split brain,
// and this file lets the leader detect it. The other ensemble is called a
// rival.
//
// Both ensembles keep their data, because only an operator can decide which
// data to keep. Once the smaller ensemble knows of the larger one, it yields:
// it reports that it is not ready, gives no session a lease (see
// Leases.Withheld), and rejects writes (see Writer.checkYield). Because only
// the smaller ensemble yields, a single stray instance never takes a healthy
// service out of rotation.

// splitBrain is the part that looks for other ensembles while this member
// leads, and that describes this ensemble to members of another one.
type splitBrain struct {
	node   *node
	peers  *peers
	health *health

	found            *recent                  // IDs of other ensembles that are proven to be of this installation
	rivals           *recent                  // ensembles in found that run where one of our members should be
	withSeeds        *recent                  // other ensembles that contain our seeds; see callLostSeeds
	list             atomic.Pointer[[]string] // the last non-empty list of addresses from Config or Discover
	warnedSplitBrain logging.Limit
}

func newSplitBrain(n *node, p *peers, h *health) *splitBrain {
	return &splitBrain{node: n, peers: p, health: h, found: newRecent(), rivals: newRecent(), withSeeds: newRecent()}
}

// splitBrainEvery is how often a leader looks for another ensemble.
const splitBrainEvery = 10 * time.Second

const (
	// resumeAfter is how long an ensemble that has yielded in a split brain
	// waits before it grants locks again, if it has become the larger of the
	// two. The wait gives the other ensemble time to stop granting locks. The
	// other ensemble stops only at its next check of the sizes, which may come
	// up to 2 * splitBrainEvery after this ensemble's last check.
	resumeAfter = 3 * splitBrainEvery

	// callBackAfter is how long the leader waits before it calls back a member
	// of another ensemble. That member's call has just been rejected. The delay
	// gives it time to read the rejection, and so to learn that it has reached
	// a different ensemble.
	callBackAfter = 100 * time.Millisecond
)

const twoEnsembles = "there are two ensembles: stop the members of the one to discard, " +
	"empty their directories, and start them again"

// whichToKeep warns the operator against simply keeping the larger ensemble of
// a split brain. If new servers have bootstrapped without an old member, they
// outnumber that member but don't have its data.
const whichToKeep = "each has writes that the other lacks, and the smaller one may have the data that you want, " +
	"so back up both first"

// watchHistories periodically looks for a second ensemble of this installation,
// and for a recovery of the quorum that this ensemble has missed. It makes this
// ensemble yield while a larger one exists, and returns when the leadership
// ends.
func (b *splitBrain) watchHistories(l *leadership) {
	// Start as if a larger ensemble had been seen just now, because the
	// previous leader may have seen one just before this leadership began.
	outnumberedAt := time.Now()
	for {
		why, mayHaveRival := b.compare(l)
		if l.ctx.Err() != nil {
			return
		}
		if why != "" {
			outnumberedAt = time.Now()
		}
		if (why != "" || !mayHaveRival || time.Since(outnumberedAt) > resumeAfter) && b.health.setSplitBrain(why) {
			b.health.poll(l.ctx) // the followers acknowledge writes until a poll tells them
		}
		select {
		case <-time.After(splitBrainEvery):
		case <-b.found.arrived:
		case <-b.health.strangers.arrived:
			wait.Sleep(l.ctx, callBackAfter)
		case <-l.ctx.Done():
			return
		}
	}
}

// compare looks for rivals once, and logs those that it finds. If one of them
// is larger than this ensemble, compare returns the reason for yielding to it.
// mayHaveRival is also true if another ensemble has no leader, because it cannot
// say whether it is a rival until it has elected one.
func (b *splitBrain) compare(l *leadership) (why string, mayHaveRival bool) {
	members, sizes, electing := b.probeEnsembles(l)
	if len(members) == 1 || l.ctx.Err() != nil {
		return "", electing
	}
	logSplitBrain(b.node.log, &b.warnedSplitBrain, members)
	if larger := bootstrap.Largest(members, sizes); larger != b.peers.cluster() {
		why = fmt.Sprintf("%s; the other one is at %q; %s", twoEnsembles, union(members[larger]), whichToKeep)
	}
	return why, true
}

// answering returns the IDs of this member and of the members that have
// answered its last health poll, by address.
func (b *splitBrain) answering() map[string]string {
	ids := map[string]string{}
	for id := range b.health.roster.answers() {
		ids[b.peers.lastAddr(id)] = id
	}
	ids[b.node.cfg.Advertise] = b.node.cfg.ID
	return ids
}

// probeEnsembles looks for other ensembles of this installation. It calls only
// the addresses that the last health poll did not reach. It returns two maps
// that are keyed by ensemble ID and include this ensemble. The first holds the
// addresses of the running members that were found, and the second holds the
// size that each ensemble reports for itself. electing is true if a member of any
// other ensemble has answered that it has no leader.
func (b *splitBrain) probeEnsembles(l *leadership) (members map[string][]string, sizes map[string]int, electing bool) {
	ctx, cancel := context.WithTimeout(l.ctx, b.node.load.Stretch(5*time.Second))
	defer cancel()
	cfg, at := b.node.cfg, b.peers.addresses(ctx)
	listed, known := union(at.given), b.found.list()
	if len(listed) > 0 {
		b.list.Store(new(listed))
	} else if last := b.list.Load(); last != nil && len(known) > 0 { // a failed lookup must not end a split brain
		listed, at.given = *last, slices.Clone(*last)
	}
	callers := b.health.strangers.list()
	// With Discover, a member's old address may since have been given to
	// another service, so look for rivals only at the discovered addresses.
	// Also call back the members of other ensembles that have called us,
	// because a rival's leader is among them if it has found this ensemble too.
	//
	// As long as no split brain has been found, call back a member of another
	// ensemble only once a minute. Each call back is itself a call from another
	// ensemble, so with more frequent calls, two unrelated ensembles would keep
	// calling each other back forever.
	if cfg.Discover != nil {
		at.members = nil
		if len(known) == 0 && b.health.splitBrainReason() == "" {
			callers = b.health.strangers.every(staleFor)
		}
	}
	answering, seen := b.answering(), map[string]bool{b.node.store.StorageID: true}
	for _, id := range answering {
		seen[b.peers.storageOf(id)] = true
	}
	own := slices.Sorted(maps.Keys(answering))
	members, sizes = map[string][]string{b.peers.cluster(): slices.Clone(own)}, map[string]int{}
	found := map[string]map[string]sighting{} // by ensemble ID, then by address
	mutual := map[string]bool{}
	sightings := b.peers.search(ctx, without(append(at.all(), callers...), own))
	if cfg.Discover != nil {
		b.callLostSeeds(l, listed, answering, sightings)
		l.seeds.update(listed, own, sightings)
	}
	for addr, s := range sightings {
		cluster := s.who.Cluster
		if !slices.Contains(known, cluster) && !b.couldBeSeeds(l.seeds, s.rival.lostSeeds) {
			s.rival.lostSeeds = 0
		}
		mutual[cluster] = mutual[cluster] || s.rival.foundCaller
		ours := cluster == "" || cluster == b.peers.cluster()
		electing = electing || !ours && s.rival.running == 0
		if ours || seen[s.who.Storage] || !b.related(s) && !slices.Contains(at.given, addr) {
			continue
		}
		if found[cluster] == nil {
			found[cluster] = map[string]sighting{}
		}
		found[cluster][addr], seen[s.who.Storage] = s, true
	}
	for cluster, at := range found {
		if size, ok := b.weigh(cluster, at, mutual[cluster]); ok {
			members[cluster], sizes[cluster] = slices.Collect(maps.Keys(at)), size
		}
	}
	sizes[b.peers.cluster()] = b.running()
	return members, sizes, electing
}

// related reports whether s, the result of calling a member of another
// ensemble, shows that both ensembles are of one installation. That is the case
// if one of the two lists a member of the other.
//
// With Discover, the rule is stricter, because another service may reuse a
// member's address, and so be listed by accident. related then returns true
// only if the other ensemble reports that it discovers this ensemble's members
// instead of its own (see rival.lostSeeds).
func (b *splitBrain) related(s sighting) bool {
	return s.rival.lostSeeds != 0 || b.node.cfg.Discover == nil && b.peers.trustsNames(s.rival) &&
		(b.peers.lists(s.who) || s.rival.listsCaller || b.wasEmptied(s))
}

// wasEmptied reports whether the sighted instance looks like one of our members
// that has lost its data directory, generated a new ID, and bootstrapped an
// ensemble of its own.
//
// This is a guess, which rests only on the instance having the address of one
// of our members. An unrelated instance could also have been given that
// address. wasEmptied therefore returns true only while the instance is the
// sole running member of its ensemble, and this ensemble is larger. Since only
// the smaller ensemble yields, a wrong guess cannot make this ensemble stop
// serving.
func (b *splitBrain) wasEmptied(s sighting) bool {
	hadAddr := func(id string) bool { return raftstore.IsGenerated(id) && b.peers.lastAddr(id) == s.who.Addr }
	return s.rival.running == 1 && b.running() > 1 &&
		raftstore.IsGenerated(s.who.ID) && slices.ContainsFunc(b.peers.others(), hadAddr)
}

// weigh decides whether another ensemble is a rival, meaning a second ensemble
// of this installation. The alternative is that it is unrelated, and was
// reached through a stale address. The found argument holds what this member
// saw of the other ensemble's members, by address. The mutual argument is true
// if the other ensemble has found this one too.
//
// The size result is the number of running members that a rival reports,
// provided that the rival has found this ensemble too. Without Discover, it is
// also enough that the two have members in common. In all other cases the
// result is 0, because a large ensemble that knows nothing of this one must not
// be able to stop it.
func (b *splitBrain) weigh(cluster string, found map[string]sighting, mutual bool) (size int, isRival bool) {
	n := b.node
	var members []raftnet.Identity
	e, listed := bootstrap.Evidence{Listed: true}, false
	for addr, s := range found {
		size, members = max(size, s.rival.running), append(members, s.who)
		e.Vouched = e.Vouched || b.related(s)
		listed = listed || n.isServer(s.who.ID) || n.cfg.inPeers(s.who.ID) || slices.Contains(n.cfg.Join, addr) ||
			e.Vouched && b.wasEmptied(s)
		e.Named = e.Named || b.peers.trustsNames(s.rival) && b.peers.names(addr, s.who)
		e.Only = e.Only || s.rival.running == 1 && !announcesOtherName(s.who, addr)
	}
	b.peers.observe(&e, members...)
	if !e.Proves() {
		return 0, false
	}
	b.found.add(cluster)
	if listed {
		b.rivals.add(cluster)
	}
	if !mutual && (n.cfg.Discover != nil || !listed && !e.Vouched) {
		size = 0
	}
	return size, true
}

func logSplitBrain(log *slog.Logger, limit *logging.Limit, members map[string][]string) {
	if more, ok := limit.Allow(); ok {
		log.Error(twoEnsembles, "members", members, "advice", whichToKeep, "more", more)
	}
}

// checkNotReplaced runs before a new leader begins to serve. A leader that is
// elected right after it starts may have missed a recovery of the quorum while
// it was down, so it asks the instances at all known addresses whether there
// has been a recovery.
//
// bootstrapper.checkNotLeftBehind also looks for a missed recovery, but is not
// enough, for two reasons. It runs too late if this member is the only voter.
// It also does not ask the members that were excluded when this ensemble
// recovered its own quorum.
func (b *splitBrain) checkNotReplaced(l *leadership) {
	n := b.node
	lone := len(n.voters()) == 1 && len(b.peers.others()) > 0
	if n.cfg.Transport == nil || n.applied.Load() > n.lastAtStart || !lone && n.generation() == 0 {
		return
	}
	// The search below may reach an unrelated ensemble that has taken over one
	// of the addresses, and that rejects the connection. connRefused can stop a
	// member for such a rejection, but only if the member has never had a
	// leader. Setting hadLeader prevents that.
	n.hadLeader.Store(true)
	ctx, cancel := context.WithTimeout(l.ctx, n.cfg.Election/2)
	defer cancel()
	b.peers.search(ctx, b.peers.addresses(ctx).all())
}
