// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/util/zkpath"
)

// readsAtOnce is how many znodes a client requests in one round trip. If it
// read them one by one, the znodes could change faster than the client can
// fetch them.
const readsAtOnce = 256

// listedAtOnce is how many znodes a client gets in one round trip when it lists
// a directory in a View.
const listedAtOnce = 64

// largeZnode is the size above which a client's walk gets fewer than
// readsAtOnce znodes in one round trip.
const largeZnode = 1 << 10

// sampledPaths is the approximate number of changed paths that fasterByPath
// reads as a sample.
const sampledPaths = 32

// Reader updates a copy of a subtree to the state that a zk.View shows.
type Reader struct {
	Root   string
	Depth  int // has the same meaning as recipes.Cache.Depth
	View   *zk.View
	Remote bool   // whether View belongs to a client, where each read is a round trip
	Pause  func() // called between reads, so that the caller can drain its watch

	// Ahead is the Batch of the context with which View was opened.
	Ahead readahead.Batch

	// Kept, if not nil, collects the roots of the subtrees that stay in the copy
	// although they are unreadable (see keepClosed and Outdated).
	Kept map[string]struct{}
}

// Refresh reads the paths in todo again, and returns a new version of tree with
// the results. It fails if the session may not read Root.
func (r *Reader) Refresh(tree *Tree, todo *Backlog) (*Tree, error) {
	if todo.Whole || r.mostlyChanged(tree, todo) && !r.fasterByPath(tree, todo) {
		list, err := r.all()
		if err != nil && !r.leavesOut(r.Root, err) {
			return nil, err
		}
		return grow(list), nil
	}
	if todo.ReadsAll(r.Root) {
		return r.reread(tree)
	}
	tree, opened, err := r.dropClosed(tree, r.covered(todo.access))
	if err != nil {
		return nil, err
	}
	if len(opened) > maxOpened {
		return r.reread(tree)
	}
	// gone is the root of the subtree that was last removed from the copy. The
	// paths of its descendants come next in the sorted list, and can be removed
	// without reading them.
	gone := ""
	below := func(path string) bool { return gone != "" && zkpath.Within(path, gone) }
	for some := range slices.Chunk(r.covered(todo.paths), readsAtOnce) {
		for ; len(some) > 0 && below(some[0]); some = some[1:] {
			tree = tree.remove(some[0])
		}
		znodes, err := r.get(some)
		if err != nil {
			return nil, err
		}
		changed := znodes[:0]
		for i, z := range znodes {
			dir := zkpath.Parent(some[i])
			_, reachable := search(changed, dir)
			if !reachable {
				_, reachable = tree.Get(dir)
			}
			switch old, _ := tree.Get(some[i]); {
			case z.Path == "" || z.Path != r.Root && !reachable:
				if tree = tree.remove(some[i]); !below(some[i]) {
					gone = some[i]
				}
			case z != old:
				changed = append(changed, z)
			}
		}
		tree = tree.put(changed...)
	}
	for _, path := range opened {
		if tree, err = r.open(tree, path); err != nil {
			return nil, err
		}
	}
	return tree, nil
}

// dropClosed takes paths below Root whose ACLs have changed. It removes the
// unreadable ones from tree, with their descendants, and returns the others.
func (r *Reader) dropClosed(tree *Tree, paths []string) (_ *Tree, opened []string, _ error) {
	for some := range slices.Chunk(paths, readsAtOnce) {
		znodes, err := r.get(some)
		if err != nil {
			return nil, nil, err
		}
		for i, z := range znodes {
			if z.Path == "" {
				tree = tree.prune(some[i])
			} else {
				opened = append(opened, z.Path)
			}
		}
	}
	return tree, opened, nil
}

// Outdated reports whether tree, the result of Refresh, has a znode that is in
// Kept and still cannot be read. It deletes paths from Kept that no longer count.
func (r *Reader) Outdated(tree *Tree) bool {
	for path := range r.Kept {
		if _, cached := tree.Get(path); cached {
			if _, err := r.View.Get(path); err != nil {
				return true
			}
		}
		delete(r.Kept, path)
	}
	return false
}

