// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"strings"
	"testing"
)

func TestCompareFindsEachFault(t *testing.T) {
	a := Result{File: "a.go", Counts: Counts{Files: 1, Lines: 1}}
	b := Result{File: "b.go", Counts: Counts{Files: 1, Lines: 2}}
	truth := map[string]Counts{a.File: a.Counts, b.File: b.Counts}
	for want, results := range map[string][]Result{
		"":                      {b, a},
		"b.go: no result":       {a},
		"a.go: a second result": {a, b, a},
		"b.go: the result is":   {a, {File: b.File, Counts: a.Counts}},
		"c.go has a result":     {a, b, {File: "c.go"}},
	} {
		got := strings.Join(compare([]string{a.File, b.File}, truth, results).faults, "\n")
		if (got == "") != (want == "") || !strings.HasPrefix(got, want) || strings.Contains(got, "\n") {
			t.Errorf("got the faults %q, want only %q", got, want)
		}
	}
}
