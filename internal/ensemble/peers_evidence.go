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

// This file collects evidence that a peer belongs to the same installation of
// the service as this instance. Evidence is needed because an instance's list
// of addresses (from Config.Peers, Join or Discover) may be stale, and then
// lead to an instance of an unrelated installation.
//
// The functions here only gather the facts for a bootstrap.Evidence.
// Evidence.Proves alone decides whether the facts are sufficient (D70).

// staleFor is the longest time for which a list of peers is assumed to keep
// returning an address after another process has taken over that address.
// CoreDNS caches an answer for 30 s, and the machine may have a DNS cache of
// its own.
const staleFor = time.Minute

// contact is what this instance has learned from its handshakes with one peer,
// which is identified by its data directory. The field dialed is true if this
// instance has dialed the peer, and called is true if the peer has dialed this
// instance.
type contact struct {
	dialed, called bool
	proven         bool   // the peer is proven to belong to this installation
	cluster        string // the ensemble ID in the peer's latest handshake
}

func (p *peers) noteContact(remote raftnet.Identity, dialed bool) {
	p.updateContact(remote.Storage, func(c *contact) {
		if !dialed && !c.called {
			wait.Signal(p.newCaller)
		}
		c.dialed, c.called, c.cluster = c.dialed || dialed, c.called || !dialed, remote.Cluster
	})
}

// prove records that the peer with the given storage ID belongs to this
// installation.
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

// observe collects the evidence that depends on watching a peer over time. The
// argument found has the peers that an address list has just linked with this
// instance. observe sets e.Several if these are at least two distinct peers,
// and e.Lasted if the first peer has been seen for at least staleFor.
//
// observe tracks how long it has seen the first peer only if that matters,
// meaning that e is no proof yet, but would become one if e.Lasted were set. As
// a result, peers that are already proven take up no room in the bounded set
// p.sighted. Also, a call that did not come from an address list does not count
// as the start of that time.
func (p *peers) observe(e *bootstrap.Evidence, found ...raftnet.Identity) {
	e.Several = slices.ContainsFunc(found, func(who raftnet.Identity) bool { return who.Storage != found[0].Storage })
	if e.NeedsTime() {
		e.Lasted = p.sighted.add(fmt.Sprint(found[0].Storage, found[0].Incarnation)) >= staleFor
	}
}

// settled reports whether this process has had its address for at least
// staleFor. After that time, no stale list of another installation should still
// contain the address.
func (p *peers) settled() bool { return time.Since(p.began) >= staleFor }

// names reports whether addr, an address from this instance's list, identifies
// exactly the peer that responded there, so that it cannot be a stale address.
// The rule depends on the kind of address:
//
//   - An IP address identifies the peer if the user has configured it, or if it
//     is the loopback address.
//   - An address with a host name identifies the peer if the peer announces the
//     same address.
func (p *peers) names(addr string, who raftnet.Identity) bool {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return who.Addr == addr
	}
	cfg, ip := p.node.cfg, at.Addr().String()
	return ip == "127.0.0.1" || ip == "::1" || slices.Contains(append(cfg.givenAddrs(), cfg.DiscoverNames...), addr)
}

// lists reports whether this member expects a member with the peer's ID at the
// address that the peer announces. If a member of another ensemble matches both
// the ID and the address, it was once a member of this ensemble.
func (p *peers) lists(who raftnet.Identity) bool {
	n := p.node
	i := slices.IndexFunc(n.cfg.Peers, func(peer Peer) bool { return peer.ID == who.ID && Reachable(peer.Addr) })
	// Config.Peers takes precedence over the address that the member last
	// announced, which may be an IP address that another process has by now.
	if i >= 0 {
		return n.cfg.Peers[i].Addr == who.Addr
	}
	return n.isServer(who.ID) && p.lastAddr(who.ID) == who.Addr
}

// trustsNames reports whether a matching host name counts as evidence that a
// rival ensemble belongs to this installation.
//
// Unrelated installations announce the same host names if their address lists
// omit the domain. That case can be recognized, because the rival then also
// runs a member with this member's ID (r.twin).
func (p *peers) trustsNames(r rival) bool {
	cfg := p.node.cfg
	return r.running > 0 && (!r.twin || len(cfg.givenAddrs()) == 0 && cfg.Discover == nil)
}

// announcesOtherName reports whether addr has a host name, and the peer that
// responded there announces a different address that also has a host name.
func announcesOtherName(who raftnet.Identity, addr string) bool {
	return who.Addr != addr && raftnet.HasHostName(who.Addr) && raftnet.HasHostName(addr)
}
