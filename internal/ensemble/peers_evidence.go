// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/wait"
)

// This file records what is known of a peer that may be a stranger, and has the facts
// of a bootstrap.Evidence. Only Evidence.Proves says what they prove (D70).

// staleFor is the longest time for which a list may lead to an address that has
// changed hands. CoreDNS keeps an answer for 30 s, and a node may have another cache.
const staleFor = time.Minute

// contact is what the handshakes with one data directory have shown.
type contact struct {
	dialed, called bool
	proven         bool   // it is of this installation
	cluster        string // as it has said last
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

// observe records one sighting of the peers that a list links with this instance. It adds
// to e how many they are, and whether the link has lasted. A sighting counts only if time
// is all that the evidence lacks. So proven peers do not crowd out the others, and
// a call that comes from no list starts no minute.
func (p *peers) observe(e *bootstrap.Evidence, found ...raftnet.Identity) {
	e.Several = slices.ContainsFunc(found, func(who raftnet.Identity) bool { return who.Storage != found[0].Storage })
	if e.NeedsTime() {
		e.Lasted = p.sighted.add(fmt.Sprint(found[0].Storage, found[0].Incarnation)) >= staleFor
	}
}

// settled reports whether this process has had its address for so long that no stale list leads here.
func (p *peers) settled() bool { return time.Since(p.began) >= staleFor }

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
