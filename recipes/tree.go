// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"
	"sync"

	"github.com/zk/zk"
)

// Tree reads and writes the znodes below a path on whatever session its source
// has. So you have no session to keep, to look after, or to open again after an
// expiry. Paths start below its own, as with zk.Session.Sub. You can give it to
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

	mu    sync.Mutex // guards the fields below
	whole *zk.Session
	below *zk.Session // the same one, for paths below
}

// NewTree returns the tree below path, or all of it for "/".
func NewTree(s zk.SessionSource, path string) *Tree { return &Tree{src: s, path: path} }

// Session returns the present session, with paths that start below the tree's
// own. Recipes call it.
func (t *Tree) Session(ctx context.Context) (*zk.Session, error) {
	s, err := session(ctx, t.src, "session", t.path)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.whole != s {
		t.whole, t.below = s, s.Sub(t.path)
	}
	return t.below, nil
}

// Get returns a znode's data and its Stat, as zk.Session.Get does.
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

// Create is zk.Session.Create.
func (t *Tree) Create(ctx context.Context, path string, data []byte, mode zk.CreateMode) (z zk.Znode, err error) {
	err = eachSession(ctx, t, "create", "/", func(s *zk.Session) (err error) {
		z, err = s.Create(ctx, path, data, mode)
		return err
	})
	return z, err
}

// Set is zk.Session.Set: it replaces the data if the znode has the version
// given, or with zk.AnyVersion.
func (t *Tree) Set(ctx context.Context, path string, data []byte, version int32) (st zk.Stat, err error) {
	err = eachSession(ctx, t, "set", path, func(s *zk.Session) (err error) {
		st, err = s.Set(ctx, path, data, version)
		return err
	})
	return st, err
}

// Delete is zk.Session.Delete.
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
// get the newest state, as with zk.Session.WatchValue. It continues with the
// next session, and ends with ctx.
func (t *Tree) Watch(ctx context.Context, path string) iter.Seq2[zk.Znode, error] {
	return watchDecoded(ctx, t, "watch", path, func(z zk.Znode) (zk.Znode, error) { return z, nil })
}
