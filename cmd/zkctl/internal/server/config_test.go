// SPDX-License-Identifier: Apache-2.0

package server

import (
	"strings"
	"testing"
)

// An address without a host means loopback, and the user is warned.
func TestMissingHostMeansLoopback(t *testing.T) {
	for addr, want := range map[string]string{":2181": "127.0.0.1:2181", "127.0.0.1:2181": "", "0.0.0.0:2181": "", "[::1]:2181": ""} {
		f := Config{ClientAddr: addr}
		if said := f.defaultClientHost(); (said != "") != (want != "") || want != "" && (f.ClientAddr != want || !strings.Contains(said, "0.0.0.0:2181")) {
			t.Errorf("%s: got %s, %q, want %q and a warning, or neither", addr, f.ClientAddr, said, want)
		}
	}
}
