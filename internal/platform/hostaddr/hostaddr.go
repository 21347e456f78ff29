// SPDX-License-Identifier: Apache-2.0

package hostaddr

import (
	"net"
	"net/netip"
)

var (
	// These addresses are used to look up the default routes. They are reserved
	// for documentation, so no more specific route leads to them.
	beyond4 = netip.MustParseAddr("192.0.2.1")
	beyond6 = netip.MustParseAddr("2001:db8::1")

	// translated is the range that an IPv6-only machine uses if it translates
	// IPv4 traffic to IPv6 (RFC 7335). All such machines have the same few
	// addresses, so others cannot reach a machine at one of them.
	translated = netip.MustParsePrefix("192.0.0.0/29")
)

// Find returns the address that a listener should announce to other machines,
// given the address that it is bound to. The result has the same IP family as
// bound. If bound is "::" or the zero Addr, the listener accepts both families,
// and the result may have either.
//
// Find first tries the source address of a default route, and then the
// addresses of the network interfaces. In each step it prefers IPv4. If neither
// step finds an address, Find returns the loopback address, because the machine
// can only be reached there.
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

// Source returns the local address that this machine would use to reach the
// given address, or the zero Addr if there is no route. It finds out by
// connecting a UDP socket, which sends no packet.
func Source(to netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// interfaceAddrs returns the addresses of the network interfaces that are
// connected. This excludes the bridge of a container runtime as long as no
// container is attached to it.
func interfaceAddrs() (list []netip.Addr) {
	interfaces, _ := net.Interfaces() // on an error, behave as if there were no interfaces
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