// mostlyChanged reports whether so much of tree has changed that it is cheaper
// to read everything again than to read each changed path.
//
// A changed path that is not in tree yet does not count as a changed znode.
// Such a path may be too deep for the copy. It may also be a new, large znode,
// which a client loads faster by path than with a walk. Because large znodes
// make a walk slow, every 256 bytes of data in tree add as much to the
// estimated cost of reading everything as one more znode does.
func (r *Reader) mostlyChanged(tree *Tree, todo *Backlog) bool {
	// With a depth above 2, reading everything can cost a client two round
	// trips for each directory.
	if r.Depth > 2 || len(todo.paths) <= 2*readsAtOnce || len(todo.access) > 0 {
		return false
	}
	covered, changed := 0, 0
	for path := range todo.paths {
		if r.covers(path) {
			covered++
		}
		if _, ok := tree.Get(path); ok {
			changed++
		}
	}
	budget := 2 * changed
	if r.Remote && r.Depth == 2 { // the client would list the children, which is slower than a walk
		budget = min(budget, covered/(readsAtOnce/listedAtOnce))
	}
	return changed > readsAtOnce && tree.Ascend(func(z zk.Znode) bool {
		budget -= 1 + len(z.Data)/256
		return budget >= 0
	})
}

// fasterByPath reports whether a client should read only the changed paths,
// because reading the whole subtree would not save round trips. Reading the
// whole subtree saves round trips only by skipping the paths that have been
// deleted. Reading by path is therefore preferred in two cases:
//
//   - The changed znodes are large.
//   - The subtree now has at least as many znodes as there are changed paths.
//     If Depth is 2, a quarter as many are enough, because listing is slower.
//
// The backlog does not say whether a znode still exists or how large it is, so
// fasterByPath reads a sample of the changed paths, which costs one round trip.
func (r *Reader) fasterByPath(tree *Tree, todo *Backlog) bool {
	if !r.Remote {
		return false
	}
	var sample []string
	paths := r.covered(todo.paths)
	for some := range slices.Chunk(paths, len(paths)/sampledPaths+1) {
		sample = append(sample, some[len(some)/2])
	}
	znodes, err := r.get(sample)
	if err != nil {
		return true // reading by path reports the error
	}
	size, existing := 0, 0
	for _, z := range znodes {
		if z.Path != "" {
			size += len(z.Data)
			existing++
		}
	}
	total := existing * len(paths) / len(sample) // the estimated number of znodes in the new copy
	tree.Ascend(func(z zk.Znode) bool {
		if _, changed := todo.paths[z.Path]; !changed {
			total++
		}
		return true
	})
	perRoundTrip := readsAtOnce
	if r.Depth == 2 {
		perRoundTrip = listedAtOnce
	}
	return size > len(sample)*largeZnode || total*readsAtOnce >= len(paths)*perRoundTrip
}

// maxOpened is the maximum number of newly readable subtrees that Refresh reads
// separately, because each of them costs a client several round trips. If ACL
// changes affect more subtrees, Refresh reads everything again.
const maxOpened = 256

// covered returns the paths in set that lie within Root and Depth, sorted so
// that parents come before their children.
func (r *Reader) covered(set map[string]struct{}) []string {
	paths := make([]string, 0, len(set))
	for path := range set {
		if r.covers(path) {
			paths = append(paths, path)
		}
	}
	slices.SortFunc(paths, zkpath.Compare)
	return paths
}

// open reads the subtree at path, a znode below Root that an ACL change has
// made readable, and returns tree with that subtree updated. Operators change
// ACLs one znode at a time, so reading the whole copy after each change would
// take quadratic time.
func (r *Reader) open(tree *Tree, path string) (*Tree, error) {
	dir, reachable := tree.Get(zkpath.Parent(path))
	if !reachable {
		return tree, nil
	}
	now, err := r.get([]string{dir.Path})
	if err != nil {
		return nil, err
	}
	if now[0].Stat.Pzxid > dir.Stat.Pzxid { // unreadable siblings were created or deleted, so read the parent
		path = dir.Path
	}
	sub := *r
	sub.Root = path
	if r.Depth > 0 {
		sub.Depth -= level(path) - level(r.Root)
	}
	next, err := sub.reread(tree)
	if r.leavesOut(path, err) { // the znode has become unreadable again, or was deleted
		return tree, nil
	}
	return next, err
}

// reread reads the subtree at Root again, and returns tree with that subtree
// replaced. Znodes that the session may no longer read keep their old versions
// (see keepClosed).
func (r *Reader) reread(tree *Tree) (*Tree, error) {
	list, err := r.all()
	if err != nil && !r.leavesOut(r.Root, err) {
		return nil, err
	}
	var before, after *Tree
	if r.Root != "/" {
		before, _, tree = tree.split(r.Root)
		tree, _, after = tree.split(Beyond(r.Root))
	}
	tree, err = r.keepClosed(tree, grow(list))
	return merge(merge(before, tree), after), err
}

