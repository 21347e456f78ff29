// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"testing"
)

// An empty address, or one that stands for all interfaces, cannot be dialed.
func TestWildcardAddressIsNotReachable(t *testing.T) {
	for addr, want := range map[string]bool{"": false, ":7000": false, "0.0.0.0:7000": false, "[::]:7000": false, "10.0.0.1:7000": true, "[::1]:7000": true, "a.example:7000": true, "name": true} {
		if Reachable(addr) != want {
			t.Errorf("%q: got %t, want %v", addr, !want, want)
		}
	}
}
