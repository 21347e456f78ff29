// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// readsAtOnce is how many znodes a client asks for in one round trip. Read one
// by one, they could change faster than they arrive.
const readsAtOnce = 256

// Reader brings a copy of a subtree to the state of a View.
type Reader struct {
	Root   string
	Depth  int // as recipes.Cache.Depth
	View   *zk.View
	Remote bool   // each read is a round trip
	Pause  func() // called between reads
}

// Refresh reads the paths of todo again, and returns the next version of tree.
// It fails if the session may not read the root.
func (r *Reader) Refresh(tree *Tree, todo *Backlog) (*Tree, error) {
	if todo.Whole {
		list, err := r.all()
		if err != nil && !r.leavesOut(r.Root, err) {
			return nil, err
		}
		return grow(list), nil
	}
	opened := r.covered(todo.access)
	if todo.ReadsAll(r.Root) || len(opened) > maxOpened {
		return r.reread(tree)
	}
	gone := "" // the top of the last subtree that has left the copy; its other paths follow it, and need no read
	below := func(path string) bool { return gone != "" && zkpath.Within(path, gone) }
	for some := range slices.Chunk(r.covered(todo.paths), readsAtOnce) {
		for ; len(some) > 0 && below(some[0]); some = some[1:] {
			tree = tree.remove(some[0])
		}
		znodes, err := r.get(some)
		if err != nil {
			return nil, err
		}
		for i, z := range znodes {
			old, _ := tree.Get(some[i])
			dir := zkpath.Parent(some[i])
			switch _, reachable := tree.Get(dir); {
			case z.Path == "" || z.Path != r.Root && !reachable:
				if tree = tree.remove(some[i]); !below(some[i]) {
					gone = some[i]
				}
			case z != old:
				tree = tree.put(z)
			}
		}
	}
	for _, path := range opened {
		var err error
		if tree, err = r.open(tree, path); err != nil {
			return nil, err
		}
	}
	return tree, nil
}

// maxOpened bounds the opened znodes that are read one by one, because each costs a
// client round trips.
const maxOpened = 256

// covered returns the paths that belong into the copy, parents first.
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

// open reads the subtree of a znode below the root, which an ACL has opened. An operator
// opens znodes one by one, so to read the whole copy each time would take quadratic time.
func (r *Reader) open(tree *Tree, path string) (*Tree, error) {
	dir, reachable := tree.Get(zkpath.Parent(path))
	if !reachable {
		return tree, nil
	}
	now, err := r.get([]string{dir.Path})
	if err != nil {
		return nil, err
	}
	if now[0].Stat.Pzxid > dir.Stat.Pzxid { // closed children have come or gone
		path = dir.Path
	}
	sub := *r
	sub.Root = path
	if r.Depth > 0 {
		sub.Depth -= level(path) - level(r.Root)
	}
	next, err := sub.reread(tree)
	if r.leavesOut(path, err) { // it is closed again
		return tree, nil
	}
	return next, err
}

// reread replaces the part of tree at and below the root, but keeps the znodes that are closed.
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

// keepClosed adds to next the znodes of old that it lacks only because of an ACL. An
// operator opens a tree from the top down, and it must not look empty in between.
func (r *Reader) keepClosed(old, next *Tree) (_ *Tree, err error) {
	exists := map[string]bool{} // has the children of the directories in listed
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
		return err == nil
	})
	return next, err
}

// leavesOut reports whether err says that a znode has no place in a copy.
func (r *Reader) leavesOut(path string, err error) bool {
	return errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrNoAuth) && path != r.Root
}

func level(path string) int { return strings.Count(strings.TrimSuffix(path, "/"), "/") }

// covers reports whether a path belongs into the copy.
func (r *Reader) covers(path string) bool {
	return zkpath.Within(path, r.Root) && (r.Depth == 0 || level(path)-level(r.Root) < r.Depth)
}

// get reads znodes, on a client all at once. Those that it leaves out are zero.
func (r *Reader) get(paths []string) ([]zk.Znode, error) {
	defer r.Pause()
	znodes, errs := make([]zk.Znode, len(paths)), make([]error, len(paths))
	var reads sync.WaitGroup
	for i, path := range paths {
		if r.Remote {
			reads.Go(func() { znodes[i], errs[i] = r.View.Get(path) })
		} else {
			znodes[i], errs[i] = r.View.Get(path)
		}
	}
	reads.Wait()
	for i, err := range errs {
		if err != nil && !r.leavesOut(paths[i], err) {
			return nil, err
		}
	}
	return znodes, nil
}

// all reads everything that belongs into the copy, in the order of a walk.
func (r *Reader) all() ([]zk.Znode, error) {
	// Descending costs a client a round trip for each directory.
	if r.Depth == 0 || r.Remote && r.Depth > 2 {
		if list, complete, err := r.walk(); complete || err != nil {
			return list, err
		}
	}
	return r.descend(nil, []string{r.Root}, r.Depth)
}

// walk reads the subtree with View.Walk. It gives up if most of the znodes that
// it finds lie too deep.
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

// descend appends siblings to list, each followed by its subtree down to depth.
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

// EachChild calls fn with the names of a znode's children in a view, in byte
// order, until it returns an error. A missing znode has no children.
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
