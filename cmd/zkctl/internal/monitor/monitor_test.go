// SPDX-License-Identifier: Apache-2.0

package monitor

import "testing"

// A session shows its client's address, whether IPv4 or IPv6.
func TestClientAddressOfConnection(t *testing.T) {
	for _, client := range []string{"10.0.0.1:5000", "[fd00::1]:5000", "0:0:0:0:0:0:0:1:5000"} {
		var s Session
		parseConnections(" /"+client+"[1](queued=0,sid=0x1,to=10000)\n", "server", func(string) *Session { return &s })
		if s.Client != client || s.Timeout != "10s" {
			t.Errorf("%s: got %+v, want that client and a timeout of 10s", client, s)
		}
	}
}
