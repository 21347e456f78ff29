// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// change is an element of a Diff.
type change struct{ old, now zk.Znode }

func changes(a, b *Tree) []change {
	return Diff(a, b, func(old, now zk.Znode) change { return change{old, now} })
}

// listed returns the znodes of a treap, in order.
func (t *Tree) listed() (paths []string) {
	t.Ascend(func(z zk.Znode) bool {
		paths = append(paths, z.Path)
		return true
	})
	return paths
}

// sound checks the order, the heap property, and that the shape depends only on
// the paths.
func (t *Tree) sound() error {
	var list []zk.Znode
	t.Ascend(func(z zk.Znode) bool {
		list = append(list, z)
		return true
	})
	for i := range list {
		if i > 0 && zkpath.Compare(list[i-1].Path, list[i].Path) >= 0 {
			return fmt.Errorf("%s before %s", list[i-1].Path, list[i].Path)
		}
	}
	var same func(a, b *Tree) bool
	same = func(a, b *Tree) bool {
		return a == nil && b == nil || a != nil && b != nil && a.z == b.z && same(a.left, b.left) && same(a.right, b.right)
	}
	if !same(t, grow(list)) {
		return fmt.Errorf("not the shape of its paths")
	}
	return nil
}

func znodes(paths ...string) (list []zk.Znode) {
	for i, p := range paths {
		list = append(list, zk.Znode{Path: p, Stat: zk.Stat{Czxid: zk.Zxid(i + 1)}})
	}
	return list
}

// Paths sort in walk order: a parent, its subtree, then its next sibling.
func TestTreeHasWalkOrder(t *testing.T) {
	inOrder := []string{"/", "/a", "/a/b", "/a/b/c", "/a/c", "/a ", "/a!", "/a-b", "/a-b/c", "/a.", "/aa", "/b", "/é"}
	tree := grow(znodes(inOrder...))
	if got := tree.listed(); !slices.Equal(got, inOrder) {
		t.Errorf("the tree has %q, want %q", got, inOrder)
	}
	for i, p := range inOrder {
		if p == "/" {
			continue // nothing is beyond it
		}
		z, ok := tree.Ceiling(Beyond(p))
		after := slices.IndexFunc(inOrder[i:], func(q string) bool { return !zkpath.Within(q, p) })
		if ok != (after >= 0) || ok && z.Path != inOrder[i+after] {
			t.Errorf("beyond %q: %q, %v, want the first path after its subtree, if there is one", p, z.Path, ok)
		}
	}
}

// Compared with a plain map, every version is immutable, and changes leads from
// one version to another.
func TestTreapMatchesMap(t *testing.T) {
	type version struct {
		tree  *Tree
		model map[string]zk.Znode
	}
	r := rand.New(rand.NewPCG(1, 12))
	versions := []version{{nil, map[string]zk.Znode{}}}
	zxid := zk.Zxid(0)
	for range 1000 {
		last := versions[len(versions)-1]
		tree, model := last.tree, maps.Clone(last.model)
		for range 1 + r.IntN(4) {
			path := ""
			for range 1 + r.IntN(3) {
				path += "/" + string("abc-"[r.IntN(4)])
			}
			zxid++
			z, exists := model[path]
			switch {
			case exists && r.IntN(2) == 0:
				tree = tree.remove(path)
				delete(model, path)
			case exists && r.IntN(3) == 0: // the same, with other children
				z.Stat.Pzxid = zxid
				tree, model[path] = tree.put(z), z
			case exists && r.IntN(2) == 0:
				z.Data, z.Stat.Mzxid = fmt.Sprint(zxid), zxid
				tree, model[path] = tree.put(z), z
			default: // new, or created again
				z = zk.Znode{Path: path, Stat: zk.Stat{Czxid: zxid, Mzxid: zxid}}
				tree, model[path] = tree.put(z), z
			}
			tree = tree.remove("/none")
		}
		versions = append(versions, version{tree, model})
	}
	for i, v := range versions {
		if err := v.tree.sound(); err != nil {
			t.Fatalf("version %d: %v", i, err)
		}
		if got, want := v.tree.listed(), slices.SortedFunc(maps.Keys(v.model), zkpath.Compare); !slices.Equal(got, want) {
			t.Fatalf("version %d: %q, want %q", i, got, want)
		}
		for path, z := range v.model {
			if got, ok := v.tree.Get(path); !ok || got != z {
				t.Fatalf("version %d: %s is %+v, want %+v", i, path, got, z)
			}
		}
		// CACHE-S2, from some other version.
		from := versions[r.IntN(len(versions))]
		if err := apply(maps.Clone(from.model), changes(from.tree, v.tree), v.model); err != nil {
			t.Fatalf("to version %d: %v", i, err)
		}
	}
	if changes(versions[5].tree, versions[5].tree) != nil {
		t.Error("a version differs from itself, want no changes")
	}
}

