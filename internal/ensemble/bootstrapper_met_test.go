// SPDX-License-Identifier: Apache-2.0

package ensemble

import "testing"

// Instances of different releases parse this part of each other's messages.
func TestTextOfAnExistingEnsembleDoesNotChange(t *testing.T) {
	if want := "an ensemble exists, and "; ensembleExists != want {
		t.Errorf("got %q, want %q", ensembleExists, want)
	}
}
