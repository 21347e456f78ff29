// SPDX-License-Identifier: Apache-2.0

package hostaddr

import (
	"net"
	"net/netip"
)

var (
	// These are reserved for documentation, so only a default route leads there.
	beyond4 = netip.MustParseAddr("192.0.2.1")
	beyond6 = netip.MustParseAddr("2001:db8::1")

	// A host without IPv4 may translate it to IPv6 (RFC 7335). All such hosts
	// have the same few addresses.
	translated = netip.MustParsePrefix("192.0.0.0/29")
)

// Find returns the address to announce for a listener that is bound to the
// given one. Only a listener on "::", or on the zero Addr, has both families.
//
// Find prefers the source of a default route, then an address of an interface,
// and at each step IPv4. A host that has neither is reached on loopback alone.
func Find(bound netip.Addr) netip.Addr { return find(bound, Source, interfaceAddrs) }

func find(bound netip.Addr, source func(netip.Addr) netip.Addr, interfaces func() []netip.Addr) netip.Addr {
	bound = bound.Unmap()
	use4 := !bound.Is6() || bound.IsUnspecified()
	use6 := !bound.Is4()
	pick := func(addrs ...netip.Addr) (best netip.Addr) {
		for _, a := range addrs {
			switch {
			case !a.IsGlobalUnicast() || translated.Contains(a):
			case a.Is4() && use4:
				return a
			case a.Is6() && use6 && !best.IsValid():
				best = a
			}
		}
		return best
	}
	if a := pick(source(beyond4), source(beyond6)); a.IsValid() {
		return a
	}
	if a := pick(interfaces()...); a.IsValid() {
		return a
	}
	if use4 {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.IPv6Loopback()
}

// Source returns the address from which this host would reach another, or the
// zero Addr if it has no route there. To connect a UDP socket sends no packet.
func Source(to netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// interfaceAddrs lists the addresses of the interfaces that are connected. That
// leaves out the bridge of a container runtime while nothing is attached to it.
func interfaceAddrs() (list []netip.Addr) {
	interfaces, _ := net.Interfaces() // none, if the host does not tell
	for _, i := range interfaces {
		if i.Flags&net.FlagRunning == 0 {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				list = append(list, p.Addr())
			}
		}
	}
	return list
}