// apply applies changes to a view and compares it with want, apart from the
// counts of children.
func apply(view map[string]zk.Znode, list []change, want map[string]zk.Znode) error {
	for _, c := range list {
		path := cmp.Or(c.old.Path, c.now.Path)
		old, had := view[path]
		switch {
		case c.now.Path == "":
			if !had || old.Stat.Czxid != c.old.Stat.Czxid {
				return fmt.Errorf("%s is removed, but was not there", path)
			}
			delete(view, path)
		case c.old.Path == "":
			if had {
				return fmt.Errorf("%s is added, but was there", path)
			}
			view[path] = c.now
		default:
			if !had || old.Stat.Mzxid != c.old.Stat.Mzxid || old.Stat.Czxid != c.now.Stat.Czxid {
				return fmt.Errorf("%s is updated from what it was not", path)
			}
			view[path] = c.now
		}
	}
	if len(view) != len(want) {
		return fmt.Errorf("%d znodes, want %d", len(view), len(want))
	}
	for p, z := range want {
		if got := view[p]; got.Stat.Czxid != z.Stat.Czxid || got.Stat.Mzxid != z.Stat.Mzxid || got.Data != z.Data {
			return fmt.Errorf("%s is %+v, want %+v", p, got, z)
		}
	}
	return nil
}

// Comparing two versions takes time only for the nodes that they do not share.
func TestTreapDiffSkipsSharedNodes(t *testing.T) {
	var list []zk.Znode
	for i := range 20000 {
		list = append(list, zk.Znode{Path: fmt.Sprintf("/%05d", i), Stat: zk.Stat{Czxid: 1}})
	}
	a := grow(list)
	b := a
	for i := range 10 {
		b = b.put(zk.Znode{Path: fmt.Sprintf("/%05d", 2000*i), Stat: zk.Stat{Czxid: 2}})
	}
	looked := 0
	differ(a, b, func(old, now *Tree) { looked++ })
	if looked < 10 || looked > 1000 {
		t.Errorf("looked at %d nodes for 10 changes, want 10 to 1000", looked)
	}
	if n := len(changes(a, b)); n != 20 {
		t.Errorf("got %d changes, want 20", n)
	}
}

// One call of put with many znodes has the result of a call for each, and leaves
// the old version as it was.
func TestPutOfManyZnodes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	var tree *Tree
	for round := range 200 {
		var batch []zk.Znode
		want := tree
		for i, oneIn := 0, 1+r.IntN(40); i < 300; i++ {
			if path := fmt.Sprintf("/%03d", i); r.IntN(oneIn) == 0 {
				batch = append(batch, zk.Znode{Path: path, Data: fmt.Sprint(round)})
				want = want.put(batch[len(batch)-1])
			}
		}
		before, got := changes(nil, tree), tree.put(batch...)
		if err := cmp.Or(got.sound(), tree.sound()); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if !slices.Equal(changes(nil, got), changes(nil, want)) || !slices.Equal(changes(nil, tree), before) {
			t.Fatalf("round %d: the new version is wrong, or the old one has changed", round)
		}
		tree = got
		for range 100 {
			tree = tree.remove(fmt.Sprintf("/%03d", r.IntN(300)))
		}
	}
}

// A batch copies the nodes that lead to its znodes once, not once for each znode.
func TestPutCopiesEachNodeOnce(t *testing.T) {
	var paths []string
	for i := range 10000 {
		paths = append(paths, fmt.Sprintf("/%05d", i))
	}
	all := znodes(paths...)
	tree := grow(all)
	if got := testing.AllocsPerRun(1, func() { tree.put(all[5000:5256]...) }); got > 2*256 {
		t.Errorf("replacing 256 neighbours took %v allocations, want at most 512", got)
	}
}
