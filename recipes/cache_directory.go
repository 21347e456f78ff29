// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/subtree"
)

// directory tracks the children of a znode and their data, as a series of
// consistent snapshots. It is implemented with a Cache of the children, and has
// the same costs as that Cache.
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

// followDirectory is like openDirectory, for calls that run until ctx is done.
// If a limit rejects the request, followDirectory waits and retries instead of
// returning the error.
func followDirectory(ctx context.Context, src zk.SessionSource, op, path string) (d *directory, err error) {
	if _, err := call.Session(ctx, src, op, path); err != nil {
		return nil, err
	}
	err = call.RetryAtLimit(ctx, src, call.NoRoomToFollow, path, func() (err error) {
		d, err = openDirectory(ctx, src, path)
		return err
	})
	return d, err
}

func (d *directory) close() { d.cache.Close() }

// changed returns a channel that is closed when a newer snapshot is available.
func (d *directory) changed() <-chan struct{} { return d.now.replaced }

// advance switches d to the newest snapshot. It returns an error if the cache
// has stopped, or if the session is currently not allowed to read the
// directory.
func (d *directory) advance() error {
	d.now = d.cache.now.Load()
	return cmp.Or(d.now.err, d.now.refused)
}

// step calls advance, and also returns how the children differ from the
// previous snapshot.
func (d *directory) step() ([]Change, error) {
	before := d.now.tree
	err := d.advance()
	return d.changesSince(before), err
}

func (d *directory) changesSince(before *subtree.Tree) []Change {
	return slices.DeleteFunc(changes(before, d.now.tree), func(c Change) bool { return c.Path == d.cache.Root })
}

// entries returns the children in the current snapshot, in the same form as
// call.ReadChildren.
func (d *directory) entries() (list []zk.Znode) {
	d.now.tree.Ascend(func(z zk.Znode) bool {
		if z.Path != d.cache.Root {
			list = append(list, z)
		}
		return true
	})
	return list
}

// follow reports the directory's changes until ctx is done, the cache stops, or
// one of the callbacks returns false.
//
// follow calls the show callback with the initial children, and then whenever
// the children change. If an ACL starts denying access, follow calls the fail
// callback once, and calls show again when access is restored. It also calls
// fail with the final error when ctx is done or the cache stops.
func (d *directory) follow(ctx context.Context, show func([]Change) bool, fail func(error) bool) {
	var err error
	shown := false // the last callback was show rather than fail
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

// changes returns an iterator like Cache.Changes, except that it covers only
// the directory's children and never yields a Reset. It also yields the errors
// that follow reports.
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
