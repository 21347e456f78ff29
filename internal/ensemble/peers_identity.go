// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// This file decides who belongs to this ensemble (D70). Installations of one chart have
// the same ids, and take over each other's addresses while the DNS has the old answers.
// So neither an id nor an address proves anything.
//
//	afterwards      the peer names this ensemble, or has the storage id recorded for its id
//	in a bootstrap  each of the two has dialed the other, so both lists agree; or it is
//	                proven that the one list which leads to the other is not stale
//	in a join       the peer names an ensemble that this instance has dialed, or that an
//	                operator has told to add it; and it asks to be added only at Join, or
//	                if lists or confirms says that its list really leads there
//
// Any other peer is a stranger. It may ask what runs here, and ask to be added. It gets
// no other call through, and its address is not remembered.

// staleFor is the longest time for which a list may lead to an address that has
// changed hands. CoreDNS keeps an answer for 30 s, and a node may have another cache.
const staleFor = time.Minute

// contact is what the handshakes with one data directory have shown.
type contact struct {
	dialed, called bool
	proven         bool   // it is of this installation
	cluster        string // as it has said last
}

// met notes a handshake that both ends have accepted, and remembers a member's address.
func (p *peers) met(remote raftnet.Identity, dialed bool) {
	if remote.Cluster == "" || p.cluster() == "" {
		p.noteContact(remote, dialed)
		// One of Peers may be unable to dial. A host name proves nothing, because it may lack the domain.
		if p.node.cfg.inPeers(remote.ID) && (p.lists(remote) && !raftnet.HasHostName(remote.Addr) || p.lasts(remote)) {
			p.prove(remote.Storage)
		}
	}
	if dialed {
		p.allow(remote.Cluster)
	}
	if p.isMember(remote) {
		p.remember(remote)
	}
}

// allow lets an ensemble add this instance, if that has none.
func (p *peers) allow(cluster string) {
	if cluster != "" && p.cluster() == "" {
		p.allowed.add(cluster)
	}
}

func (p *peers) noteContact(remote raftnet.Identity, dialed bool) {
	p.updateContact(remote.Storage, func(c *contact) {
		if !dialed && !c.called {
			wait.Signal(p.newCaller)
		}
		c.dialed, c.called, c.cluster = c.dialed || dialed, c.called || !dialed, remote.Cluster
	})
}

// prove notes that a data directory is of this installation.
func (p *peers) prove(storage string) { p.updateContact(storage, func(c *contact) { c.proven = true }) }

func (p *peers) updateContact(storage string, change func(*contact)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.contacts) >= maxKnown {
		clear(p.contacts)
	}
	c := p.contacts[storage]
	change(&c)
	p.contacts[storage] = c
}

func (p *peers) contactWith(storage string) contact {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.contacts[storage]
}

// belongs reports whether a peer is of this ensemble, or takes part in its bootstrap.
func (p *peers) belongs(remote raftnet.Identity) bool {
	cluster, theirs := p.cluster(), remote.Cluster
	if theirs == "" { // the connection may be older than the peer's ensemble
		if last := p.lastHandshake(remote.ID); last.Storage == remote.Storage {
			theirs = last.Cluster
		}
	}
	if cluster != "" && theirs != "" {
		return cluster == theirs
	}
	storage, c := p.storageOf(remote.ID), p.contactWith(remote.Storage)
	acquainted := (c.proven || c.dialed && c.called) && remote.Cluster == ""
	switch {
	case storage != "" && storage == remote.Storage:
		return true
	case cluster != "": // a first voter may start after the others have bootstrapped
		return acquainted && storage == "" && !p.node.life.booting() && p.node.isServer(remote.ID)
	}
	return acquainted
}

// mayAdd reports whether a peer is of an ensemble that may add this instance. The first
// entries from there make it a member.
func (p *peers) mayAdd(remote raftnet.Identity) bool {
	c := p.contactWith(remote.Storage)
	theirs := cmp.Or(remote.Cluster, c.cluster)
	if p.cluster() != "" || theirs == "" || !c.dialed && !c.proven && !slices.Contains(p.allowed.list(), theirs) {
		return false
	}
	p.allowed.add(theirs) // renew the permission, because a snapshot may take long to arrive
	return true
}

// isMember is belongs without a member's other replicas.
func (p *peers) isMember(remote raftnet.Identity) bool {
	return remote.ID != p.node.cfg.ID && p.belongs(remote) && p.checkStorage(remote) == nil
}

