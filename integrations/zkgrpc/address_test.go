// SPDX-License-Identifier: Apache-2.0

package zkgrpc_test

import (
	"os"
	"strings"
	"testing"
)

func TestAddressesAreThoseOfZkhttp(t *testing.T) {
	got, err := os.ReadFile("address.go")
	must(t, err)
	other, err := os.ReadFile("../zkhttp/address.go")
	must(t, err)
	if want := strings.Replace(string(other), "package zkhttp", "package zkgrpc", 1); string(got) != want {
		t.Errorf("address.go is\n%s\nwant zkhttp's:\n%s", got, want)
	}
}
