// SPDX-License-Identifier: Apache-2.0

package harness

import "testing"

func TestCountBytes(t *testing.T) {
	for _, test := range []struct {
		src  string
		want Counts
	}{
		{"", Counts{Files: 1}},
		{"package a", Counts{1, 1, 2, 1}},
		{"package a\n\nvar b, c = 1, \"d e\" // f g\n", Counts{1, 3, 12, 3}},
		{"package \x00 'unfinished", Counts{1, 1, 3, 0}},
	} {
		if have := countBytes([]byte(test.src)); have != test.want {
			t.Errorf("%q: %+v, want %+v", test.src, have, test.want)
		}
	}
}