// admitCaller refuses the call of a stranger. It also refuses a bootstrapper that this
// instance has given up, because others may have bootstrapped since.
func (p *peers) admitCaller(remote raftnet.Identity) error {
	// mayAdd comes first, because this instance may get its ensemble in between.
	if p.mayAdd(remote) || p.belongs(remote) && !p.isAbandoned(remote) {
		return nil
	}
	level, code := slog.LevelWarn, state.ErrNotMember
	if p.cluster() == "" { // the caller may only have been quicker than this instance's own dial
		level, code = slog.LevelInfo, state.ErrUnavailable
	}
	if more, ok := p.warnedStranger.Allow(); ok {
		p.node.log.Log(context.Background(), level, "refused a peer that is not known to be of this ensemble",
			"peer", remote.ID, "addr", remote.Addr, "more", more)
	}
	return fmt.Errorf("%w: %q is unknown to %q", code, remote.ID, p.node.cfg.ID)
}

func (p *peers) isAbandoned(remote raftnet.Identity) bool {
	if p.hasAbandoned == nil || len(p.node.servers()) > 0 || remote.Cluster != "" {
		return false
	}
	// It may have got an ensemble since this connection's handshake.
	return p.contactWith(remote.Storage).cluster == "" && p.hasAbandoned(remote.Storage)
}

// settled reports whether this process has had its address for so long that no stale list leads here.
func (p *peers) settled() bool { return time.Since(p.began) >= staleFor }

// lasts notes a sighting of a process, and reports whether those span as long. It is for a peer
// that does not say whether it is settled, as in a handshake or in an earlier release.
func (p *peers) lasts(who raftnet.Identity) bool {
	return p.sighted.add(fmt.Sprint(who.Storage, who.Incarnation)) >= staleFor
}

// names reports whether an address of the list means the very peer that it has led to. The user
// has written that IP address, or it is this host's, or the peer announces that name.
func (p *peers) names(addr string, who raftnet.Identity) bool {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return who.Addr == addr
	}
	cfg, ip := p.node.cfg, at.Addr().String()
	return ip == "127.0.0.1" || ip == "::1" || slices.Contains(append(cfg.givenAddrs(), cfg.DiscoverNames...), addr)
}

// confirms reports whether this instance's list really leads to an ensemble. found has its
// members at the listed addresses. One address may be stale. So it takes two members, or
// the only one that there can be, or one that lasts.
func (p *peers) confirms(only bool, found ...raftnet.Identity) bool {
	second := func(who raftnet.Identity) bool { return who.Storage != found[0].Storage }
	return len(found) > 0 && (only || slices.ContainsFunc(found, second) || p.lasts(found[0]))
}

// lists reports whether this member expects a peer's id at the address that the peer
// announces. Another ensemble's member that matches both was once one of ours.
func (p *peers) lists(who raftnet.Identity) bool {
	n := p.node
	i := slices.IndexFunc(n.cfg.Peers, func(peer Peer) bool { return peer.ID == who.ID && Reachable(peer.Addr) })
	if i >= 0 { // what the member has announced may be an IP address that another has now
		return n.cfg.Peers[i].Addr == who.Addr
	}
	return n.isServer(who.ID) && p.lastAddr(who.ID) == who.Addr
}

// trustsNames reports whether a matching address proves anything of a rival. Installations
// whose lists lack the domain announce the same names, but then both run this member's id.
func (p *peers) trustsNames(r rival) bool {
	cfg := p.node.cfg
	return r.running > 0 && (!r.twin || len(cfg.givenAddrs()) == 0 && cfg.Discover == nil)
}

// announcesOtherName reports whether the host name in addr has led to a peer with another.
func announcesOtherName(who raftnet.Identity, addr string) bool {
	return who.Addr != addr && raftnet.HasHostName(who.Addr) && raftnet.HasHostName(addr)
}

// displaced reports whether a call has failed because another instance runs at the member's
// address. That is how a member with a generated id returns with an empty directory. One
// that is known shows only that addresses have changed hands.
func displaced(failure error, known func(id string) bool) bool {
	other, ok := errors.AsType[*raftnet.IdentityError](failure)
	return ok && other.Want != "" && other.Claimed != other.Want && !known(other.Claimed)
}
