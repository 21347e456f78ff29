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

// This file applies peers_identity.go to Discover. A list need not have every instance,
// so two instances that discover the same addresses count as listing each other. A probe
// carries a digest for that.

// caller is an instance that probes this one.
type caller struct {
	period
	storage   string
	otherList bool
}

// follow reports whether the caller is to be treated as if it were discovered.
func (c caller) follow() bool { return !c.otherList || c.length() >= staleFor }

// followsLocked reports whether a probe has reached such a caller, and not its address's next owner.
func (d *discovery) followsLocked(p *bootstrap.Probe) bool {
	c, ok := d.callers[p.Addr]
	return ok && c.follow() && c.storage == p.Instance.Storage
}

// listDigests hashes the discovered addresses as they are, and with this instance's own,
// which a list may leave out.
func (d *discovery) listDigests() (plain, withOwn uint64) {
	d.mu.Lock()
	list := d.list
	d.mu.Unlock()
	digest := func(addrs []string) uint64 {
		h := fnv.New64a()
		h.Write(state.AppendIDs(nil, addrs))
		return h.Sum64()
	}
	return digest(list), digest(union(list, []string{d.node.cfg.Advertise}))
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

// discoveryRequest is the body of discovery's kindBootstrap calls. It has the caller's listDigests.
type discoveryRequest struct{ plain, withOwn uint64 }

func appendDiscoveryRequest(b []byte, q discoveryRequest) []byte {
	return codec.AppendUvarint(codec.AppendUvarint(b, q.plain), q.withOwn)
}

func readDiscoveryRequest(r *codec.Reader) discoveryRequest {
	return discoveryRequest{plain: r.Uvarint(), withOwn: r.Uvarint()}
}

func (d *discovery) probeRequest() []byte {
	plain, withOwn := d.listDigests()
	return appendDiscoveryRequest(nil, discoveryRequest{plain: plain, withOwn: withOwn})
}

// noteCaller records a probe, and reports whether its sender discovers other addresses.
// Earlier releases, and a leader that an operator has told to add this instance, send no digest.
func (d *discovery) noteCaller(from raftnet.Identity, request *codec.Reader) (otherList bool) {
	plain, withOwn := d.listDigests()
	compares := request.Len() > 0
	q := readDiscoveryRequest(request)
	otherList = compares && q.plain != plain && q.withOwn != withOwn
	d.mu.Lock()
	defer d.mu.Unlock()
	// A member with a leader has no rounds that renew its list. The caller asks again.
	if d.node.leader() != "" && time.Since(d.listedAt) > 2*probeEvery {
		otherList = compares
		if !d.renewing {
			d.renewing = d.node.life.Spawn(func() { d.discover() })
		}
	}
	was, known := d.callers[from.Addr]
	if was.storage != from.Storage {
		was = caller{}
	}
	// Instances that advertise the same address would wake each other without a pause.
	if !known {
		d.dropOldLocked() // lookUp does that too, but does not run while there is a leader
		wait.Signal(d.newCaller)
	}
	d.callers[from.Addr] = caller{was.extend(), from.Storage, otherList}
	return otherList
}

func (d *discovery) dropOldLocked() {
	maps.DeleteFunc(d.callers, func(_ string, c caller) bool {
		// One that is not probed in return shows up only once in each of its rounds, which may be slow.
		return time.Since(c.last) > callerTTL && (c.follow() || time.Since(c.last) > 3*fleetProbeTimeout)
	})
	maps.DeleteFunc(d.named, func(_ string, at time.Time) bool { return time.Since(at) > callerTTL })
}

// awaitedCallers returns the instances that probe this one, and are not probed in return. They
// may be strangers, but they may also have data or know who has, so there is no bootstrap yet.
func (d *discovery) awaitedCallers() (addrs []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr, c := range d.callers {
		if !c.follow() && !inSorted(d.list, addr) {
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
		p.Stranger = p.OtherList && !listsUs
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(probes, func(p bootstrap.Probe) bool {
		return p.OtherList && p.Instance.ID != "" && !inSorted(d.list, p.Addr) && !d.followsLocked(&p)
	})
}

// confirms reports whether the list really leads to the ensemble of these members. only
// says that this instance knows no other.
func (d *discovery) confirms(members []bootstrap.Probe, only bool) bool {
	var found []raftnet.Identity
	size := 0
	for _, p := range members {
		d.mu.Lock()
		trusted := d.followsLocked(&p) || p.Instance.Storage == d.own.Storage()
		d.mu.Unlock()
		if trusted || !p.OtherList {
			return true
		}
		who := raftnet.Identity{Storage: p.Instance.Storage, Incarnation: p.Instance.Incarnation, Addr: p.Instance.Addr}
		found = append(found, who)
		if only && p.Alone() && !announcesOtherName(who, p.Addr) {
			size = 1
		}
	}
	return d.peers.confirms(size, found...)
}
