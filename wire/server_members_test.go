// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"net"
	"testing"
)

// Java's client can parse the config znode: ids are numbers that stay the same
// when members change, and a member's two ports differ (DM-15, WP-91).
func TestConfigZnodeIsReadableByJavaClients(t *testing.T) {
	for state, want := range map[string]string{
		"": "",
		"server.5=[::1]:65535:65535:participant;[::1]:2181\nversion=a": "server.5=[::1]:65535:65534:" +
			"participant;[::1]:2181\nversion=a",
		"server.kitchen=h:7001:7001:observer\nserver.m=m:participant\n" +
			"version=1f": "server.3936603700=h:7001:7002:observer\n#name.3936603700=kitchen\n" +
			"server.3775001192=m:0:1:participant\n#name.3775001192=m\nversion=1f",
		"server.007=h:1:1:observer\nserver.plumless=h:2:2:observer\n" +
			"server.buckeroo=h:3:3:observer\nversion=1": "server.3167858558=h:1:2:observer\n#name.3167858558=007\n" +
			// two ids with the same checksum
			"server.1306201125=h:2:3:observer\n#name.1306201125=plumless\nserver.1306201126=h:3:4:observer\n" +
			"#name.1306201126=buckeroo\nversion=1",
	} {
		if got := forClients(state); got != want {
			t.Errorf("%q\nis shown as %q\nwant        %q", state, got, want)
		}
	}
}

// A server announces an address that other hosts can reach. It prefers its
// plain port, and uses the host that members dial if it listens on all
// interfaces (WP-87).
func TestServerAnnouncesReachableAddress(t *testing.T) {
	for _, tc := range []struct {
		member string
		ports  map[port]string
		want   string
	}{
		{"10.0.0.1:7001", map[port]string{portPlain: "10.0.0.9:2181"}, "10.0.0.9:2181"},
		{"db1.example:7001", map[port]string{portPlain: "0.0.0.0:2181", portTLS: "0.0.0.0:2281"}, "db1.example:2181"},
		{"[fe80::1]:7001", map[port]string{portTLS: "[::]:2281"}, "[fe80::1]:2281"},
		{"[fd00::1]:7001", map[port]string{portPlain: "[fd00::9]:2181"}, "[fd00::9]:2181"},
		// tcp4: a listener on both families says [::]
		{"[fd00::1]:7001", map[port]string{portPlain: "0.0.0.0:2181"}, ""},
		{"db1.example:7001", nil, ""},
		{"a name of the program's", map[port]string{portPlain: "10.0.0.9:2181"}, ""},
	} {
		listeners := map[net.Listener]port{}
		for p, at := range tc.ports {
			addr, err := net.ResolveTCPAddr("tcp", at)
			must(t, err)
			listeners[addrListener{at: addr}] = p
		}
		if got := reachable(tc.member, listeners); got != tc.want {
			t.Errorf("%+v: got %q, want %q", tc, got, tc.want)
		}
	}
}

// addrListener is a listener that has nothing but an address.
type addrListener struct {
	net.Listener
	at net.Addr
}

func (p addrListener) Addr() net.Addr { return p.at }
