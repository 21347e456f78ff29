// SPDX-License-Identifier: Apache-2.0

package zkpath

import (
	"fmt"
	"strconv"
	"unicode/utf8"
)

// MaxBytes and MaxDepth are the upper limits on the length and the depth of any
// znode's path. They follow from what ZooKeeper can handle: a longer path does
// not fit into a request of its default maximum size, and a deeper path
// overflows its stack when it takes a snapshot.
const (
	MaxBytes = 1 << 20
	MaxDepth = 4096
)

// Bad returns the reason why path is invalid even under the largest limits,
// MaxBytes and MaxDepth. It returns "" if path is valid.
func Bad(path string) string { return Problem(path, MaxBytes, MaxDepth) }

// Problem returns the reason why path is invalid under the given limits on its
// length and depth, or "" if it is valid.
func Problem(path string, maxBytes, maxDepth int) string {
	switch {
	case path == "":
		return "path is empty"
	case path[0] != '/':
		return "path does not start with /"
	case path == "/":
		return ""
	case path[len(path)-1] == '/':
		return "path ends with /"
	case len(path) > maxBytes:
		return "path is longer than " + strconv.Itoa(maxBytes) + " bytes"
	}
	depth, start := 0, 1
	for i := 1; i <= len(path); {
		for i < len(path) && path[i] > '/' && path[i] < 0x7f { // fast path for common ASCII characters
			i++
		}
		if i == len(path) || path[i] == '/' {
			switch path[start:i] {
			case "":
				return "path has an empty segment"
			case ".", "..":
				return "path has a relative segment"
			}
			depth++
			if depth > maxDepth {
				return "path is deeper than " + strconv.Itoa(maxDepth)
			}
			i++
			start = i
			continue
		}
		r, n := rune(path[i]), 1
		if r >= utf8.RuneSelf {
			r, n = utf8.DecodeRuneInString(path[i:])
		}
		if r == utf8.RuneError && n == 1 {
			return "path is not valid UTF-8"
		}
		// These are the characters that ZooKeeper rejects. It checks UTF-16
		// code units and forbids surrogates, so it also rejects every character
		// above U+FFFF (DM-4).
		if r < 0x20 || r >= 0x7f && r <= 0x9f || r >= 0xd800 && r <= 0xf8ff || r >= 0xfff0 {
			return fmt.Sprintf("%U is not allowed in a path", r)
		}
		i += n
	}
	return ""
}
