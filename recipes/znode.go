// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
)

// lockSuffix makes the path of the line of those who change a znode.
const lockSuffix = "-lock"

// conflictBackoff spreads those who change one znode at once. A write takes a few milliseconds.
var conflictBackoff = Backoff{Base: 2 * time.Millisecond, Max: 200 * time.Millisecond}

// peek reads a znode. Where there is none Czxid is 0; the root, which has no other, is nobody's value.
func peek(ctx context.Context, s *zk.Session, path string, opt ...zk.ReadOption) (zk.Znode, error) {
	data, st, err := s.GetString(ctx, path, opt...)
	if noNode(err) {
		return zk.Znode{Path: path}, nil
	}
	if err == nil && st.Czxid == 0 {
		err = badArgument("get", path, "it is part of every tree")
	}
	return zk.Znode{Path: path, Data: data, Stat: st}, err
}

// change replaces the data of a znode by what next makes of it, in one step that nothing comes between; where there is
// no znode it is created. next runs on the caller's goroutine and may run several times: it is told the znode, and says
// what to write, or that nothing is to be written. Such a refusal counts only if it is made of what was current after
// the call began; what is to be written need not be read so, because the write itself is guarded.
//
// It costs one write where nobody interferes, and one round of messages where nothing is written. After conflicts, or where others
// have some, it stands in line at the path with lockSuffix, which costs one more. The error is next's or that of the write.
func change(ctx context.Context, s *zk.Session, path string, next func(z zk.Znode) (data []byte, write bool, err error)) (zk.Stat, error) {
	var t turn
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
		st, err := replace(ctx, s, z, data, t.dequeueOps()...)
		switch {
		case err == nil:
			t.recordWrite()
			return st, nil
		case t.leaves && noNode(err): // somebody has deleted our place in line
			t.recordWrite()
		case !isConflict(err):
			return st, err
		}
		current, fresh = true, nil // this member has applied what was in the way: the next read is as new
		conflicts++
	}
}

// changeOn is change on whatever session src has. It returns the one that counts.
func changeOn(ctx context.Context, src zk.SessionSource, op, path string, next func(z zk.Znode) (data []byte, write bool, err error)) (on *zk.Session, err error) {
	err = onSession(ctx, src, op, path, func(s *zk.Session) error {
		on = s
		_, err := change(ctx, s, path, next)
		return err
	})
	return on, err
}

// replace writes data where z stands, that incarnation in that version only, and does something besides. What is created without data
// is written once more, so that it does not pass for somebody's parent, and so is the + of a Latch, whose version counts.
func replace(ctx context.Context, s *zk.Session, z zk.Znode, data []byte, extra ...zk.Op) (zk.Stat, error) {
	steps := []zk.Op{zk.OpCheckCreated(z.Path, zk.Token(z.Stat.Czxid)), zk.OpSet(z.Path, data, z.Stat.Version)}
	if z.Stat.Czxid == 0 {
		steps[0] = zk.OpCreate(z.Path, data, zk.Persistent|zk.Parents)
		if len(data) > 0 && data[0] != '+' {
			steps = steps[:1]
		}
	}
	results, err := s.Txn(ctx, also(steps, extra...)...)
	if err != nil {
		return zk.Stat{}, err
	}
	return results[len(steps)-1].Stat, nil
}

// also is append.
func also(steps []zk.Op, more ...zk.Op) []zk.Op { return append(steps, more...) }

// deleteOps are the steps that delete a znode, that incarnation in that version only.
func deleteOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpDelete(path, version)}
}

// unchangedOps makes a transaction fail unless a znode is that incarnation in that version.
func unchangedOps(path string, created zk.Token, version int32) []zk.Op {
	return []zk.Op{zk.OpCheckCreated(path, created), zk.OpCheck(path, version)}
}

// touchOps leaves nothing in the tree but a trace in a znode's Cversion, which grows by two.
func touchOps(path string) []zk.Op {
	mark := join(path, "claimed")
	return []zk.Op{zk.OpCreate(mark, nil, zk.Persistent), zk.OpDelete(mark, zk.AnyVersion)}
}

// unwritten tells whether there is no value in a znode: it is not there, or is somebody's parent and nothing else.
func unwritten(st zk.Stat) bool {
	return st.Czxid == 0 || st.Version == 0 && st.DataLength == 0 && st.Cversion != 0
}

// isConflict tells whether a guarded write was refused because somebody else was faster.
func isConflict(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) || errors.Is(err, zk.ErrNodeExists)
}

// put writes data whatever is there, and creates the znode where there is none.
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

// putOn is put on whatever session src has.
func putOn(ctx context.Context, src zk.SessionSource, op, path string, data []byte) error {
	return onSession(ctx, src, op, path, func(s *zk.Session) error { return put(ctx, s, path, data) })
}

// establish creates a znode that is to stay, or stays with its session, unless it is there. As somebody's parent alone it
// would go with its last child: a znode stays when it has been written to, and nothing else tells whether it has.
func establish(ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) error {
	for {
		_, err := s.Create(ctx, path, nil, mode|zk.Parents)
		if !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
		st, found, err := s.Exists(ctx, path)
		if err != nil || found && (st.Version != 0 || st.Cversion == 0 || st.DataLength > 0) {
			return err
		}
		if found {
			_, err = replace(ctx, s, zk.Znode{Path: path, Stat: st}, nil)
			if !isConflict(err) {
				return err
			}
		}
	}
}
