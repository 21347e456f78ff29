// SPDX-License-Identifier: Apache-2.0

package zkpath

import (
	"cmp"
	"strconv"
	"strings"
)

// Join returns the path of the child of dir with the given name.
func Join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}

// Parent returns the part of path before the last slash. It returns "/" for the
// root and for the root's children.
func Parent(path string) string {
	if i := strings.LastIndexByte(path, '/'); i > 0 {
		return path[:i]
	}
	return "/"
}

// Base returns the part of path after the last slash. It returns "" for the
// root.
func Base(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// Split returns Parent(path) and Base(path).
func Split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	if i > 0 {
		return path[:i], path[i+1:]
	}
	return "/", path[i+1:]
}

// Within reports whether path is equal to root or is a descendant of root.
func Within(path, root string) bool {
	return root == "/" || strings.HasPrefix(path, root) && (len(path) == len(root) || path[len(root)] == '/')
}

// Compare compares two paths segment by segment, and returns -1, 0 or +1. In
// this order, unlike in plain string order, a znode is always directly followed
// by its descendants.
func Compare(a, b string) int {
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == b[i]:
		case a[i] == '/':
			return -1
		case b[i] == '/':
			return 1
		default:
			return cmp.Compare(a[i], b[i])
		}
	}
	return cmp.Compare(len(a), len(b))
}

// Sequence returns the sequence number at the end of a sequential znode's name.
// ok is false if the name does not end in at least ten digits. If the prefix
// before the number ends in digits too, they may be read as part of the number.
func Sequence(path string) (seq int64, ok bool) {
	i := len(path)
	for unit := int64(1); i > 0 && path[i-1] >= '0' && path[i-1] <= '9'; unit *= 10 {
		i--
		seq += unit * int64(path[i]-'0') // may overflow, but is used only if there are exactly ten digits
	}
	switch digits := len(path) - i; {
	case digits < 10:
		return 0, false
	case digits == 10: // the usual case, which needs no further parsing
		return seq, true
	}
	// The name ends in more than ten digits. Either the sequence number has
	// outgrown ten digits, or the prefix before the number ends in a digit. A
	// sequence number with more than ten digits never starts with a zero. If
	// the first digit is a zero, it must therefore belong to the prefix, and
	// only the last ten digits are the sequence number.
	digits := path[i:]
	if digits[0] == '0' {
		digits = digits[len(digits)-10:]
	}
	seq, err := strconv.ParseInt(digits, 10, 64)
	return seq, err == nil
}
