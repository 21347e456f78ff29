// SPDX-License-Identifier: Apache-2.0

package zkkoanf

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// follower copies a provider's znodes from the tree.
type follower struct {
	mapping
	src    zk.SessionSource
	log    *slog.Logger
	last   []zk.Znode // the last complete copy
	warned []string   // the directories of the last warning
}

// errOutdated means that a cache has left out a znode which the session may read
// by now. A member of an earlier release does not tell it of that.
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
// that matches zk.ErrNoAuth. It waits at a limit of the session, and returns any other.
func (f *follower) run(ctx context.Context, cache *recipes.Cache, publish func([]zk.Znode, error)) error {
	pause := recipes.Backoff{Base: time.Second, Max: 10 * time.Second}
	attempt := 0
	for {
		err := f.follow(ctx, cache, func() {
			attempt = 0
			publish(f.last, nil)
		})
		cache.Close()
		switch {
		case errors.Is(err, zk.ErrNoAuth):
			publish(nil, err)
		case errors.Is(err, zk.ErrThrottled):
			f.log.Warn("no room to follow changes", "path", f.root, "err", err)
		case !errors.Is(err, errOutdated):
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

// read sets last. A cache shows a closed znode below its root as missing.
// Such znodes are left out, unless that leaves no value.
func (f *follower) read(ctx context.Context, cache *recipes.Cache) error {
	if err := cache.Err(); errors.Is(err, zk.ErrNoAuth) {
		return err
	}
	zxid := cache.Zxid()
	var now []zk.Znode
	for _, z := range cache.All() {
		now = append(now, z)
	}
	parents := f.incomplete(now)
	if !slices.ContainsFunc(now, func(z zk.Znode) bool { return !f.isDirectory(z) }) {
		err := recipes.Again(ctx, func(ctx context.Context) error { return f.explain(ctx, now, parents, zxid) })
		if err != nil {
			return err
		}
	} else if len(parents) > 0 && !slices.Equal(parents, f.warned) {
		f.log.Warn("koanf provider leaves out znodes that it may not read",
			"below", parents[0], "other directories", len(parents)-1)
		f.warned = parents
	}
	f.last = now
	return nil
}

// incomplete returns the paths of the znodes that have more children than now shows.
func (f *follower) incomplete(now []zk.Znode) (parents []string) {
	if f.document {
		return nil
	}
	shown := map[string]int{}
	for _, z := range now {
		if z.Path != f.root {
			shown[path.Dir(z.Path)]++
		}
	}
	for _, z := range now {
		if z.Stat.NumChildren > shown[z.Path] {
			parents = append(parents, z.Path)
		}
	}
	return parents
}

// explain asks why the root, or children of parents, are missing from now, which is
// the copy at zxid. It returns nil if they did not exist then.
func (f *follower) explain(ctx context.Context, now []zk.Znode, parents []string, zxid zk.Zxid) error {
	tree := recipes.NewTree(f.src, "/")
	suspects := []string{f.root}
	for _, parent := range parents {
		names, err := tree.Children(ctx, parent)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		for _, name := range names {
			suspects = append(suspects, path.Join(parent, name))
		}
	}
	shown := make(map[string]bool, len(now))
	for _, z := range now {
		shown[z.Path] = true
	}
	for _, missing := range slices.DeleteFunc(suspects, func(p string) bool { return shown[p] }) {
		st, found, err := tree.Exists(ctx, missing)
		if err != nil {
			return err
		}
		if found && st.Czxid <= zxid {
			return errOutdated
		}
	}
	return nil
}
