// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// lockSuffix is appended to a znode's path to get the directory in which
// competing writers of that znode queue up (see casTicket).
const lockSuffix = "-lock"

// conflictBackoff staggers the retries of writers whose compare-and-set has
// conflicted. Its delays are short because a write takes only a few
// milliseconds.
var conflictBackoff = Backoff{Base: 2 * time.Millisecond, Max: 200 * time.Millisecond}

// peek reads a znode that may not exist. For a missing znode, it returns a
// Znode whose Stat.Czxid is 0, and no error. It rejects the built-in znodes
// that every tree has, because their Czxid is 0 too, and so they would appear
// to be missing.
func peek(ctx context.Context, s *zk.Session, path string, opt ...zk.ReadOption) (zk.Znode, error) {
	data, st, err := s.GetString(ctx, path, opt...)
	if noNode(err) {
		return zk.Znode{Path: path}, nil
	}
	if err == nil && st.Czxid == 0 {
		err = badArgument("get", path, "the path is reserved")
	}
	return zk.Znode{Path: path, Data: data, Stat: st}, err
}

// change atomically updates a znode with a compare-and-set loop. It reads the
// znode, passes it to the next callback, and writes the data that the callback
// returns, creating the znode if it is missing. The callback runs on the
// caller's goroutine, and may be called several times. change returns the error
// from the callback or from the write.
//
// The first read is local, so the callback may get a stale value. That is
// harmless if the callback asks for a write, because the write then fails with
// a conflict. If the callback returns an error or declines to write, there is
// no such check. In that case, change does not return until the callback has
// seen a current value.
//
// Without contention, a call to change costs one write. If the callback
// declines to write, it costs one round trip instead. After conflicts, or if
// other writers are already queued, the call joins the wait queue at
// path+lockSuffix, which costs one more write.
func change(
	ctx context.Context, s *zk.Session, path string, next func(z zk.Znode) (data []byte, write bool, err error),
) (zk.Stat, error) {
	return changeWith(ctx, s, path, nil, next)
}

// replacer is the function that performs the conditional write of a
// compare-and-set. It is normally replace, but a recipe can supply its own
// function to create a missing znode differently.
type replacer func(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error)

// changeWith is like change, but writes the znode by calling store. If store is
// nil, it uses replace.
func changeWith(
	ctx context.Context, s *zk.Session, path string, store replacer,
	next func(z zk.Znode) (data []byte, write bool, err error),
) (zk.Stat, error) {
	if store == nil {
		store = replace
	}
	var t casTicket
	defer t.end()
	current := false
	var fresh []zk.ReadOption
	for conflicts := 0; ; {
		if _, err := t.await(ctx, s, path+lockSuffix, conflicts); err != nil {
			return zk.Stat{}, err
		}
		z, err := peek(ctx, s, path, fresh...)
		if err != nil {
			return zk.Stat{}, err
		}
		data, write, err := next(z)
		if err != nil || !write {
			if current {
				return z.Stat, err
			}
			current, fresh = true, []zk.ReadOption{zk.Linearizable}
			continue
		}
		st, err := store(ctx, s, z, data, t.dequeueOps()...)
		switch {
		case err == nil:
			t.recordWrite()
			return st, nil
		case t.leaves && noNode(err): // another client deleted our wait queue znode
			t.recordWrite()
		case !isConflict(err):
			return st, err
		}
		current, fresh = true, nil // this member has applied the conflicting write, so its copy is current
		conflicts++
		t.contendedBytes = min(len(data), len(z.Data))
	}
}

// changeOn calls change with a session of src. If that session ends, it retries
// on the next session, as onSession describes.
func changeOn(
	ctx context.Context,
	src zk.SessionSource,
	op, path string,
	next func(z zk.Znode) (data []byte, write bool, err error),
) error {
	return onSession(ctx, src, op, path, func(s *zk.Session) error {
		_, err := change(ctx, s, path, next)
		return err
	})
}

