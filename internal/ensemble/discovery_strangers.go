// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// This file collects a bootstrap.Evidence with Discover, whose list need not have every instance.
// A probe carries a digest of the list. Whichever of two instances has a proof tells the other,
// in a probe or its response. The proof also covers the instance that a peer endorses.

// caller is an instance that probes this one.
type caller struct {
	last   time.Time
	proven bool // it is treated as if it were discovered
}

// listDigests hashes the discovered addresses as they are, and with this instance's own,
// which a list may leave out.
func (d *discovery) listDigests() (plain, withOwn uint64) {
	d.mu.Lock()
	list := d.list
	d.mu.Unlock()
	return listDigest(list), listDigest(union(list, []string{d.node.cfg.Advertise}))
}

// listDigest hashes sorted addresses.
func listDigest(addrs []string) uint64 {
	h := fnv.New64a()
	h.Write(state.AppendIDs(nil, addrs))
	return h.Sum64()
}

// discover calls Config.Discover, and keeps the result.
func (d *discovery) discover() ([]string, error) {
	ctx, cancel := context.WithTimeout(d.node.life.ctx, 5*time.Second)
	defer cancel()
	found, err := d.node.cfg.Discover(ctx)
	found = union(found)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list, d.listedAt, d.renewing = found, time.Now(), false
	return found, err
}

// lists reports whether Discover has last returned an address.
func (d *discovery) lists(addr string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return inSorted(d.list, addr)
}

// discoveryRequest is the body of discovery's kindBootstrap calls.
type discoveryRequest struct {
	plain, withOwn uint64 // the caller's listDigests
	proven         string // the storage id of the instance there, if the caller has the proof for it
	seeds          uint64 // the digest of a leader's list, if that leads to none of its members
}

// callsSeed reports whether a leader sends the request to a listed instance without an ensemble.
// That may be its emptied seed. It may also be a neighbour's seed at a stale address, with the
// same list. So the request has no digest that is a proof, and only a minute of such calls is one.
func (q discoveryRequest) callsSeed() bool { return q.plain == 0 && q.withOwn == 0 }

// awaitsLeader says why a seed that a leader calls does not bootstrap.
const awaitsLeader = ensembleExists + "its emptied seeds join once its leader has called for a minute: " +
	"to avoid this wait, give seeds lasting disks, or let Discover return all instances"

func appendDiscoveryRequest(b []byte, q discoveryRequest) []byte {
	b = codec.AppendString(codec.AppendUvarint(codec.AppendUvarint(b, q.plain), q.withOwn), q.proven)
	return codec.AppendUvarint(b, q.seeds)
}

func readDiscoveryRequest(r *codec.Reader) discoveryRequest {
	q := discoveryRequest{plain: r.Uvarint(), withOwn: r.Uvarint()}
	if r.Len() > 0 {
		q.proven = r.String()
	}
	if r.Len() > 0 {
		q.seeds = r.Uvarint()
	}
	return q
}

func (d *discovery) probeRequest() (q discoveryRequest) {
	q.plain, q.withOwn = d.listDigests()
	return q
}

// probe probes an address, and settles with the instance there whether it is proven.
func (d *discovery) probe(ctx context.Context, addr string, q discoveryRequest) bootstrap.Probe {
	p := d.peers.probe(ctx, addr, appendDiscoveryRequest(nil, q))
	who := identityOf(&p)
	if who.Storage == "" {
		return p
	}
	e := bootstrap.Evidence{
		Vouched: !p.Unproven || d.peers.contactWith(who.Storage).proven,
		Listed:  d.lists(addr), Named: d.peers.names(addr, who), Settled: p.Settled,
	}
	d.peers.observe(&e, who)
	if !e.Proves() {
		return p
	}
	d.peers.prove(who.Storage)
	if endorsed := p.Endorses.Storage(); endorsed != "" {
		d.peers.prove(endorsed)
	}
	if p.Unproven && p.Err == nil {
		q.proven = who.Storage
		d.peers.probe(ctx, addr, appendDiscoveryRequest(nil, q))
	}
	p.Unproven = false
	return p
}

