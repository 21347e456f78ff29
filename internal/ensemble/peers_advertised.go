// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// This file checks the addresses that instances advertise (D71). The first members
// reach each other where they were discovered, so a wrong address would show only
// when one of them moves, or another joins. An instance cannot check its own: a
// host-local address works from there, and a forwarded port may not.

const (
	// setAdvertise is the remedy for an instance whose address does not lead to it.
	setAdvertise = "set its Config.Advertise to an address that the others can reach, or open the firewall"

	// wrongFor is how long a running member's address must fail before it is reported.
	wrongFor = 30 * time.Second
)

// leadsTo reports whether an address leads to the instance with a storage id.
func (p *peers) leadsTo(addr, storage string, timeout time.Duration) bool {
	ctx, cancel := p.node.load.WithTimeout(p.node.life.ctx, timeout)
	defer cancel()
	_, who, _ := p.net.CallAddr(ctx, addr, kindHello, nil) // the handshake identifies a peer even if it refuses
	return who.Storage == storage
}

// checkAdvertised marks the probe of an instance that waits to bootstrap, if its
// advertised address does not lead to it.
func (d *discovery) checkAdvertised(p *bootstrap.Probe, timeout time.Duration) {
	who := p.Instance
	waits := p.Err == nil && p.LastIndex == 0 && who.Cluster == "" && d.node.lastIndex() == 0
	if !waits || who.Addr == p.Addr || who.Storage == d.node.store.StorageID || d.node.cfg.Resolve != nil {
		return
	}
	if _, checked := d.reached.Load(who); checked || d.peers.leadsTo(who.Addr, who.Storage, timeout) {
		d.reached.Store(who, true)
		return
	}
	p.Misadvertised = fmt.Sprintf("advertises %s, which does not lead to it: %s", who.Addr, setAdvertise)
}

// checkAddresses looks for running members whose advertised addresses do not work. The
// leader checks the others, and they check the leader. That costs nothing for a member
// that was last dialed at its advertised address.
func (p *peers) checkAddresses() {
	n, ids := p.node, []string{p.node.leader()}
	if n.leading() {
		ids = p.others()
	}
	for _, id := range ids {
		who := p.lastHandshake(id)
		if who.ID == "" || n.cfg.Resolve != nil || n.cfg.inPeers(id) || p.net.DialedAt(id) == who.Addr {
			continue
		}
		n.life.run(func() {
			ctx, cancel := p.node.load.WithTimeout(n.life.ctx, probeTimeout)
			defer cancel()
			// A member that is down says nothing about its address.
			if _, err := p.call(ctx, id, kindHello, nil); err != nil || p.leadsTo(who.Addr, who.Storage, probeTimeout) {
				return
			}
			if p.failedAddrs.add(who.Addr) >= wrongFor {
				p.misadvertised.add(fmt.Sprintf("member %q advertises %s, which does not lead to it", id, who.Addr))
			}
		})
	}
}

// WrongAddress describes a member that has lately been reached only at another address
// than it advertises. It is "" if there is none.
func (m *Membership) WrongAddress() string {
	found := m.peers.misadvertised.list()
	if len(found) == 0 {
		return ""
	}
	return slices.Min(found) + ": " + setAdvertise
}
