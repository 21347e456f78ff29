// SPDX-License-Identifier: Apache-2.0

package zkpath

import (
	"fmt"
	"strconv"
	"unicode/utf8"
)

// No znode's path is longer or deeper. ZooKeeper's default request has no room
// for a longer one, and its stack overflows in the snapshot of a deeper one.
const (
	MaxBytes = 1 << 20
	MaxDepth = 4096
)

// Bad says why no znode can have path, or nothing.
func Bad(path string) string { return Problem(path, MaxBytes, MaxDepth) }

// Problem says what is wrong with path, or nothing.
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
		for i < len(path) && path[i] > '/' && path[i] < 0x7f { // most characters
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
		// ZooKeeper tests UTF-16 units, so it also rejects every character that
		// needs surrogates (DM-4).
		if r < 0x20 || r >= 0x7f && r <= 0x9f || r >= 0xd800 && r <= 0xf8ff || r >= 0xfff0 {
			return fmt.Sprintf("%U is not allowed in a path", r)
		}
		i += n
	}
	return ""
}
