// SPDX-License-Identifier: Apache-2.0

package surrogate

import (
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// FindLone returns the first \u escape in a valid JSON value that is an unpaired
// UTF-16 surrogate, or "" if there is none.
func FindLone(value []byte) string {
	escaped := func(b []byte) rune {
		if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
			return 0
		}
		n, _ := strconv.ParseUint(string(b[2:6]), 16, 16)
		return rune(n)
	}
	for i := 0; i < len(value); i++ {
		if value[i] != '\\' {
			continue
		}
		if r := escaped(value[i:]); utf16.IsSurrogate(r) {
			if utf16.DecodeRune(r, escaped(value[i+6:])) == utf8.RuneError {
				return string(value[i : i+6])
			}
			i += 6
		}
		i++
	}
	return ""
}
