// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// Tree reads and writes the znodes below a path on whatever session its source
// has. So you have no session to keep, to look after, or to open again after an
// expiry. Paths start below its own, as with [zk.Session.Sub]. You can give it to
// every recipe in place of a *zk.Member:
//
//	app := recipes.NewTree(m, "/app")
//	err := recipes.NewLock(app, "/lock").Do(ctx, work) // the lock of /app/lock
//
// Cost: that of the same calls of a session. If a call finds that its session
// is over, and nothing was written, it is made again on the next one. An
// ephemeral znode goes with the session on which it was created; a Presence
// creates it again. All methods are safe for concurrent use.
type Tree struct {
	_ noCopy

	src  zk.SessionSource
	path string
	acl  *[]zk.ACL // of WithACL, or nil; a pointer keeps the type comparable

	mu    sync.Mutex // guards the fields below
	whole *zk.Session
	below *zk.Session // that session with the tree's prefix
}

// NewTree returns the tree below path, or all of it for "/".
func NewTree(s zk.SessionSource, path string) *Tree { return &Tree{src: s, path: path} }

// WithACL returns a Tree for the same paths, which gives acl to all znodes that are
// created through it, also by recipes, as [zk.Session.WithACL] does. Existing znodes
// keep theirs. If the tree's own znode is missing, the first call on each session
// creates it with acl, so even a read can fail as a write does. The znodes above
// it do not get acl, because other programs may share them.
func (t *Tree) WithACL(acl ...zk.ACL) *Tree {
	return &Tree{src: t.src, path: t.path, acl: new(slices.Clone(acl))}
}

// Session returns the present session, with paths that start below the tree's
// own. Recipes call it.
func (t *Tree) Session(ctx context.Context) (*zk.Session, error) {
	var below *zk.Session
	err := onSession(ctx, t.src, "session", t.path, func(s *zk.Session) (err error) {
		below, err = t.derive(ctx, s)
		return repeatable(err)
	})
	return below, err
}

// derive returns s with the tree's prefix and ACL. Every call returns the same
// session, because recipes compare sessions.
func (t *Tree) derive(ctx context.Context, s *zk.Session) (*zk.Session, error) {
	t.mu.Lock()
	whole, below := t.whole, t.below
	t.mu.Unlock()
	if whole == s {
		return below, nil
	}
	below = s.Sub(t.path)
	if t.acl != nil {
		if err := t.createRoot(ctx, s); err != nil {
			return nil, preferContextError(ctx, err)
		}
		below = below.WithACL(*t.acl...)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.whole != s {
		t.whole, t.below = s, below
	}
	return t.below, nil
}

// createRoot creates the tree's own znode, unless it exists. Otherwise the
// first create with zk.Parents would give the ACL to the znodes above it too.
func (t *Tree) createRoot(ctx context.Context, s *zk.Session) error {
	dir := zkpath.Parent(t.path)
	create := zk.OpCreate(t.path, nil, zk.Persistent).WithACL(*t.acl...)
	for t.path != "/" {
		_, found, err := s.Exists(ctx, t.path)
		if found || noAuth(err) {
			break
		}
		if err == nil {
			_, err = s.Do(ctx, create)
		}
		if noNode(err) {
			_, err = s.Txn(ctx, zk.OpCreate(dir, nil, zk.Parents), create)
		}
		if !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
	return nil
}

// Get returns a znode's data and its Stat, as [zk.Session.Get] does.
func (t *Tree) Get(ctx context.Context, path string, opt ...zk.ReadOption) (data []byte, st zk.Stat, err error) {
	err = eachSession(ctx, t, "get", path, func(s *zk.Session) (err error) {
		data, st, err = s.Get(ctx, path, opt...)
		return err
	})
	return data, st, err
}

// Exists returns a znode's Stat. It is false if there is no such znode.
func (t *Tree) Exists(ctx context.Context, path string, opt ...zk.ReadOption) (st zk.Stat, ok bool, err error) {
	err = eachSession(ctx, t, "exists", path, func(s *zk.Session) (err error) {
		st, ok, err = s.Exists(ctx, path, opt...)
		return err
	})
	return st, ok, err
}

// Children returns the names of a znode's children in byte order.
func (t *Tree) Children(ctx context.Context, path string, opt ...zk.ReadOption) (names []string, err error) {
	err = eachSession(ctx, t, "children", path, func(s *zk.Session) (err error) {
		names, _, err = s.Children(ctx, path, opt...)
		return err
	})
	return names, err
}

// Put writes data, whatever is there. It creates the znode if it is missing,
// with its parents.
func (t *Tree) Put(ctx context.Context, path string, data []byte) error {
	return putOn(ctx, t, "put", path, data)
}

// Create is [zk.Session.Create].
func (t *Tree) Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (z zk.Znode, err error) {
	err = eachSession(ctx, t, "create", "/", func(s *zk.Session) (err error) {
		z, err = s.Create(ctx, path, data, mode)
		return err
	})
	return z, err
}

// Set is zk.Session.Set: it replaces the data if the znode has the version
// given, or with [zk.AnyVersion].
func (t *Tree) Set(ctx context.Context, path string, data []byte, version int32) (st zk.Stat, err error) {
	err = eachSession(ctx, t, "set", path, func(s *zk.Session) (err error) {
		st, err = s.Set(ctx, path, data, version)
		return err
	})
	return st, err
}

// Delete is [zk.Session.Delete].
func (t *Tree) Delete(ctx context.Context, path string, version int32) error {
	return eachSession(ctx, t, "delete", path, func(s *zk.Session) error { return s.Delete(ctx, path, version) })
}

// Txn is zk.Session.Txn: all operations or none.
func (t *Tree) Txn(ctx context.Context, ops ...zk.Op) (results []zk.Result, err error) {
	err = eachSession(ctx, t, "txn", "/", func(s *zk.Session) (err error) {
		results, err = s.Txn(ctx, ops...)
		return err
	})
	return results, err
}

// Watch yields a znode as it is now, and again after it has changed. You only
// get the newest state, as with [zk.Session.WatchValue]. It continues with the
// next session, and ends with ctx.
func (t *Tree) Watch(ctx context.Context, path string) iter.Seq2[zk.Znode, error] {
	return watchDecoded(ctx, t, "watch", path, func(z zk.Znode) (zk.Znode, error) { return z, nil })
}
