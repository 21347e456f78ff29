// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// jobACL says which ACL a job gets when it is created anew (Q-S30). The zero value
// leaves that to the session, which is right for a job that was open.
type jobACL struct{ list []zk.ACL }

func isOpen(acl []zk.ACL) bool { return slices.Equal(acl, zk.OpenACL()) }

// readJobACL returns the ACL that the job at a path is to keep.
func readJobACL(ctx context.Context, s *zk.Session, job string) (jobACL, error) {
	acl, _, err := s.GetACL(ctx, job)
	switch {
	case noNode(err), isOpen(acl): // If it is gone, the write fails too, and says why.
		return jobACL{}, nil
	case layout.HidesHashes(acl):
		acl = []zk.ACL{{Scheme: layout.ACLOfDeleted, ID: job}}
	}
	return jobACL{list: acl}, preferContextError(ctx, err)
}

// readACL is readJobACL for a consumer, whose own list goes first. The claim shows
// whether its session has one, as from WithACL.
func (m *Message[T]) readACL(ctx context.Context) (jobACL, error) {
	job, err := readJobACL(ctx, m.grant.s, m.stored.Path)
	if job.list == nil {
		return job, err
	}
	if claim, err := readJobACL(ctx, m.grant.s, m.grant.path); claim.list != nil || noAuth(err) {
		return jobACL{}, nil
	}
	return job, nil
}

// isClosed reports whether dir, or its nearest ancestor that exists, has another list than the open one.
func isClosed(ctx context.Context, s *zk.Session, dir string) (bool, error) {
	acl, _, err := s.GetACL(ctx, dir)
	switch {
	case noNode(err) && dir != "/":
		return isClosed(ctx, s, zkpath.Parent(dir))
	case noAuth(err):
		return true, nil
	}
	return !isOpen(acl), preferContextError(ctx, err)
}

// fallBack leaves the ACL to the session if err says that its member is too old to
// copy a hidden one, and reports whether it did.
func (a *jobACL) fallBack(err error) bool {
	if len(a.list) == 0 || a.list[0].Scheme != layout.ACLOfDeleted || !errors.Is(err, zk.ErrInvalidACL) {
		return false
	}
	a.list = nil
	return true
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
