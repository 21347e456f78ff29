// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"os"
	"strings"
	"testing"
)

func TestAddressesAreThoseOfDialAddr(t *testing.T) {
	body := func(file string) string {
		source, err := os.ReadFile(file)
		must(t, err)
		_, rest, _ := strings.Cut(string(source), "{")
		return rest
	}
	got, want := body("address.go"), body("../../recipes/registry_address.go")
	if got != want {
		t.Errorf("addressOf is %s\nwant DialAddr: %s", got, want)
	}
}
