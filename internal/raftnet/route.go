// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"net"
	"net/netip"
	"net/url"
	"time"
)

// A target is where a dial goes.
type target struct {
	addr string
	ip   netip.Addr // stands in for a lookup of the host name in addr; may be zero
}

// A route is where a member was at its last handshake. A dial tries it after the
// addresses from Config.Resolve, so members that have met need no DNS.
type route struct {
	target
	incarnation uint64
	dialed      bool // a dial has reached it there; otherwise it has only called from there
}

// provenWithin is how long a pool keeps a connection whose peer is not known as the member.
// The next dial may find the member itself, once the DNS has its address.
const provenWithin = 2 * time.Second

// learnRoute notes where the peer of cn is, after a handshake. addr is what was
// dialed, or "" if the peer has called.
func (n *Net) learnRoute(cn *connection, addr string) {
	if !n.cfg.IsMember(cn.remote) {
		cn.provenBy = time.Now().Add(provenWithin)
		return
	}
	r := route{target{addr: addr}, cn.remote.Incarnation, addr != ""}
	if !r.dialed {
		r.addr = cn.remote.Addr
	}
	if tcp, ok := cn.conn.RemoteAddr().(*net.TCPAddr); ok && HasHostName(r.addr) {
		r.ip = tcp.AddrPort().Addr().Unmap()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	// A call may come through a proxy or a NAT, so a dial is the better evidence.
	if last := n.routes[cn.remote.ID]; r.dialed || !last.dialed || last.incarnation != r.incarnation {
		n.routes[cn.remote.ID] = r
	}
}

// unproven reports whether the peer of cn has had its time to become known as the member.
func (n *Net) unproven(cn *connection) bool {
	if cn.provenBy.IsZero() || time.Now().Before(cn.provenBy) {
		return false
	}
	if n.cfg.IsMember(cn.remote) {
		cn.provenBy = time.Time{}
	}
	return !cn.provenBy.IsZero()
}

// route returns the zero route for a member that this one has not met.
func (n *Net) route(id string) route {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routes[id]
}

// DialedAt returns the address at which a dial has last reached a member, or "" if none
// has since that member has started.
func (n *Net) DialedAt(id string) string {
	if r := n.route(id); r.dialed {
		return r.addr
	}
	return ""
}

// HasHostName reports whether a dial of addr needs a lookup.
func HasHostName(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if u, bad := url.Parse(addr); bad == nil && u.Host != "" { // of a user's transport
		host, err = u.Hostname(), nil
	}
	_, notIP := netip.ParseAddr(host)
	return err == nil && host != "" && notIP != nil
}
