// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
)

// This file checks that instances can be reached at the addresses that they
// advertise (D71). The first members of an ensemble reach each other at the
// addresses where they were discovered. Without a check, a wrong advertised
// address would therefore go unnoticed until one of them moves, or another
// member joins.
//
// Each address is checked by other instances, because an instance cannot check
// its own. A host-local address works only from the instance itself, whereas a
// forwarded port may work only from outside.

const (
	// setAdvertise is the advice that is added to messages about an instance
	// that cannot be reached at its advertised address.
	setAdvertise = "set its Config.Advertise to an address that the others can reach, or open the firewall"

	// wrongFor is how long the advertised address of a running member must keep
	// failing before the failure is reported.
	wrongFor = 30 * time.Second
)

// leadsTo dials addr, and reports whether the instance that responds has the
// given storage ID.
func (p *peers) leadsTo(addr, storage string, timeout time.Duration) bool {
	ctx, cancel := p.node.load.WithTimeout(p.node.life.ctx, timeout)
	defer cancel()
	// The error is ignored, because the handshake identifies the peer even if
	// it refuses the call.
	_, who, _ := p.net.CallAddr(ctx, addr, kindHello, nil)
	return who.Storage == storage
}

// checkAdvertised checks the advertised address of a probed instance that is
// waiting to bootstrap. It sets p.Misadvertised if the instance cannot be
// reached at that address.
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

// checkAddresses looks for members that are running but cannot be reached at
// their advertised addresses. The leader checks all other members, and each of
// them checks the leader. No call is made to a member that was last dialed at
// its advertised address.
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
			// The member must respond at some address first. If it is down, a
			// failure does not show that its advertised address is wrong.
			if _, err := p.call(ctx, id, kindHello, nil); err != nil || p.leadsTo(who.Addr, who.Storage, probeTimeout) {
				return
			}
			if p.failedAddrs.add(who.Addr) >= wrongFor {
				p.misadvertised.add(fmt.Sprintf("member %q advertises %s, which does not lead to it", id, who.Addr))
			}
		})
	}
}

// WrongAddress returns a warning about a member that has recently been
// reachable only at an address other than the one that it advertises. It
// returns "" if there is no such member.
func (m *Membership) WrongAddress() string {
	found := m.peers.misadvertised.list()
	if len(found) == 0 {
		return ""
	}
	return slices.Min(found) + ": " + setAdvertise
}
