// SPDX-License-Identifier: Apache-2.0

package zkpath

import (
	"cmp"
	"strconv"
	"strings"
)

// Join returns the path of a child of dir.
func Join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}

// Parent returns everything before the last slash. It is "/" for the root and
// its children.
func Parent(path string) string {
	if i := strings.LastIndexByte(path, '/'); i > 0 {
		return path[:i]
	}
	return "/"
}

// Base returns what follows the last slash. It is "" for the root.
func Base(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// Split returns Parent and Base.
func Split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	if i > 0 {
		return path[:i], path[i+1:]
	}
	return "/", path[i+1:]
}

// Within reports whether path is root or below it.
func Within(path, root string) bool {
	return root == "/" || strings.HasPrefix(path, root) && (len(path) == len(root) || path[len(root)] == '/')
}

// Compare orders paths by segments, so that a subtree directly follows its
// root.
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

// Sequence returns the counter at the end of a sequential znode's name. It is
// false where the name does not end in at least ten digits.
func Sequence(path string) (seq int64, ok bool) {
	i := len(path)
	for unit := int64(1); i > 0 && path[i-1] >= '0' && path[i-1] <= '9'; unit *= 10 {
		i--
		seq += unit * int64(path[i]-'0') // only used if it has ten digits
	}
	switch digits := len(path) - i; {
	case digits < 10:
		return 0, false
	case digits == 10: // the usual case, in every comparison of two sequential znodes
		return seq, true
	}
	// A digit of the prefix may stand before the counter; only names past ten
	// digits are longer, and those do not start with a zero.
	digits := path[i:]
	if digits[0] == '0' {
		digits = digits[len(digits)-10:]
	}
	seq, err := strconv.ParseInt(digits, 10, 64)
	return seq, err == nil
}
