// SPDX-License-Identifier: Apache-2.0

package recipes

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

// subtreeReader brings a copy of a subtree to the state of a View.
type subtreeReader struct {
	root   string
	depth  int // as Cache.Depth
	view   *zk.View
	remote bool   // each read is a round trip
	pause  func() // called between reads
}

// refresh returns tree with what todo names read again.
func (r *subtreeReader) refresh(tree *treap, todo *backlog) (*treap, error) {
	if todo.whole {
		list, err := r.all()
		if err != nil && !unreadable(err) {
			return nil, err
		}
		return grow(list), nil
	}
	paths := make([]string, 0, len(todo.paths))
	for path := range todo.paths {
		if r.covers(path) {
			paths = append(paths, path)
		}
	}
	slices.SortFunc(paths, zkpath.Compare) // parents first
	for some := range slices.Chunk(paths, readsAtOnce) {
		znodes, err := r.get(some)
		if err != nil {
			return nil, err
		}
		for i, z := range znodes {
			old, _ := tree.get(some[i])
			dir := zkpath.Parent(some[i])
			switch _, reachable := tree.get(dir); {
			case z.Path == "" || z.Path != r.root && !reachable:
				tree = tree.remove(some[i])
			case z != old:
				tree = tree.put(z)
			}
		}
	}
	return tree, nil
}

// unreadable reports whether err says that a znode has no place in a copy.
func unreadable(err error) bool { return noNode(err) || errors.Is(err, zk.ErrNoAuth) }

// covers reports whether a path belongs into the copy.
func (r *subtreeReader) covers(path string) bool {
	level := func(path string) int { return strings.Count(strings.TrimSuffix(path, "/"), "/") }
	return zkpath.Within(path, r.root) && (r.depth == 0 || level(path)-level(r.root) < r.depth)
}

// get reads znodes, on a client all at once. Those that are unreadable are zero.
func (r *subtreeReader) get(paths []string) ([]zk.Znode, error) {
	defer r.pause()
	znodes, errs := make([]zk.Znode, len(paths)), make([]error, len(paths))
	var reads sync.WaitGroup
	for i, path := range paths {
		if r.remote {
			reads.Go(func() { znodes[i], errs[i] = r.view.Get(path) })
		} else {
			znodes[i], errs[i] = r.view.Get(path)
		}
	}
	reads.Wait()
	for _, err := range errs {
		if err != nil && !unreadable(err) {
			return nil, err
		}
	}
	return znodes, nil
}

// all reads everything that belongs into the copy, in the order of a walk.
func (r *subtreeReader) all() ([]zk.Znode, error) {
	// Descending costs a client a round trip for each directory.
	if r.depth == 0 || r.remote && r.depth > 2 {
		if list, complete, err := r.walk(); complete || err != nil {
			return list, err
		}
	}
	return r.descend(nil, []string{r.root}, r.depth)
}

// walk is all by a walk. It gives up if it finds mostly znodes that lie too deep.
func (r *subtreeReader) walk() (list []zk.Znode, complete bool, err error) {
	deeper := 0
	for z, err := range r.view.Walk(r.root) {
		if err != nil {
			return nil, false, err
		}
		if r.covers(z.Path) {
			list = append(list, z)
		} else if deeper++; deeper > 4*len(list)+readsAtOnce {
			return nil, false, nil
		}
		r.pause()
	}
	return list, true, nil
}

// descend appends siblings to list, each followed by its subtree down to depth.
func (r *subtreeReader) descend(list []zk.Znode, siblings []string, depth int) ([]zk.Znode, error) {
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
		err := childrenOf(r.view, z.Path, func(name string) (err error) {
			if children = append(children, zkpath.Join(z.Path, name)); len(children) == readsAtOnce {
				list, err = r.descend(list, children, depth-1)
				children = children[:0]
			}
			r.pause()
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
