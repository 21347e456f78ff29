// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/zkpath"
)

// The usual limits on a path. They bound what one request can cost on every member.
const (
	maxPathBytes = 16 << 10
	maxPathDepth = 512
)

// Weight is what a path counts towards a limit on many paths: one, plus one for
// each 512 bytes, so that the same limit bounds memory too.
func Weight(path string) int { return 1 + len(path)/512 }

// BadPath says what is wrong with path within the usual bounds, or nothing.
func BadPath(path string) string { return Usual.BadPath(path) }

// plausiblePath is the weak check that create and delete make first, so that
// their errors come in ZooKeeper's order (DM-6).
func (b Bounds) plausiblePath(path string) bool {
	most, _ := b.path()
	return strings.IndexByte(path, '/') >= 0 && strings.IndexByte(path, 0) < 0 && len(path) <= most
}

// sequenceName appends the counter as ten digits, and more once it has outgrown them.
func sequenceName(prefix string, n int64) string {
	d := strconv.FormatInt(n, 10)
	if len(d) < 10 {
		d = "0000000000"[len(d):] + d
	}
	return prefix + d
}

// Lengths counts the long paths of a set by their length. Looking up every
// ancestor of a deep path would hash quadratically many bytes, and MayHave rules
// out nearly all of them. The zero value is an empty set.
type Lengths struct{ counts map[int]int }

// shortPath is the length up to which a lookup costs too little to avoid.
const shortPath = 256

// Add notes that the set has gained a path, or lost it if by is -1.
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

// MayHave is false only for a path that is not in the set.
func (l *Lengths) MayHave(path string) bool { return len(path) <= shortPath || l.counts[len(path)] > 0 }

// Trail caches which ancestors of the last path, and the path itself, are in a
// set. Large requests visit the tree in order, so each directory is looked up
// once, and not for every descendant. The caller must reset the Trail when the
// set changes.
type Trail struct {
	path string
	in   []int // lengths of the prefixes in the set, ascending
}

// Follow returns the trail to path: path[:n] is in the set for each n.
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

// sharedPath returns the length of the deepest common ancestor of a and b,
// which may be one of them. It is 0 if a is empty.
func sharedPath(a, b string) int {
	if a == b { // fast if they share their bytes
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

// AddPrefix maps a path below prefix, which is "" for the root, to the tree's.
func AddPrefix(prefix, path string) string {
	switch {
	case prefix == "":
		return path
	case path == "/":
		return prefix
	}
	return prefix + path
}

// TrimPrefix is the reverse of AddPrefix.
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
