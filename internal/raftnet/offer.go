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
// From there on it is a stream like any other, checked as all are. An earlier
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
	s     *stream
	taken chan struct{}
}

// Offer lets a member open streams to this one for the next 10 s, even if it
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
	if s, _, err := n.dial(n.ctx, classCalls, p.id, target{}); err == nil {
		resp, err := s.call(context.Background(), openTimeout, kindOffer, nil, n.cfg.MaxFrame, false)
		if err == nil && len(resp) == 0 {
			n.offerMore(p)
			s.setDeadline(offerTTL + openTimeout)
			_, err = s.in.Peek(1)
			taken = err == nil
		}
		if taken {
			n.admit(s.detach())
		}
		n.drop(s)
	}
	p.offered.Add(-1)
	if taken {
		n.offerMore(p)
	}
}

// holdOffer keeps an accepted stream until openOffered takes it, or for
// offerTTL.
func (n *Net) holdOffer(s *stream) error {
	id, o := s.remote.ID, &offer{s: s, taken: make(chan struct{})}
	if !n.cfg.IsMember(s.remote) {
		return s.respond(n.cfg.CallTimeout, statusError, []byte("not a member"))
	}
	if err := s.respond(n.cfg.CallTimeout, statusOK, nil); err != nil {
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
func (n *Net) takeOffer(id string) *stream {
	n.mu.Lock()
	defer n.mu.Unlock()
	held := n.offers[id]
	if len(held) == 0 {
		return nil
	}
	o := held[len(held)-1]
	n.offers[id] = held[:len(held)-1]
	defer close(o.taken)
	return o.s.detach()
}

// openOffered opens a stream on a connection that the member has offered. It
// returns nil if none works.
func (n *Net) openOffered(ctx context.Context, class byte, id string) *stream {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	for range maxOffers { // the member replaces each one that is taken
		s := n.takeOffer(id)
		if s == nil {
			break
		}
		s.setDeadline(0)
		if n.openOn(ctx, s, class, id) == nil {
			return s
		}
	}
	return nil
}

// detach moves the connection of s to a new stream, which awaits its handshake.
// Closing s no longer closes the connection.
func (s *stream) detach() *stream {
	s.closed.Store(true)
	return &stream{conn: s.conn, in: s.in}
}

// CannotDial reports whether the last attempt to open a stream for a call to a
// member has failed.
func (n *Net) CannotDial(id string) bool {
	n.mu.Lock()
	p := n.peers[id]
	n.mu.Unlock()
	return p != nil && p.calls.failed.Load()
}