// keepClosed keeps znodes in the copy while an ACL makes them unreadable. Its
// arguments are the previous tree and the newly read tree. It returns the new
// tree, plus the znodes of the previous tree that are missing only because of
// an ACL.
//
// This matters while an operator repairs ACLs from the top of the tree down.
// The copy must not look empty while the lower znodes are still unreadable.
func (r *Reader) keepClosed(old, next *Tree) (_ *Tree, err error) {
	exists := map[string]bool{} // the paths of the children of the directories in listed
	listed := map[string]bool{}
	read := next
	old.Ascend(func(z zk.Znode) bool {
		dir := zkpath.Parent(z.Path)
		_, shown := read.Get(z.Path)
		if _, reachable := next.Get(dir); shown || !reachable {
			return true
		}
		_, readable := read.Get(dir)
		if readable && !listed[dir] {
			listed[dir] = true
			err = EachChild(r.View, dir, func(name string) error {
				exists[zkpath.Join(dir, name)] = true
				r.Pause()
				return nil
			})
		}
		if !readable || exists[z.Path] {
			next = next.put(z)
		}
		if exists[z.Path] && r.Kept != nil {
			r.Kept[z.Path] = struct{}{}
		}
		return err == nil
	})
	return next, err
}

// leavesOut reports whether err, the error from reading path, only means that
// the znode should be left out of the copy. That is the case if the znode does
// not exist, or if it is unreadable and is not Root.
func (r *Reader) leavesOut(path string, err error) bool {
	return errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrNoAuth) && path != r.Root
}

func level(path string) int { return strings.Count(strings.TrimSuffix(path, "/"), "/") }

// covers reports whether path lies within Root and Depth, and so belongs in the
// copy.
func (r *Reader) covers(path string) bool {
	return zkpath.Within(path, r.Root) && (r.Depth == 0 || level(path)-level(r.Root) < r.Depth)
}

// get reads the znodes at the given paths, on a client in one round trip. The
// result has a zero Znode for each path that is to be left out of the copy (see
// leavesOut).
func (r *Reader) get(paths []string) ([]zk.Znode, error) {
	defer r.Pause()
	if r.Remote {
		reads := make([]readahead.Read, len(paths))
		for i, path := range paths {
			reads[i] = readahead.ViewGet(path)
		}
		r.Ahead.Expect(reads...)
	}
	znodes := make([]zk.Znode, len(paths))
	for i, path := range paths {
		var err error
		if znodes[i], err = r.View.Get(path); err != nil && !r.leavesOut(path, err) {
			return nil, err
		}
	}
	return znodes, nil
}

// all reads every znode that belongs in the copy, in depth-first order.
func (r *Reader) all() ([]zk.Znode, error) {
	// There are two ways to read: the walk method and the descend method. An
	// unlimited depth always uses walk. A client also tries walk first if the
	// copy has more than two levels, because descend costs it a round trip for
	// each directory.
	if r.Depth == 0 || r.Remote && r.Depth > 2 {
		if list, complete, err := r.walk(); complete || err != nil {
			return list, err
		}
	}
	return r.descend(nil, []string{r.Root}, r.Depth)
}

// walk reads the subtree with View.Walk, which has no depth limit, and discards
// the znodes that are deeper than r.Depth. If it has to discard most of the
// znodes that it finds, it gives up, and its second result is false.
func (r *Reader) walk() (list []zk.Znode, complete bool, err error) {
	deeper := 0
	for z, err := range r.View.Walk(r.Root) {
		if err != nil {
			return nil, false, err
		}
		if r.covers(z.Path) {
			list = append(list, z)
		} else {
			deeper++
		}
		if deeper > 4*len(list)+readsAtOnce {
			return nil, false, nil
		}
		r.Pause()
	}
	return list, true, nil
}

// descend reads the znodes at the paths in siblings, and appends each to list,
// followed by its descendants. depth is the number of levels to read, including
// the level of the siblings.
func (r *Reader) descend(list []zk.Znode, siblings []string, depth int) ([]zk.Znode, error) {
	znodes, err := r.get(siblings)
	if err != nil {
		return nil, err
	}
	for _, z := range znodes {
		if z.Path == "" {
			continue
		}
		list = append(list, z)
		if depth == 1 || z.Stat.NumChildren == 0 {
			continue
		}
		var children []string
		err := EachChild(r.View, z.Path, func(name string) (err error) {
			children = append(children, zkpath.Join(z.Path, name))
			if len(children) == readsAtOnce {
				list, err = r.descend(list, children, depth-1)
				children = children[:0]
			}
			r.Pause()
			return err
		})
		if err == nil {
			list, err = r.descend(list, children, depth-1)
		}
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// EachChild calls fn with the name of each child of dir in the view v, in byte
// order, and stops if fn returns an error. A missing dir is treated as having
// no children.
func EachChild(v *zk.View, dir string, fn func(name string) error) error {
	for name, err := range v.Children(dir) {
		if errors.Is(err, zk.ErrNoNode) {
			return nil
		}
		if err == nil {
			err = fn(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
