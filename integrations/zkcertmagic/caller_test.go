// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestLoadDuringARenewalGetsAPairThatFits and
// TestRenewalCheckDoesNotHoldTheCacheWithoutAQuorum fail if the storage no longer
// recognises its callers. Users must know with which release they have passed.
func TestPageNamesTheTestedReleaseOfCertMagic(t *testing.T) {
	mod, err := os.ReadFile("go.mod")
	must(t, err)
	page, err := os.ReadFile("../../docs/integrations.md")
	must(t, err)
	want := "CertMagic " + string(regexp.MustCompile(`caddyserver/certmagic (v\S+)`).FindSubmatch(mod)[1])
	if !strings.Contains(string(page), want) {
		t.Errorf("the page names another release, want %q", want)
	}
}
