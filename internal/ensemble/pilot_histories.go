// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/wait"
)

// Instances that could not discover each other may have bootstrapped two
// ensembles, which both grant the same lock: a split brain. Only an operator
// knows which data to keep, so both keep theirs. Once it knows, the smaller one is
// not ready, and gives no session a lease: see Leases.Withheld. A stray
// instance therefore never takes a healthy service out of rotation.

// splitBrainEvery is how often a leader looks for another ensemble.
const splitBrainEvery = 10 * time.Second

const (
	// resumeAfter is how long an ensemble goes on yielding once it has become the larger
	// one. The other grants locks until its next look, which may come two periods later
	// than this one's last.
	resumeAfter = 3 * splitBrainEvery

	// callBackAfter gives a caller the time to read that it has reached another ensemble.
	callBackAfter = 100 * time.Millisecond
)

const twoEnsembles = "there are two ensembles: stop the members of the one to discard, " +
	"empty their directories, and start them again"

// whichToKeep warns against simply keeping the larger ensemble. New servers
// that bootstrap without the old one outnumber it, but lack its data.
const whichToKeep = "each has writes that the other lacks, and the smaller one may have the data that you want, " +
	"so back up both first"

// watchHistories looks for other ensembles and generations until the leadership ends.
func (p *pilot) watchHistories(l *leadership) {
	outnumberedAt := time.Now() // the last leader may have found this ensemble outnumbered just now
	for {
		members, sizes := p.probeEnsembles(l)
		if l.ctx.Err() != nil {
			return
		}
		text := ""
		if len(members) > 1 {
			logSplitBrain(p.node.log, &p.warnedSplitBrain, members)
			if larger := bootstrap.Largest(members, sizes); larger != p.peers.cluster() {
				text = fmt.Sprintf("%s; the other one is at %q; %s", twoEnsembles, union(members[larger]), whichToKeep)
				outnumberedAt = time.Now()
			}
		}
		if text != "" || len(members) == 1 || time.Since(outnumberedAt) > resumeAfter {
			p.health.setSplitBrain(text)
		}
		select {
		case <-time.After(splitBrainEvery):
		case <-p.found.arrived:
		case <-p.health.strangers.arrived:
			wait.Sleep(l.ctx, callBackAfter)
		case <-l.ctx.Done():
			return
		}
	}
}

// probeEnsembles returns the addresses of the running members of this ensemble and its
// rivals. It calls only the addresses that the last health poll has not reached. sizes
// has what each says of itself.
func (p *pilot) probeEnsembles(l *leadership) (members map[string][]string, sizes map[string]int) {
	ctx, cancel := context.WithTimeout(l.ctx, p.node.load.Stretch(5*time.Second))
	defer cancel()
	cfg, at := p.node.cfg, p.peers.addresses(ctx)
	listed, known := union(at.given), p.found.list()
	if len(listed) > 0 {
		p.list.Store(new(listed))
	} else if last := p.list.Load(); last != nil && len(known) > 0 { // A failed lookup ends no split brain.
		listed, at.given = *last, slices.Clone(*last)
	}
	callers := p.health.strangers.list()
	// In a fleet an address may pass to another service, so only a list finds a rival. That
	// rival's leader is among the callers if it has found this ensemble too. Until there is a
	// rival, a caller gets one call a minute: with more, two neighbours would call each other for ever.
	if cfg.Discover != nil {
		at.members = nil
		if len(known) == 0 && p.health.splitBrainReason() == "" {
			callers = p.health.strangers.every(staleFor)
		}
	}
	own, seen := []string{cfg.Advertise}, map[string]bool{p.node.store.StorageID: true}
	for id := range p.health.roster.answers() {
		own, seen[p.peers.storageOf(id)] = append(own, p.peers.lastAddr(id)), true
	}
	members, sizes = map[string][]string{p.peers.cluster(): slices.Clone(own)}, map[string]int{}
	found := map[string]map[string]sighting{} // by ensemble and address
	mutual := map[string]bool{}
	sightings := p.peers.search(ctx, without(append(at.all(), callers...), own))
	if cfg.Discover != nil {
		p.callLostSeeds(l.ctx, listed, own, sightings)
		l.seeds.update(listed, own, sightings)
	}
	for addr, s := range sightings {
		cluster := s.who.Cluster
		if !slices.Contains(known, cluster) && !p.couldBeSeeds(l.seeds, s.rival.lostSeeds) {
			s.rival.lostSeeds = 0
		}
		mutual[cluster] = mutual[cluster] || s.rival.foundCaller
		ours := cluster == "" || cluster == p.peers.cluster()
		if ours || seen[s.who.Storage] || !p.related(s) && !slices.Contains(at.given, addr) {
			continue
		}
		if found[cluster] == nil {
			found[cluster] = map[string]sighting{}
		}
		found[cluster][addr], seen[s.who.Storage] = s, true
	}
	for cluster, at := range found {
		if size, ok := p.weigh(cluster, at, mutual[cluster]); ok {
			members[cluster], sizes[cluster] = slices.Collect(maps.Keys(at)), size
		}
	}
	sizes[p.peers.cluster()] = p.running()
	return members, sizes
}

