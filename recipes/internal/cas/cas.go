// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// LockSuffix is appended to a znode's path to get the directory in which
// competing writers of that znode queue up (see Ticket).
const LockSuffix = "-lock"

// Peek reads a znode that may not exist. For a missing znode, it returns a
// Znode whose Stat.Czxid is 0, and no error. It rejects the built-in znodes
// that every tree has, because their Czxid is 0 too, and so they would appear
// to be missing.
func Peek(ctx context.Context, s *zk.Session, path string, opt ...zk.ReadOption) (zk.Znode, error) {
	data, st, err := s.GetString(ctx, path, opt...)
	if fault.NoNode(err) {
		return zk.Znode{Path: path}, nil
	}
	if err == nil && st.Czxid == 0 {
		err = fault.BadArgument("get", path, "the path is reserved")
	}
	return zk.Znode{Path: path, Data: data, Stat: st}, err
}

// Change atomically updates a znode with a compare-and-set loop. It reads the
// znode, passes it to the next callback, and writes the data that the callback
// returns, creating the znode if it is missing. The callback runs on the
// caller's goroutine, and may be called several times. Change returns the error
// from the callback or from the write.
//
// The first read is local, so the callback may get a stale value. That is
// harmless if the callback asks for a write, because the write then fails with
// a conflict. If the callback returns an error or declines to write, there is
// no such check. In that case, Change does not return until the callback has
// seen a current value.
//
// Without contention, a call to Change costs one write. If the callback
// declines to write, it costs one round trip instead. After conflicts, or if
// other writers are already queued, the call joins the wait queue at
// path+LockSuffix, which costs one more write.
func Change(
	ctx context.Context, s *zk.Session, path string, next func(z zk.Znode) (data []byte, write bool, err error),
) (zk.Stat, error) {
	return changeWith(ctx, s, path, Replace, next)
}

// replacer is the function that performs the conditional write of a
// compare-and-set. It is normally Replace, but a recipe can supply its own
// function to create a missing znode differently.
type replacer func(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error)

// changeWith is like Change, but writes the znode by calling store.
func changeWith(
	ctx context.Context, s *zk.Session, path string, store replacer,
	next func(z zk.Znode) (data []byte, write bool, err error),
) (zk.Stat, error) {
	var t Ticket
	defer t.End()
	current := false
	var fresh []zk.ReadOption
	for conflicts := 0; ; {
		if _, err := t.Await(ctx, s, path+LockSuffix, conflicts); err != nil {
			return zk.Stat{}, err
		}
		z, err := Peek(ctx, s, path, fresh...)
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
		st, err := store(ctx, s, z, data, t.DequeueOps()...)
		switch {
		case err == nil:
			t.RecordWrite()
			return st, nil
		case t.leaves && fault.NoNode(err): // another client deleted our wait queue znode
			t.RecordWrite()
		case !IsConflict(err):
			return st, err
		}
		current, fresh = true, nil // this member has applied the conflicting write, so its copy is current
		conflicts++
		t.ContendedBytes = min(len(data), len(z.Data))
	}
}

// ChangeOn calls Change with a session of src. If that session ends, it retries
// on the next session, as call.OnSession describes.
func ChangeOn(
	ctx context.Context,
	src zk.SessionSource,
	op, path string,
	next func(z zk.Znode) (data []byte, write bool, err error),
) error {
	return call.OnSession(ctx, src, op, path, func(s *zk.Session) error {
		_, err := Change(ctx, s, path, next)
		return err
	})
}

// Replace writes data to the znode z, provided that the znode has not been
// modified or recreated since z was read. If z did not exist, Replace creates
// it. The operations in extra run in the same transaction.
//
// In two cases a new znode is also set once after being created, which raises
// its version to 1:
//
//   - The new znode's data is empty. If it stayed at version 0, the znode would
//     be mistaken for one that was only created as a parent (see Unwritten).
//   - The new znode's data begins with "+", as a Latch's data does. A Latch
//     uses the znode's version as the number of count-downs, so even the write
//     that creates the znode must raise the version.
func Replace(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error) {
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

// DeleteOps returns the operations that delete a znode, provided that it still
// has the given creation token and version. The token protects a newer znode at
// the same path.
func DeleteOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpDelete(path, version)}
}

// UnchangedOps returns guards that fail a transaction unless the znode at path
// still has the given creation token and version.
func UnchangedOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpCheck(path, version)}
}

// CountDeliveryOps returns operations that create and delete a child of a
// znode, so that their only effect is to raise the znode's Cversion by two. A
// queue counts a job's deliveries in this way, because it does not require
// changing the job's data.
func CountDeliveryOps(path string) []zk.Op {
	mark := zkpath.Join(path, "claimed")
	return []zk.Op{zk.OpCreate(mark, nil, zk.Persistent), zk.OpDelete(mark, zk.AnyVersion)}
}

// Unwritten reports whether no value has been stored in a znode. That is the
// case if the znode does not exist, or if it was only created as the parent of
// another znode.
func Unwritten(st zk.Stat) bool {
	return st.Czxid == 0 || st.Version == 0 && st.DataLength == 0 && st.Cversion != 0
}

// IsConflict reports whether a conditional write failed because another writer
// changed or created the znode first.
func IsConflict(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) || errors.Is(err, zk.ErrNodeExists)
}

// put overwrites a znode's data, and creates the znode if it is missing.
func put(ctx context.Context, s *zk.Session, path string, data []byte) error {
	z, err := Peek(ctx, s, path)
	if err != nil {
		return err
	}
	for absent := z.Stat.Czxid == 0; ; absent = !absent {
		if absent {
			_, err = Replace(ctx, s, zk.Znode{Path: path}, data)
			if !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
		} else {
			_, err = s.Set(ctx, path, data, zk.AnyVersion)
			if !fault.NoNode(err) {
				return err
			}
		}
	}
}

// PutOn calls put with a session of src. If that session ends, it retries on
// the next session, as call.OnSession describes.
func PutOn(ctx context.Context, src zk.SessionSource, op, path string, data []byte) error {
	return call.OnSession(ctx, src, op, path, func(s *zk.Session) error { return put(ctx, s, path, data) })
}

// EnsurePath creates a znode if it does not exist. If the znode exists,
// EnsurePath keeps it from being deleted together with its last child.
//
// That protection is needed for a parent that zk.Parents has created
// implicitly. Like a container, such a parent is deleted after its last child,
// but writing to the parent prevents this. A Stat does not show how a znode was
// created, so EnsurePath writes to any znode that might be such a parent.
func EnsurePath(ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) error {
	_, _, err := EnsureZnode(ctx, s, path, nil, mode)
	return err
}

// EnsureZnode is like EnsurePath, but stores data in the znode if it creates or
// writes it, and returns the znode's Stat and whether it existed before.
func EnsureZnode(
	ctx context.Context, s *zk.Session, path string, data []byte, mode zk.CreateMode,
) (_ zk.Stat, existed bool, _ error) {
	for {
		made, err := s.Create(ctx, path, data, mode|zk.Parents)
		if !errors.Is(err, zk.ErrNodeExists) {
			return made.Stat, false, err
		}
		st, found, err := s.Exists(ctx, path)
		if err != nil || found && (st.Version != 0 || st.Cversion == 0 || st.DataLength > 0) {
			return st, true, err
		}
		if found {
			st, err = Replace(ctx, s, zk.Znode{Path: path, Stat: st}, data)
			if !IsConflict(err) {
				return st, true, err
			}
		}
	}
}
