// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"net/netip"
	"testing"
)

func TestOfferReplacesAWildcard(t *testing.T) {
	findHost := func(netip.Addr) netip.Addr { return netip.MustParseAddr("10.0.0.7") }
	for addr, want := range map[string]string{
		"[::]:80": "10.0.0.7", "0.0.0.0:80": "10.0.0.7", "[::ffff:0.0.0.0]:80": "10.0.0.7",
		"[::1]:80": "::1", "search:80": "search", ":80": "", "[::]:0": "",
	} {
		if got, _, ok := dialable(addr, findHost); got != want || ok != (want != "") {
			t.Errorf("%s: got %q, %t; want %q", addr, got, ok, want)
		}
	}
}
