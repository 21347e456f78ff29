// SPDX-License-Identifier: Apache-2.0

package hostaddr

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// parse returns the zero Addr for "".
func parse(s string) netip.Addr {
	a, _ := netip.ParseAddr(s)
	return a
}

func TestFind(t *testing.T) {
	for name, tc := range map[string]struct{ bound, route4, route6, interfaces, want string }{
		"IPv4 only":               {"::", "10.0.0.1", "", "172.17.0.1 10.0.0.1", "10.0.0.1"},
		"IPv6 only":               {"::", "", "fd00::1", "127.0.0.1 fd00::1", "fd00::1"},
		"both":                    {"::", "10.0.0.1", "fd00::1", "", "10.0.0.1"},
		"IPv6, and a bridge":      {"::", "", "fd00::1", "172.17.0.1 fd00::1", "fd00::1"},
		"IPv4 to the node alone":  {"::", "169.254.172.2", "fd00::1", "", "fd00::1"},
		"IPv4 by translation":     {"::", "192.0.0.1", "fd00::1", "", "fd00::1"},
		"no default route":        {"::", "", "", "127.0.0.1 ::1 fd00::1 10.0.0.1", "10.0.0.1"},
		"no default route, IPv6":  {"::", "", "fe80::1%eth0", "127.0.0.1 fe80::1 fd00::1 fd00::2", "fd00::1"},
		"no network":              {"::", "", "", "127.0.0.1 ::1 fe80::1", "127.0.0.1"},
		"unknown listener":        {"", "", "fd00::1", "", "fd00::1"},
		"listens on IPv4":         {"0.0.0.0", "", "fd00::1", "fd00::1 10.0.0.1", "10.0.0.1"},
		"listens on IPv6":         {"fd00::1", "10.0.0.1", "fd00::1", "", "fd00::1"},
		"listens on IPv6, has no": {"::1", "10.0.0.1", "", "10.0.0.1", "::1"},
	} {
		source := func(to netip.Addr) netip.Addr {
			if to.Is4() {
				return parse(tc.route4)
			}
			return parse(tc.route6)
		}
		interfaces := func() (list []netip.Addr) {
			for s := range strings.FieldsSeq(tc.interfaces) {
				list = append(list, parse(s))
			}
			return list
		}
		if got := find(parse(tc.bound), source, interfaces); got != parse(tc.want) {
			t.Errorf("%s: %v, want %s", name, got, tc.want)
		}
	}
}

// The kernel's addresses have the form that find compares, without IPv4-mapped
// IPv6.
func TestKernelAddressesAreUnmapped(t *testing.T) {
	loopback := parse("127.0.0.1")
	if got := Source(loopback); got != loopback {
		t.Errorf("loopback is reached from %v, want %v", got, loopback)
	}
	if got := interfaceAddrs(); !slices.Contains(got, loopback) {
		t.Errorf("the interfaces have %v, want %v among them", got, loopback)
	}
}
