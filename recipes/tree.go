// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// Tree reads and writes the znodes below a path without making you manage a
// session. You give [NewTree] a source of sessions, such as a *zk.Member, and
// each call uses that source's current session. You therefore never have to
// reopen an expired session. Paths are relative to the Tree's own path, as with
// [zk.Session.Sub].
//
// You can also pass a Tree to any recipe in place of a *zk.Member, which
// confines the recipe to the subtree:
//
//	app := recipes.NewTree(m, "/app")
//	err := recipes.NewLock(app, "/lock").Do(ctx, work) // the lock of /app/lock
//
// If a call fails because its session has ended, and nothing was written, the
// Tree repeats the call on the next session. An ephemeral znode is still
// deleted when the session that created it ends, so use a [Presence] if you
// want it to be recreated.
//
// Each call costs the same as the corresponding call on a session. All methods
// are safe for concurrent use.
type Tree struct {
	_ noCopy

	src  zk.SessionSource
	path string
	acl  *[]zk.ACL // set by WithACL, or nil; a pointer keeps Tree comparable

	mu    sync.Mutex  // guards the fields below
	whole *zk.Session // the most recent session of src
	below *zk.Session // the same session, with the tree's prefix and ACL applied
}

// NewTree returns a Tree for the znodes below path. Pass "/" for the whole
// tree.
func NewTree(src zk.SessionSource, path string) *Tree { return &Tree{src: src, path: path} }

// WithACL returns a Tree for the same paths that gives acl to every znode
// created through it, including the znodes that recipes create, as
// [zk.Session.WithACL] does. Existing znodes keep their ACLs.
//
// The returned Tree also creates its root znode, at the path given to
// [NewTree], with this ACL. The first time that it uses a session, it checks
// for the root znode and creates it if it is missing. Even a read can therefore
// fail with one of the usual write errors. The root znode's ancestors do not
// get the ACL, because other programs may share them.
func (t *Tree) WithACL(acl ...zk.ACL) *Tree {
	return &Tree{src: t.src, path: t.path, acl: new(slices.Clone(acl))}
}

// Session returns the current session of the member or other source that was
// passed to [NewTree]. On the returned session, paths are relative to the
// Tree's own path. This method makes Tree a [zk.SessionSource], so that recipes
// can use a Tree.
func (t *Tree) Session(ctx context.Context) (*zk.Session, error) {
	if t == nil {
		return nil, fault.BadArgument("session", "", "nil session source")
	}
	var below *zk.Session
	err := call.OnSession(ctx, t.src, "session", t.path, func(s *zk.Session) (err error) {
		below, err = t.derive(ctx, s)
		return call.Repeatable(err)
	})
	return below, err
}

// derive returns a session that applies the tree's prefix and ACL to s. It
// caches the result, so that calls with the same s return the same pointer,
// because recipes compare sessions.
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
			return nil, fault.PreferContextError(ctx, err)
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

// createRoot creates the znode at the Tree's own path with the Tree's ACL,
// unless that znode exists. The znode is created separately so that its missing
// ancestors do not get that ACL, as they would from the first create with
// zk.Parents inside the Tree.
func (t *Tree) createRoot(ctx context.Context, s *zk.Session) error {
	dir := zkpath.Parent(t.path)
	create := zk.OpCreate(t.path, nil, zk.Persistent).WithACL(*t.acl...)
	for t.path != "/" {
		_, found, err := s.Exists(ctx, t.path)
		if found || fault.NoAuth(err) {
			break
		}
		if err == nil {
			_, err = s.Do(ctx, create)
		}
		if fault.NoNode(err) {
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
	err = call.EachSession(ctx, t, "get", path, func(s *zk.Session) (err error) {
		data, st, err = s.Get(ctx, path, opt...)
		return err
	})
	return data, st, err
}

// Exists returns a znode's Stat. ok is false if the znode does not exist.
func (t *Tree) Exists(ctx context.Context, path string, opt ...zk.ReadOption) (st zk.Stat, ok bool, err error) {
	err = call.EachSession(ctx, t, "exists", path, func(s *zk.Session) (err error) {
		st, ok, err = s.Exists(ctx, path, opt...)
		return err
	})
	return st, ok, err
}

// Children returns the names of a znode's children in byte order.
func (t *Tree) Children(ctx context.Context, path string, opt ...zk.ReadOption) (names []string, err error) {
	err = call.EachSession(ctx, t, "children", path, func(s *zk.Session) (err error) {
		names, _, err = s.Children(ctx, path, opt...)
		return err
	})
	return names, err
}

// Put writes data to a znode, overwriting any previous data. If the znode is
// missing, Put creates it along with its missing parents.
func (t *Tree) Put(ctx context.Context, path string, data []byte) error {
	return cas.PutOn(ctx, t, "put", path, data)
}

// Create creates a znode, as [zk.Session.Create] does.
func (t *Tree) Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (z zk.Znode, err error) {
	err = call.EachSession(ctx, t, "create", "/", func(s *zk.Session) (err error) {
		z, err = s.Create(ctx, path, data, mode)
		return err
	})
	return z, err
}

// Set replaces a znode's data if the znode has the given version, as
// [zk.Session.Set] does. Pass [zk.AnyVersion] to skip the version check.
func (t *Tree) Set(ctx context.Context, path string, data []byte, version int32) (st zk.Stat, err error) {
	err = call.EachSession(ctx, t, "set", path, func(s *zk.Session) (err error) {
		st, err = s.Set(ctx, path, data, version)
		return err
	})
	return st, err
}

// Delete deletes a znode, as [zk.Session.Delete] does.
func (t *Tree) Delete(ctx context.Context, path string, version int32) error {
	return call.EachSession(ctx, t, "delete", path, func(s *zk.Session) error { return s.Delete(ctx, path, version) })
}

// Txn applies either all of the operations or none of them, as [zk.Session.Txn]
// does.
func (t *Tree) Txn(ctx context.Context, ops ...zk.Op) (results []zk.Result, err error) {
	err = call.EachSession(ctx, t, "txn", "/", func(s *zk.Session) (err error) {
		results, err = s.Txn(ctx, ops...)
		return err
	})
	return results, err
}

// Watch yields a znode's current state, and yields the znode again after each
// change. As with [zk.Session.WatchValue], a slow consumer gets only the newest
// state. When a session ends, Watch continues on the next one. The sequence
// ends when ctx is done.
func (t *Tree) Watch(ctx context.Context, path string) iter.Seq2[zk.Znode, error] {
	return watchDecoded(ctx, t, "watch", path, func(z zk.Znode) (zk.Znode, error) { return z, nil })
}
