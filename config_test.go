// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"net/netip"
	"testing"
)

type listening struct {
	Transport
	addr string
}

func (l listening) Addr() string { return l.addr }

// A member does not advertise a wildcard address if it has a better one.
func TestWildcardAddressIsNotAdvertised(t *testing.T) {
	peers := []Peer{{ID: "a", Addr: "a.example:7000"}}
	findHost := func(bound netip.Addr) netip.Addr {
		if bound.Is4() {
			return netip.MustParseAddr("10.0.0.9")
		}
		return netip.MustParseAddr("fd00::9")
	}
	for _, tc := range []struct{ id, listens, advertise, want string }{
		{"a", "[::]:7000", "", "a.example:7000"},
		{"a", "0.0.0.0:7000", "", "a.example:7000"},
		{"a", ":7000", "", "a.example:7000"},
		{"b", "[::]:7000", "", "[fd00::9]:7000"},
		{"b", "0.0.0.0:7000", "", "10.0.0.9:7000"},
		{"b", ":7000", "", "[fd00::9]:7000"},
		{"a", "10.0.0.1:7000", "", "10.0.0.1:7000"},
		{"a", "[fd00::1]:7000", "", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "app.example:9000", "app.example:9000"},
		{"a", "10.0.0.1:7000", "app.example", "app.example:7000"},
		{"a", "10.0.0.1:7000", "fd00::1", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "[fd00::1]", "[fd00::1]:7000"},
		{"a", "10.0.0.1:7000", "0.0.0.0:9000", "a.example:7000"},
		{"a", "10.0.0.1:7000", ":9000", "a.example:7000"},
		{"b", "10.0.0.1:7000", ":9000", "10.0.0.9:9000"},
		{"b", "[::]:7000", "::", "[fd00::9]:7000"},
		{"b", "[::]:7000", "0.0.0.0", "[fd00::9]:7000"},
		{"b", "10.0.0.1:7000", "ws://127.0.0.1:8080/zk", "ws://127.0.0.1:8080/zk"},
		{"b", "10.0.0.1:7000", "ws://[::1]/zk", "ws://[::1]/zk"},
		{"b", "10.0.0.1:7000", "dns:///localhost:8080", "dns:///localhost:8080"},
		{"b", "10.0.0.1:7000", "dns:app:8080", "dns:app:8080"},
		{"b", "10.0.0.1:7000", "/run/zk.sock", "/run/zk.sock"},
		{"b", "10.0.0.1:7000", "[fe80::1%eth0]:9000", "[fe80::1%eth0]:9000"},
		{"b", "10.0.0.1:7000", "fe80::1%eth0", "[fe80::1%eth0]:7000"},
		{"b", "memory", "m0", "m0"},
	} {
		cfg := Config{ID: tc.id, Peers: peers, Advertise: tc.advertise, Transport: listening{addr: tc.listens}}
		if got := advertised(&cfg, findHost); got != tc.want {
			t.Errorf("%+v: got %s, want %q", tc, got, tc.want)
		}
	}
}
