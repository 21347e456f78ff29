// SPDX-License-Identifier: Apache-2.0

package fault

import "testing"

func TestMistakeHasBoundedMemory(t *testing.T) {
	var m Mistake[int]
	warnings := 0
	for i := range 20 * maxWarnings {
		if m.First(i / 2) {
			warnings++
		}
	}
	if warnings != maxWarnings || len(m.warned) != maxWarnings {
		t.Errorf("got %d warnings and %d keys, want %d of each", warnings, len(m.warned), maxWarnings)
	}
}
