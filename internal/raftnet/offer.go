// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"slices"
	"time"
)

// A member that can dial but cannot be dialled offers connections:
//
//	offerer  dials, handshake, a call of kindOffer
//	holder   an empty response, and keeps the connection
//	holder   when it cannot dial the offerer: a new handshake, as the dialler
//
// From there on it is a connection like any other, checked as all are. An earlier
// release gives the call to Handle, whose response is not empty.
const (
	kindOffer = kindReserved - 1

	// maxOffers is how many connections a member offers to another at a time.
	// A new leader needs that many at once: for entries, heartbeats and calls.
	maxOffers = 4

	// offerTTL is how long an offered connection is kept if it is not needed.
	offerTTL = 10 * time.Second
)

// An offer is a connection that a peer has dialled for this member to use.
type offer struct {
	cn    *connection
	taken chan struct{}
}

// Offer lets a member open connections to this one for the next 10 s, even if it
// cannot dial it. It returns at once, and ignores failures.
func (n *Net) Offer(id string) { n.offerMore(n.peer(id)) }

func (n *Net) offerMore(p *peer) {
	if p.offered.Add(1) > maxOffers || !n.spawn(func() { n.offer(p) }) {
		p.offered.Add(-1)
	}
}

// offer makes one offer, and waits until it is taken or dropped. Only an offer
// that the peer has accepted leads to another, so a dead peer costs one dial.
func (n *Net) offer(p *peer) {
	taken := false
	if cn, _, err := n.dial(n.ctx, classCalls, p.id, target{}); err == nil {
		resp, err := cn.call(context.Background(), openTimeout, kindOffer, nil, n.cfg.MaxFrame, false)
		if err == nil && len(resp) == 0 {
			n.offerMore(p)
			cn.setDeadline(offerTTL + openTimeout)
			_, err = cn.in.Peek(1)
			taken = err == nil
		}
		if taken {
			n.admit(cn.detach())
		}
		n.drop(cn)
	}
	p.offered.Add(-1)
	if taken {
		n.offerMore(p)
	}
}

// holdOffer keeps an accepted connection until openOffered takes it, or for
// offerTTL.
func (n *Net) holdOffer(cn *connection) error {
	id, o := cn.remote.ID, &offer{cn: cn, taken: make(chan struct{})}
	if !n.cfg.IsMember(cn.remote) {
		return cn.respond(n.cfg.CallTimeout, statusError, []byte("not a member"))
	}
	if err := cn.respond(n.cfg.CallTimeout, statusOK, nil); err != nil {
		return err
	}
	n.mu.Lock()
	n.offers[id] = append(n.offers[id], o)
	n.mu.Unlock()
	select {
	case <-o.taken:
	case <-time.After(offerTTL):
	case <-n.ctx.Done():
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.offers[id] = slices.DeleteFunc(n.offers[id], func(held *offer) bool { return held == o })
	if len(n.offers[id]) == 0 {
		delete(n.offers, id)
	}
	return nil
}

// hasOffer reports whether a member has offered a connection.
func (n *Net) hasOffer(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.offers[id]) > 0
}

// takeOffer returns a member's newest offer, or nil. Older ones may be those of
// a process that has ended.
func (n *Net) takeOffer(id string) *connection {
	n.mu.Lock()
	defer n.mu.Unlock()
	held := n.offers[id]
	if len(held) == 0 {
		return nil
	}
	o := held[len(held)-1]
	n.offers[id] = held[:len(held)-1]
	defer close(o.taken)
	return o.cn.detach()
}

// openOffered makes the handshake on a connection that the member has offered. It
// returns nil if none works.
func (n *Net) openOffered(ctx context.Context, class byte, id string) *connection {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Load.Stretch(openTimeout))
	defer cancel()
	for range maxOffers { // the member replaces each one that is taken
		cn := n.takeOffer(id)
		if cn == nil {
			break
		}
		cn.setDeadline(0)
		if n.openOn(ctx, cn, class, id) == nil {
			return cn
		}
	}
	return nil
}

// detach moves the socket of cn to a new connection, which awaits its handshake.
// Closing cn no longer closes the socket.
func (cn *connection) detach() *connection {
	cn.closed.Store(true)
	return &connection{conn: cn.conn, in: cn.in}
}

// CannotDial reports whether the last attempt to open a connection for a call to a
// member has failed.
func (n *Net) CannotDial(id string) bool {
	n.mu.Lock()
	p := n.peers[id]
	n.mu.Unlock()
	return p != nil && p.calls.failed.Load()
}
