// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"cmp"
	"strconv"
	"strings"
)

// Unescape reverses Escape and EscapeField. It keeps a percent sign that does
// not begin an escape, which only another program can have written.
func Unescape(s string) string {
	if !strings.Contains(s, "%") {
		return s
	}
	plain := make([]byte, 0, len(s))
	for s != "" {
		var c byte
		c, s = cutByte(s)
		plain = append(plain, c)
	}
	return string(plain)
}

// CompareUnescaped compares Unescape(a) with Unescape(b), without allocating.
func CompareUnescaped(a, b string) int {
	for a != "" && b != "" {
		var x, y byte
		x, a = cutByte(a)
		y, b = cutByte(b)
		if x != y {
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(len(a), len(b))
}

// cutByte decodes the first byte of an escaped string, which must not be empty.
func cutByte(s string) (c byte, rest string) {
	if s[0] == '%' && len(s) >= 3 {
		if n, err := strconv.ParseUint(s[1:3], 16, 8); err == nil {
			return byte(n), s[3:]
		}
	}
	return s[0], s[1:]
}
