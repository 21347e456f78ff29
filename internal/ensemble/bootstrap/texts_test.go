// SPDX-License-Identifier: Apache-2.0

package bootstrap

import "testing"

// Instances of different releases parse these parts of each other's messages.
func TestParsedTextsDoNotChange(t *testing.T) {
	for _, row := range []struct{ got, want string }{
		{waitsSuffix, " (has met an ensemble)"},
		{observerSuffix, " (observer)"},
		{withholdsText, "waits for an address that only it has found: see its log"},
		{InstallationText, "of another installation"},
	} {
		if row.got != row.want {
			t.Errorf("got %q, want %q", row.got, row.want)
		}
	}
}
