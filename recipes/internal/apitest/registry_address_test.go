// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"testing"

	"github.com/zk/zk/recipes"
)

func TestOnlyACompleteInstanceHasAnAddressToDial(t *testing.T) {
	type instance = recipes.Instance[struct{}]
	for _, c := range []struct {
		in         instance
		plain, tls string
	}{
		{instance{Enabled: true, Address: "a", Port: 80, TLS: 443}, "a:80", "a:443"},
		{instance{Enabled: true, Address: "::1", Port: 80}, "[::1]:80", "[::1]:80"},
		{instance{Enabled: true, Address: "a", TLS: 443}, "", "a:443"},
		{instance{Enabled: true, Address: "a"}, "", ""},
		{instance{Enabled: true, Port: 80, TLS: 443}, "", ""},
		{instance{Address: "a", Port: 80, TLS: 443}, "", ""},
	} {
		for tls, want := range map[bool]string{false: c.plain, true: c.tls} {
			got, ok := c.in.DialAddr(tls)
			if got != want || ok != (want != "") {
				t.Errorf("%+v with TLS %v: got %q, %v, want %q", c.in, tls, got, ok, want)
			}
		}
	}
}