// hasSameList reports whether a caller discovers the same addresses as this instance.
func (d *discovery) hasSameList(q discoveryRequest) bool {
	plain, withOwn := d.listDigests()
	d.mu.Lock()
	defer d.mu.Unlock()
	// A member with a leader has no rounds that renew its list. The caller asks again.
	if d.node.leader() != "" && time.Since(d.listedAt) > 2*probeEvery {
		if !d.renewing {
			d.renewing = d.node.life.Spawn(func() { d.discover() })
		}
		return false
	}
	return len(d.list) > 0 && (q.plain == plain || q.plain == withOwn || q.withOwn == withOwn)
}

// listsOnlySeeds reports whether this instance discovers no more than a leader does. An earlier
// release sends no digest, and calls only if its list has one address.
func (d *discovery) listsOnlySeeds(q discoveryRequest) bool {
	plain, withOwn := d.listDigests()
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.list) <= 1 || q.seeds == plain || q.seeds == withOwn
}

// noteCaller records a probe, and reports whether its sender is proven. Earlier releases,
// and a leader that an operator has told to add this instance, send no request.
func (d *discovery) noteCaller(from raftnet.Identity, request *codec.Reader) (proven bool) {
	if request.Len() == 1 { // onlyLooks
		return false
	}
	sent := request.Len() > 0
	q := readDiscoveryRequest(request)
	if sent && q.callsSeed() {
		if !d.listsOnlySeeds(q) {
			return false // its own list finds its ensemble
		}
		d.leaders.add(from.ID)
	}
	e := bootstrap.Evidence{
		Vouched: !sent || d.peers.contactWith(from.Storage).proven || q.proven == d.node.store.StorageID,
		Calls:   d.node.lastIndex() == 0, // neither a leader nor 19b5a3e6 passes a proof on
	}
	if !e.Vouched { // the comparison may cost a lookup
		e.SameList = d.hasSameList(q)
	}
	d.peers.observe(&e, from)
	proven = e.Proves()
	if proven {
		d.peers.prove(from.Storage)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// Instances that advertise the same address would wake each other without a pause.
	if was, known := d.callers[from.Addr]; !known || proven && !was.proven {
		d.dropOldLocked() // lookUp does that too, but does not run while there is a leader
		wait.Signal(d.newCaller)
	}
	d.callers[from.Addr] = caller{time.Now(), proven}
	return proven
}

func (d *discovery) dropOldLocked() {
	maps.DeleteFunc(d.callers, func(_ string, c caller) bool {
		// One that is not probed in return shows up only once in each of its rounds, which may be slow.
		return time.Since(c.last) > callerTTL && (c.proven || time.Since(c.last) > 3*fleetProbeTimeout)
	})
	maps.DeleteFunc(d.named, func(_ string, at time.Time) bool { return time.Since(at) > callerTTL })
}

// awaitedCallers returns the instances that probe this one, and are not probed in return. They
// may be strangers, but they may also have data or know who has, so there is no bootstrap yet.
func (d *discovery) awaitedCallers() (addrs []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr, c := range d.callers {
		if !c.proven && !inSorted(d.list, addr) {
			addrs = append(addrs, addr)
		}
	}
	return union(addrs)
}

// vet marks the strangers among probes. It drops those that only another instance has
// led to, because that one may be a stranger itself.
func (d *discovery) vet(probes []bootstrap.Probe) []bootstrap.Probe {
	for i := range probes {
		p := &probes[i]
		listsUs := slices.Contains(p.Covers, d.node.cfg.Advertise) || d.peers.contactWith(p.Instance.Storage).called
		p.Stranger = p.Unproven && !listsUs
	}
	return slices.DeleteFunc(probes, func(p bootstrap.Probe) bool {
		return p.Unproven && p.Instance.ID != "" && !d.lists(p.Addr)
	})
}

// confirms reports whether the list really leads to the ensemble of these members. only
// says that this instance knows no other.
func (d *discovery) confirms(members []bootstrap.Probe, only bool) bool {
	var found []raftnet.Identity
	e := bootstrap.Evidence{Listed: true, Only: only}
	for _, p := range members {
		who := identityOf(&p)
		found = append(found, who)
		e.Vouched = e.Vouched || !p.Unproven || who.Storage == d.own.Storage()
		e.Only = e.Only && p.Alone() && !announcesOtherName(who, p.Addr)
	}
	d.peers.observe(&e, found...)
	return e.Proves()
}
