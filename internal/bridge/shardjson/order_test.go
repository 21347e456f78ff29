// SPDX-License-Identifier: Apache-2.0

package shardjson

import (
	"cmp"
	"testing"
)

func TestNamesSortWithNumbersInNumericOrder(t *testing.T) {
	sorted := []string{
		"", "-", "0", "00", "01", "1", "1-2", "1-10", "01a", "1a", "2", "10", "100", "99999999999999999999999",
		"a", "a-", "a2", "a10", "ab", "é",
	}
	for i, a := range sorted {
		for j, b := range sorted {
			if got, want := compareNames(a, b), cmp.Compare(i, j); got != want {
				t.Errorf("compareNames(%q, %q) = %d, want %d", a, b, got, want)
			}
		}
	}
}