// related reports whether one of two ensembles lists a member of the other. With Discover,
// where a member's address may pass to another service, only seeds count.
func (p *pilot) related(s sighting) bool {
	return s.rival.lostSeeds != 0 || p.node.cfg.Discover == nil && p.peers.trustsNames(s.rival) &&
		(p.peers.lists(s.who) || s.rival.listsCaller || p.wasEmptied(s))
}

// wasEmptied reports whether a member has bootstrapped anew, and has generated another id. Only its
// address is left to go by. Any neighbour may have got that, so it counts only while it is alone,
// and never makes this ensemble yield.
func (p *pilot) wasEmptied(s sighting) bool {
	hadAddr := func(id string) bool { return raftstore.IsGenerated(id) && p.peers.lastAddr(id) == s.who.Addr }
	return s.rival.running == 1 && p.running() > 1 &&
		raftstore.IsGenerated(s.who.ID) && slices.ContainsFunc(p.peers.others(), hadAddr)
}

// weigh decides whether an ensemble is a rival, or a stranger at a stale address. found
// has its members by address. size is what it says of itself, if it has found this one too, or
// has members of it. A neighbour that knows nothing of this ensemble must not stop it.
func (p *pilot) weigh(cluster string, found map[string]sighting, mutual bool) (size int, isRival bool) {
	n := p.node
	var members []raftnet.Identity
	e, listed := bootstrap.Evidence{Listed: true}, false
	for addr, s := range found {
		size, members = max(size, s.rival.running), append(members, s.who)
		e.Vouched = e.Vouched || p.related(s)
		listed = listed || n.isServer(s.who.ID) || n.cfg.inPeers(s.who.ID) || slices.Contains(n.cfg.Join, addr) ||
			e.Vouched && p.wasEmptied(s)
		e.Named = e.Named || p.peers.trustsNames(s.rival) && p.peers.names(addr, s.who)
		e.Only = e.Only || s.rival.running == 1 && !announcesOtherName(s.who, addr)
	}
	p.peers.observe(&e, members...)
	if !e.Proves() {
		return 0, false
	}
	p.found.add(cluster)
	if listed {
		p.rivals.add(cluster)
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

// checkNotReplaced runs before a leader serves. One that was elected right after its
// start may have missed a recovery while it was down. checkNotLeftBehind comes too
// late for a lone voter, and does not ask those that its own recovery has left out.
func (p *pilot) checkNotReplaced(l *leadership) {
	n := p.node
	lone := len(n.voters()) == 1 && len(p.peers.others()) > 0
	if n.cfg.Transport == nil || n.applied.Load() > n.lastAtStart || !lone && n.generation() == 0 {
		return
	}
	// With hadLeader set, connRefused does not stop this member if another
	// ensemble runs at one of the addresses.
	n.hadLeader.Store(true)
	ctx, cancel := context.WithTimeout(l.ctx, n.cfg.Election/2)
	defer cancel()
	p.peers.search(ctx, p.peers.addresses(ctx).all())
}
