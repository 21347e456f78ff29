// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// jobACL says which ACL a job gets when it is created anew (Q-S30). The zero value
// leaves that to the session, which is right for a job that was open.
type jobACL struct {
	list    []zk.ACL
	inherit bool // the job gets its parent's
	partial bool // list may leave out identities that had access
}

func isOpen(acl []zk.ACL) bool { return slices.Equal(acl, zk.OpenACL()) }

func hidesHash(a zk.ACL) bool { return a.Scheme == "digest" && strings.HasSuffix(a.ID, ":x") }

// hidesHashes reports whether a list was read without zk.PermAdmin, and so cannot be copied.
func hidesHashes(acl []zk.ACL) bool { return slices.ContainsFunc(acl, hidesHash) }

// keepACL returns the ACL for a job that had acl, and is created anew in dir. In
// place of a list that cannot be copied it takes dir's if that is closed, or else
// the session's own identities.
func keepACL(ctx context.Context, s *zk.Session, acl []zk.ACL, dir string) (jobACL, error) {
	switch {
	case isOpen(acl):
		return jobACL{}, nil
	case !hidesHashes(acl):
		return jobACL{list: acl}, nil
	}
	if closed, err := isClosed(ctx, s, dir, acl); closed || err != nil {
		return jobACL{inherit: true}, err
	}
	own := zk.CreatorACL()[0]
	own.Perm = 0
	for _, a := range acl {
		if hidesHash(a) {
			own.Perm |= a.Perm &^ zk.PermAdmin
		}
	}
	return jobACL{list: append(slices.DeleteFunc(slices.Clone(acl), hidesHash), own), partial: len(acl) > 1}, nil
}

// isClosed reports whether dir, or its nearest ancestor that exists, allows the
// world no more than acl does.
func isClosed(ctx context.Context, s *zk.Session, dir string, acl []zk.ACL) (bool, error) {
	parent, _, err := s.GetACL(ctx, dir)
	switch {
	case noNode(err) && dir != "/":
		return isClosed(ctx, s, zkpath.Parent(dir), acl)
	case errors.Is(err, zk.ErrNoAuth):
		return true, nil
	}
	opens := func(a zk.ACL) bool { return a.Scheme == "world" && !slices.Contains(acl, a) }
	return !slices.ContainsFunc(parent, opens), preferContextError(ctx, err)
}

// aclIn is keepACL for a consumer's job.
func (m *Message[T]) aclIn(ctx context.Context, dir string) (jobACL, error) {
	s := m.grant.s
	acl, _, err := s.GetACL(ctx, m.stored.Path)
	if hidesHashes(acl) {
		// The claim shows whether the session has a list of its own, as from
		// WithACL. That is the best substitute.
		var claim []zk.ACL
		if claim, _, err = s.GetACL(ctx, m.grant.path); err == nil && !isOpen(claim) {
			return jobACL{}, nil
		}
	}
	switch {
	case noNode(err): // The write fails too, and says why.
		return jobACL{}, nil
	case err != nil:
		return jobACL{}, preferContextError(ctx, err)
	}
	return keepACL(ctx, s, acl, dir)
}

// operatorACL is keepACL for an operator, who must not lock the workers out. foreign
// says that dir belongs to a queue with other workers, so its own list goes first.
func operatorACL(ctx context.Context, s *zk.Session, op, job, dir string, foreign bool) (jobACL, error) {
	acl, _, err := s.GetACL(ctx, job)
	switch {
	case noNode(err):
		return jobACL{}, noJob(op, job)
	case err != nil:
		return jobACL{}, preferContextError(ctx, err)
	case foreign && !isOpen(acl):
		if closed, err := isClosed(ctx, s, dir, acl); closed || err != nil {
			return jobACL{inherit: true}, err
		}
	}
	kept, err := keepACL(ctx, s, acl, dir)
	if kept.partial {
		why := errors.New("the job's ACL cannot be copied: use an identity that has PermAdmin on it")
		return kept, &zk.Error{Op: op, Path: job, Code: zk.ErrNoAuth, Err: why}
	}
	return kept, err
}

// dropOwn takes the session's identities out of a partial list if err says that it
// has none, and reports whether it did. Another entry has let it in.
func (a *jobACL) dropOwn(err error) bool {
	if !a.partial || !errors.Is(err, zk.ErrInvalidACL) {
		return false
	}
	a.list, a.partial = a.list[:len(a.list)-1], false
	return true
}

// writer returns the session for the write that creates the job.
func (a jobACL) writer(s *zk.Session) *zk.Session {
	if a.inherit {
		return s.WithParentACL()
	}
	return s
}

// create returns the operation that creates a znode of the job in a directory that exists.
func (a jobACL) create(path string, data []byte, mode zk.CreateMode) zk.Op {
	if a.list == nil {
		return zk.OpCreate(path, data, mode)
	}
	return zk.OpCreate(path, data, mode).WithACL(a.list...)
}

// apply gives the ACL to what ops create. Missing parents do not get it, because
// other jobs share them.
func (a jobACL) apply(ops ...zk.Op) (closed []zk.Op) {
	if a.list == nil {
		return ops
	}
	for _, op := range ops {
		if op.Mode()&zk.Parents != 0 {
			closed = append(closed, makeDirOps(zkpath.Parent(op.Path()), nil)...)
		}
		if op.Name() == "create" {
			op = op.WithACL(a.list...)
		}
		closed = append(closed, op)
	}
	return closed
}

// makeDirOps returns operations that create dir if it is missing, with acl unless
// that is nil. Only zk.Parents can do so, which takes a child.
func makeDirOps(dir string, acl []zk.ACL) []zk.Op {
	child := zkpath.Join(dir, "new")
	return []zk.Op{jobACL{list: acl}.create(child, nil, zk.Parents), zk.OpDelete(child, zk.AnyVersion)}
}
