// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// forEachSequential calls fn with the children of dir that have a sequence
// number, in that order, until fn returns false. A missing dir counts as empty.
func forEachSequential(ctx context.Context, s *zk.Session, dir string, fn func(z zk.Znode) bool) error {
	return forEachSequentialAfter(ctx, s, dir, "", fn)
}

// forEachSequentialAfter is forEachSequential for the children that follow
// after.
func forEachSequentialAfter(ctx context.Context, s *zk.Session, dir, after string, fn func(z zk.Znode) bool) error {
	for z, err := range s.SequentialAfter(ctx, dir, after) {
		if noNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if !fn(z) {
			return nil
		}
	}
	return nil
}

// checkStrays returns ErrMismatch if more than limit of dir's children will
// never go away, so that waiting for room is pointless.
func checkStrays(
	ctx context.Context, s *zk.Session, dir string, children, limit int, stays func(name string) bool,
) error {
	// stays reports whether a child is one that will never go away.
	goes := children - limit // there is room once this many are deleted
	for name, err := range s.ChildrenSeq(ctx, dir, "") {
		if noNode(err) {
			break
		}
		if err != nil {
			return err
		}
		if !stays(name) {
			goes--
		} else if limit > 0 {
			limit--
		} else {
			return fmt.Errorf("%w: %s is full of persistent znodes that must be deleted, such as %s",
				ErrMismatch, dir, name)
		}
		if goes <= 0 {
			break
		}
	}
	return nil
}

// readChildren returns the children of a directory with their data, in byte
// order, as of one zxid; none where there is no directory. Those that the
// session may not read are left out.
func readChildren(ctx context.Context, s *zk.Session, dir string) (list []zk.Znode, err error) {
	err = inView(ctx, s, func(v *zk.View) error {
		list = nil
		return subtree.EachChild(v, dir, func(name string) error {
			z, err := v.Get(zkpath.Join(dir, name))
			if err == nil {
				list = append(list, z)
			} else if noAuth(err) {
				return nil
			}
			return err
		})
	})
	return list, preferContextError(ctx, err)
}

// directory follows the children of a directory and their data, from one
// consistent state to the next. It is a Cache of them, and so are its costs.
type directory struct {
	cache *Cache
	now   *cacheSnapshot
}

func openDirectory(ctx context.Context, src zk.SessionSource, path string) (*directory, error) {
	d := &directory{cache: &Cache{Session: src, Root: path, Depth: 2}}
	err := d.cache.Start(ctx)
	if err == nil {
		err = d.advance()
	}
	if err != nil {
		d.cache.Close()
		return nil, err
	}
	return d, nil
}

// followDirectory is openDirectory for a call that runs until ctx is done.
func followDirectory(ctx context.Context, src zk.SessionSource, op, path string) (d *directory, err error) {
	if _, err := session(ctx, src, op, path); err != nil {
		return nil, err
	}
	err = outlastLimits(ctx, src, noRoomToFollow, path, func() (err error) {
		d, err = openDirectory(ctx, src, path)
		return err
	})
	return d, err
}

func (d *directory) close() { d.cache.Close() }

// changed is closed when there is another state.
func (d *directory) changed() <-chan struct{} { return d.now.replaced }

// advance moves to the newest state. It returns an error if the cache has
// stopped, or while the session may not read the directory.
func (d *directory) advance() error {
	d.now = d.cache.now.Load()
	return cmp.Or(d.now.err, d.now.refused)
}

// step is advance, and returns how the children have changed.
func (d *directory) step() ([]Change, error) {
	before := d.now.tree
	err := d.advance()
	return d.changesSince(before), err
}

func (d *directory) changesSince(before *subtree.Tree) []Change {
	return slices.DeleteFunc(changes(before, d.now.tree), func(c Change) bool { return c.Path == d.cache.Root })
}

// entries returns what readChildren would return, as of this state.
func (d *directory) entries() (list []zk.Znode) {
	d.now.tree.Ascend(func(z zk.Znode) bool {
		if z.Path != d.cache.Root {
			list = append(list, z)
		}
		return true
	})
	return list
}

// follow calls show at once, when children have changed, and when an ACL lets the session
// in again. It calls fail once for each refusal, and with the error that ends it. It also
// ends when one of them returns false.
func (d *directory) follow(ctx context.Context, show func([]Change) bool, fail func(error) bool) {
	var err error
	shown := false // the last call was one of show
	for list := d.changesSince(nil); ; {
		if len(list) > 0 || !shown && err == nil {
			if shown = show(list); !shown {
				return
			}
		}
		if stopped := d.now.err != nil; stopped || shown && err != nil {
			if !fail(err) || stopped {
				return
			}
			shown = false
		}
		select {
		case <-d.changed():
			list, err = d.step()
		case <-ctx.Done():
			fail(wait.Cause(ctx))
			return
		}
	}
}

// changes is Cache.Changes for the children alone, and without Reset. It yields the
// errors of follow.
func (d *directory) changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		d.follow(ctx, func(list []Change) bool {
			for _, c := range list {
				if !yield(c, nil) {
					return false
				}
			}
			return true
		}, func(err error) bool { return yield(Change{}, err) })
	}
}