// replace writes data to the znode z, provided that the znode has not been
// modified or recreated since z was read. If z did not exist, replace creates
// it. The operations in extra run in the same transaction.
//
// In two cases a new znode is also set once after being created, which raises
// its version to 1:
//
//   - The new znode's data is empty. If it stayed at version 0, the znode would
//     be mistaken for one that was only created as a parent (see unwritten).
//   - The new znode's data begins with "+", as a Latch's data does. A Latch
//     uses the znode's version as the number of count-downs, so even the write
//     that creates the znode must raise the version.
func replace(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error) {
	steps := []zk.Op{zk.OpCheckCreated(z.Path, zk.Token(z.Stat.Czxid)), zk.OpSet(z.Path, data, z.Stat.Version)}
	if z.Stat.Czxid == 0 {
		steps[0] = zk.OpCreate(z.Path, data, zk.Persistent|zk.Parents)
		if len(data) > 0 && data[0] != '+' {
			steps = steps[:1]
		}
	}
	results, err := s.Txn(ctx, append(steps, extra...)...)
	if err != nil {
		return zk.Stat{}, err
	}
	return results[len(steps)-1].Stat, nil
}

// deleteOps returns the operations that delete a znode, provided that it still
// has the given creation token and version. The token protects a newer znode at
// the same path.
func deleteOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpDelete(path, version)}
}

// unchangedOps returns guards that fail a transaction unless the znode at path
// still has the given creation token and version.
func unchangedOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpCheck(path, version)}
}

// countDeliveryOps returns operations that create and delete a child of a
// znode, so that their only effect is to raise the znode's Cversion by two. A
// queue counts a job's deliveries in this way, because it does not require
// changing the job's data.
func countDeliveryOps(path string) []zk.Op {
	mark := zkpath.Join(path, "claimed")
	return []zk.Op{zk.OpCreate(mark, nil, zk.Persistent), zk.OpDelete(mark, zk.AnyVersion)}
}

// unwritten reports whether no value has been stored in a znode. That is the
// case if the znode does not exist, or if it was only created as the parent of
// another znode.
func unwritten(st zk.Stat) bool {
	return st.Czxid == 0 || st.Version == 0 && st.DataLength == 0 && st.Cversion != 0
}

// isConflict reports whether a conditional write failed because another writer
// changed or created the znode first.
func isConflict(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) || errors.Is(err, zk.ErrNodeExists)
}

// put overwrites a znode's data, and creates the znode if it is missing.
func put(ctx context.Context, s *zk.Session, path string, data []byte) error {
	z, err := peek(ctx, s, path)
	if err != nil {
		return err
	}
	for absent := z.Stat.Czxid == 0; ; absent = !absent {
		if absent {
			_, err = replace(ctx, s, zk.Znode{Path: path}, data)
			if !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
		} else {
			_, err = s.Set(ctx, path, data, zk.AnyVersion)
			if !noNode(err) {
				return err
			}
		}
	}
}

// putOn calls put with a session of src. If that session ends, it retries on
// the next session, as onSession describes.
func putOn(ctx context.Context, src zk.SessionSource, op, path string, data []byte) error {
	return onSession(ctx, src, op, path, func(s *zk.Session) error { return put(ctx, s, path, data) })
}

// ensurePath creates a znode if it does not exist. If the znode exists,
// ensurePath keeps it from being deleted together with its last child.
//
// That protection is needed for a parent that zk.Parents has created
// implicitly. Like a container, such a parent is deleted after its last child,
// but writing to the parent prevents this. A Stat does not show how a znode was
// created, so ensurePath writes to any znode that might be such a parent.
func ensurePath(ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) error {
	_, err := ensureZnode(ctx, s, path, nil, mode)
	return err
}

// ensureZnode is like ensurePath, but stores data in the znode if it creates or
// writes it, and returns the znode's Stat.
func ensureZnode(ctx context.Context, s *zk.Session, path string, data []byte, mode zk.CreateMode) (zk.Stat, error) {
	for {
		made, err := s.Create(ctx, path, data, mode|zk.Parents)
		if !errors.Is(err, zk.ErrNodeExists) {
			return made.Stat, err
		}
		st, found, err := s.Exists(ctx, path)
		if err != nil || found && (st.Version != 0 || st.Cversion == 0 || st.DataLength > 0) {
			return st, err
		}
		if found {
			st, err = replace(ctx, s, zk.Znode{Path: path, Stat: st}, data)
			if !isConflict(err) {
				return st, err
			}
		}
	}
}
