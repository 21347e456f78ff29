// SPDX-License-Identifier: Apache-2.0

package shardjson

import (
	"cmp"
	"strings"
)

// compareNames compares two names byte by byte, except that it compares runs of
// digits as numbers, so that "cart-2" comes before "cart-10". It returns 0 only
// for equal names, because a name also serves as the cursor of a page.
func compareNames(a, b string) int {
	x, y := a, b
	for x != "" && y != "" {
		p, q := leadingDigits(x), leadingDigits(y)
		m, n := strings.TrimLeft(p, "0"), strings.TrimLeft(q, "0")
		order := cmp.Or(cmp.Compare(len(m), len(n)), strings.Compare(m, n))
		if p == "" || q == "" {
			p, q = x[:1], y[:1]
			order = strings.Compare(p, q)
		}
		if order != 0 {
			return order
		}
		x, y = x[len(p):], y[len(q):]
	}
	return cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(a, b))
}

func leadingDigits(s string) string {
	n := 0
	for n < len(s) && '0' <= s[n] && s[n] <= '9' {
		n++
	}
	return s[:n]
}
