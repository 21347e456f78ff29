// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"net"
	"net/netip"
	"net/url"
	"time"
)

// A target is an address to dial.
type target struct {
	addr string
	ip   netip.Addr // if set, is used instead of resolving the host name in addr
}

// A route records where a member was at its last handshake. A dial tries the
// route after the addresses from Config.Resolve, so members that have met
// before can reconnect without DNS.
type route struct {
	target
	incarnation uint64
	dialed      bool // true if we dialed this address; false if the member only connected to us
}

// provenWithin is how long a pool keeps a connection while Config.IsMember does
// not confirm the peer's identity. Such a peer might not be the real member, so
// the pool drops the connection after this time. The next dial can then reach
// the real member, once DNS has its current address.
const provenWithin = 2 * time.Second

// learnRoute records the address of cn's peer after a handshake. addr is the
// address that this member dialed, or "" if the peer opened the connection.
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
	// Prefer a route that we have dialed ourselves, because an incoming
	// connection may have passed through a proxy or a NAT.
	if last := n.routes[cn.remote.ID]; r.dialed || !last.dialed || last.incarnation != r.incarnation {
		n.routes[cn.remote.ID] = r
	}
}

// unproven reports whether cn should be closed, because provenWithin has passed
// and Config.IsMember still does not confirm its peer.
func (n *Net) unproven(cn *connection) bool {
	if cn.provenBy.IsZero() || time.Now().Before(cn.provenBy) {
		return false
	}
	if n.cfg.IsMember(cn.remote) {
		cn.provenBy = time.Time{}
	}
	return !cn.provenBy.IsZero()
}

// route returns the route of the member id, or the zero route if this member
// has not met it.
func (n *Net) route(id string) route {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routes[id]
}

// DialedAt returns the address at which this member last dialed the member id
// successfully. It returns "" if no dial has succeeded since that member
// started.
func (n *Net) DialedAt(id string) string {
	if r := n.route(id); r.dialed {
		return r.addr
	}
	return ""
}

// HasHostName reports whether addr contains a host name, which must be resolved
// before dialing.
func HasHostName(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if u, bad := url.Parse(addr); bad == nil && u.Host != "" { // a custom transport may use URLs as addresses
		host, err = u.Hostname(), nil
	}
	_, notIP := netip.ParseAddr(host)
	return err == nil && host != "" && notIP != nil
}
