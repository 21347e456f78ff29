// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/util/wait"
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

// observe adds to e the evidence that comes from the number of peers found, and
// from watching one of them over time. The argument found holds the peers that
// this instance has just found through its address list, or that have found
// this instance through theirs. observe sets e.Several if there are at least
// two distinct peers, and e.Lasted if found[0] has been seen for at least
// staleFor.
//
// To measure how long a peer has been seen, observe records the peer in the
// bounded set p.sighted. It does so only if e is no proof yet, but would become
// one with e.Lasted set. Peers that are already proven therefore take up no
// room in the set. The same condition keeps a call that did not come from an
// address list from starting the measurement.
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

// names checks an address from this instance's list against the peer that
// responded there. It returns true if the address identifies exactly that peer,
// and so cannot be stale. The rule depends on the kind of address:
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

// lists checks a peer against the members that this member knows of. It returns
// true if one of them has the peer's ID, and is expected at the address that
// the peer announces. If this is true of a peer from another ensemble, that
// peer was once a member of this ensemble.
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
// Host names can match by accident: two unrelated installations announce the
// same names if their address lists omit the domain. The field r.twin reveals
// this case. It is true if the other ensemble runs a member that has the same
// ID as this member.
func (p *peers) trustsNames(r rival) bool {
	cfg := p.node.cfg
	return r.running > 0 && (!r.twin || len(cfg.givenAddrs()) == 0 && cfg.Discover == nil)
}

// announcesOtherName reports whether addr has a host name, and the peer that
// responded there announces a different address that also has a host name.
func announcesOtherName(who raftnet.Identity, addr string) bool {
	return who.Addr != addr && raftnet.HasHostName(who.Addr) && raftnet.HasHostName(addr)
}
