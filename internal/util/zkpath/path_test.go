// SPDX-License-Identifier: Apache-2.0

package zkpath

import (
	"cmp"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestSplitReversesJoin(t *testing.T) {
	for _, c := range []struct{ path, dir, name string }{
		{"/", "/", ""}, {"/a", "/", "a"}, {"/a/b", "/a", "b"}, {"/a/b/c", "/a/b", "c"},
	} {
		if dir, name := Split(c.path); dir != c.dir || name != c.name {
			t.Errorf("Split(%q) = %q, %q, want %q, %q", c.path, dir, name, c.dir, c.name)
		}
		if dir, name := Parent(c.path), Base(c.path); dir != c.dir || name != c.name {
			t.Errorf("Parent and Base of %q are %q, %q, want %q, %q", c.path, dir, name, c.dir, c.name)
		}
		if got := Join(c.dir, c.name); got != c.path {
			t.Errorf("Join(%q, %q) = %q, want %q", c.dir, c.name, got, c.path)
		}
	}
}

func TestWithinComparesWholeNames(t *testing.T) {
	for _, c := range []struct {
		path, root string
		want       bool
	}{
		{"/", "/", true}, {"/a", "/", true}, {"/a", "/a", true}, {"/a/b", "/a", true},
		{"/", "/a", false}, {"/a", "/a/b", false}, {"/ab", "/a", false},
	} {
		if got := Within(c.path, c.root); got != c.want {
			t.Errorf("Within(%q, %q) = %v, want %v", c.path, c.root, got, c.want)
		}
	}
}

// Paths sort in walk order: a parent, its subtree, then its next sibling.
func TestCompareOrdersAsAWalk(t *testing.T) {
	inOrder := []string{"/", "/a", "/a/b", "/a/b/c", "/a/c", "/a ", "/a!", "/a-b", "/a-b/c", "/a.", "/aa", "/b", "/é"}
	for i, a := range inOrder {
		for j, b := range inOrder {
			if got, want := Compare(a, b), cmp.Compare(i, j); got != want {
				t.Errorf("Compare(%q, %q) = %d, want %d", a, b, got, want)
			}
		}
	}
}

// A name's prefix is not part of its sequence number.
func TestSequenceIgnoresThePrefix(t *testing.T) {
	for path, want := range map[string]int64{
		"/a/n-0000000019": 19, "/a/0000000000": 0, "/a/n:0000000007": 7, "/a/n/0000000007": 7, "/a/10000000000": 10_000_000_000, "/a/n20000000007": 20_000_000_007,
		"/a/n00000000007": 7, "/a/n-000000001": -1, "/a/n-0000000001x": -1, "": -1, "/a/n-99999999999999999999": -1,
	} {
		if got, ok := Sequence(path); ok != (want >= 0) || ok && got != want {
			t.Errorf("Sequence(%q) = %d, %v, want %d (-1: none)", path, got, ok, want)
		}
	}
}
