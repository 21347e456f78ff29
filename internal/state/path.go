// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/util/zkpath"
)

// These are the default limits on the length and the depth of a path. They
// bound the work that one request can cause on every member.
const (
	maxPathBytes = 16 << 10
	maxPathDepth = 512
)

// Weight returns how much a path counts towards a limit on the number of paths.
// A path counts as 1, plus 1 for every 512 bytes of its length, so that such a
// limit also bounds the memory that the paths use.
func Weight(path string) int { return 1 + len(path)/512 }

// BadPath returns the reason why path is invalid under the default limits, or
// "" if it is valid.
func BadPath(path string) string { return Usual.BadPath(path) }

// plausiblePath is a quick, partial validation of a path, which the create and
// delete operations make before their other checks (DM-6). It is only partial
// so that these operations report errors in the same order as ZooKeeper. A full
// validation at that point would report some invalid paths too early.
func (b Bounds) plausiblePath(path string) bool {
	most, _ := b.path()
	return strings.IndexByte(path, '/') >= 0 && strings.IndexByte(path, 0) < 0 && len(path) <= most
}

// sequenceName returns the path of a sequential znode: prefix followed by the
// number n, padded with zeros to at least ten digits.
func sequenceName(prefix string, n int64) string {
	d := strconv.FormatInt(n, 10)
	if len(d) < 10 {
		d = "0000000000"[len(d):] + d
	}
	return prefix + d
}

// Lengths is a filter that avoids most lookups of long paths in a set of paths.
// It counts how many long paths of each length the set contains, so MayHave can
// rule out a path by its length alone. Without the filter, looking up every
// ancestor of a deep path would hash a number of bytes that is quadratic in the
// path's length.
//
// The zero value describes an empty set.
type Lengths struct{ counts map[int]int }

// shortPath is the length in bytes up to which Lengths does not track paths,
// because looking up such a short path is cheap anyway.
const shortPath = 256

// Add records that path was added to the set if by is 1, or removed from the
// set if by is -1.
func (l *Lengths) Add(path string, by int) {
	if len(path) <= shortPath {
		return
	}
	if l.counts == nil {
		l.counts = map[int]int{}
	}
	l.counts[len(path)] += by
	if l.counts[len(path)] == 0 {
		delete(l.counts, len(path))
	}
}

// MayHave reports whether the set may contain path. If it returns false, the
// set certainly does not contain path.
func (l *Lengths) MayHave(path string) bool { return len(path) <= shortPath || l.counts[len(path)] > 0 }

// Trail speeds up finding which ancestors of a path are in a set of paths. It
// caches the answer for the previous path, and reuses it for the ancestors that
// the next path has in common with that path. Large requests visit the tree in
// order, so each directory is looked up once instead of once for every
// descendant.
//
// The caller must reset the Trail to its zero value whenever the set changes.
type Trail struct {
	path string
	in   []int // the lengths of the prefixes of path that are in the set, ascending
}

// Follow tests a path and each of its ancestors for membership in a set of
// paths. The caller describes the set with a callback, which reports whether
// the set contains a given path. Follow returns the lengths of the matching
// paths in ascending order, so path[:n] is in the set for each returned n.
func (t *Trail) Follow(path string, in func(path string) bool) []int {
	known := sharedPath(t.path, path)
	for len(t.in) > 0 && t.in[len(t.in)-1] > known {
		t.in = t.in[:len(t.in)-1]
	}
	old := len(t.in)
	for n := len(path); n > known; n = len(zkpath.Parent(path[:n])) {
		if in(path[:n]) {
			t.in = append(t.in, n)
		}
		if n == 1 {
			break
		}
	}
	slices.Reverse(t.in[old:])
	t.path = path
	return t.in
}

// sharedPath returns the length of the deepest path that is equal to or an
// ancestor of both a and b. It returns 0 if a is empty.
func sharedPath(a, b string) int {
	if a == b { // this comparison is fast if both strings point to the same memory
		return len(b)
	}
	i, limit := 0, min(len(a), len(b))
	for i+64 <= limit && a[i:i+64] == b[i:i+64] {
		i += 64
	}
	for i < limit && a[i] == b[i] {
		i++
	}
	if i == 0 || (i == len(a) || a[i] == '/') && (i == len(b) || b[i] == '/') {
		return i
	}
	return max(strings.LastIndexByte(a[:i], '/'), 1)
}

// AddPrefix converts a path that is relative to the subtree at prefix into an
// absolute path. An empty prefix stands for the root.
func AddPrefix(prefix, path string) string {
	switch {
	case prefix == "":
		return path
	case path == "/":
		return prefix
	}
	return prefix + path
}

// TrimPrefix converts an absolute path into a path that is relative to the
// subtree at prefix. It is the inverse of AddPrefix.
func TrimPrefix(prefix, path string) string {
	if prefix == "" {
		return path
	}
	path = strings.TrimPrefix(path, prefix)
	if path == "" {
		return "/"
	}
	return path
}
