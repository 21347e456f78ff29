// SPDX-License-Identifier: Apache-2.0

package zkkoanf

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// follower copies a provider's znodes from the tree.
type follower struct {
	mapping
	src  zk.SessionSource
	last []zk.Znode // the last complete copy
}

// errOutdated means that a cache has left out a znode which the session may read
// by now. No event tells it of that.
var errOutdated = errors.New("an ACL has changed")

func (f *follower) newCache() *recipes.Cache {
	cache := recipes.NewCache(f.src, f.root)
	if f.document {
		cache.Depth = 1
	}
	return cache
}

// start makes the first copy, and returns the cache that it is from.
func (f *follower) start(ctx context.Context) (*recipes.Cache, error) {
	for {
		cache := f.newCache()
		err := cache.Start(ctx)
		if err == nil {
			err = f.read(ctx, cache)
		}
		if err == nil {
			return cache, nil
		}
		cache.Close()
		if !errors.Is(err, errOutdated) {
			return nil, err
		}
	}
}

// run follows cache, which it closes. It publishes each copy, and each error
// that matches zk.ErrNoAuth. It returns any other.
func (f *follower) run(ctx context.Context, cache *recipes.Cache, publish func([]zk.Znode, error)) error {
	pause := recipes.Backoff{Base: time.Second, Max: 10 * time.Second} // no event tells that an ACL has changed
	attempt := 0
	for {
		err := f.follow(ctx, cache, func() {
			attempt = 0
			publish(f.last, nil)
		})
		cache.Close()
		if errors.Is(err, zk.ErrNoAuth) {
			publish(nil, err)
		} else if !errors.Is(err, errOutdated) {
			return err
		}
		if err := pause.Wait(ctx, attempt); err != nil {
			return err
		}
		attempt++
		cache = f.newCache()
	}
}

// follow calls copied after each complete copy, until there is an error.
func (f *follower) follow(ctx context.Context, cache *recipes.Cache, copied func()) error {
	if err := cache.Start(ctx); err != nil {
		return err
	}
	for _, err := range cache.Refreshes(ctx) {
		if err == nil {
			err = f.read(ctx, cache)
		}
		if err != nil {
			return err
		}
		copied()
	}
	return nil
}

// read sets last. A cache shows a znode that the session may not read as missing,
// so read asks why the suspects are.
func (f *follower) read(ctx context.Context, cache *recipes.Cache) error {
	zxid := cache.Zxid()
	var now []zk.Znode
	for _, z := range cache.All() {
		now = append(now, z)
	}
	for _, missing := range f.suspects(now) {
		var st zk.Stat
		var found bool
		err := recipes.Again(ctx, func(ctx context.Context) (err error) {
			st, found, err = recipes.NewTree(f.src, "/").Exists(ctx, missing)
			return err
		})
		if err != nil {
			return err
		}
		if found && st.Czxid <= zxid {
			return errOutdated
		}
	}
	f.last = now
	return nil
}

// suspects returns the paths that are missing from now, may still exist, and must
// not be left out if they do.
func (f *follower) suspects(now []zk.Znode) (paths []string) {
	if len(now) == 0 {
		return []string{f.root}
	}
	isValue := func(z zk.Znode) bool { return !f.isDirectory(z) }
	if slices.ContainsFunc(now, isValue) || !slices.ContainsFunc(f.last, isValue) {
		return nil // what is closed is left out, unless that is all there was
	}
	hidden := make(map[string]int, len(now)) // how many children of each znode are not in now
	for _, z := range now {
		hidden[z.Path] = z.Stat.NumChildren
		if z.Path != f.root {
			hidden[path.Dir(z.Path)]--
		}
	}
	for _, z := range f.last {
		if _, shown := hidden[z.Path]; !shown && hidden[path.Dir(z.Path)] > 0 {
			paths = append(paths, z.Path)
		}
	}
	return paths
}
