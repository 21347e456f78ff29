// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/zkpath"

// The callers of these reads must exclude concurrent writes.

// Find returns the znode at path, nil if there is none. It asks for no permission.
func (t *tree) Find(path string) *Znode { return t.nodes.get(path) }

// Get returns a znode if ids may read it (DM-46).
func (t *tree) Get(path string, ids []Identity) (*Znode, Code) {
	n := t.nodes.get(path)
	switch {
	case n == nil:
		return nil, ErrNoNode
	case !n.ACL().Allows(PermRead, ids):
		return nil, ErrNoAuth
	}
	return n, 0
}

// GetACL returns a znode's access control list and its stat. Without ADMIN, the
// hashes of digests are masked (DM-50).
func (t *tree) GetACL(path string, ids []Identity) (list []ACL, st Stat, code Code) {
	n := t.nodes.get(path)
	switch {
	case n == nil:
		return nil, Stat{}, ErrNoNode
	case !n.ACL().Allows(PermRead|PermAdmin, ids):
		return nil, Stat{}, ErrNoAuth
	case n.ACL().Allows(PermAdmin, ids):
		return append([]ACL{}, n.ACL().Entries()...), n.Stat(), 0
	}
	return maskDigests(n.ACL().Entries()), n.Stat(), 0
}

// Numbered calls fn for the children that have a sequence number, in that
// order, until fn returns false. It starts behind after, or at the first if
// after is nil.
func (n *Znode) Numbered(after *Znode, fn func(*Znode) bool) {
	switch {
	case n.extra().sequence == nil:
	case after == nil:
		btreeOf(n.extra().sequence).Ascend(func(c sequential) bool { return fn(c.node) })
	default:
		from, _ := sequentialOf(after)
		btreeOf(n.extra().sequence).AscendGreaterOrEqual(from, func(c sequential) bool {
			return c.node.Path() == after.Path() || fn(c.node)
		})
	}
}

// Limits returns the deepest path at or above path that has a quota, and what that says.
func (t *tree) Limits(path string) (root, text string) {
	for !t.hasQuota(path) && path != "/" { // quotaOf updates a cache, so readers cannot use it
		path = zkpath.Parent(path)
	}
	if n := t.nodes.get(QuotaPath + path + "/" + LimitsName); n != nil {
		return path, n.Data()
	}
	return path, ""
}

// size is how much there is in a state.
type size struct {
	Znodes, Ephemerals, Sessions int
	Bytes                        int64 // of paths and data
	Kept                         int64 // for open views
}

// Size returns how much there is.
func (s *State) Size() size {
	return size{s.nodes.count, s.ephemerals, btreeOf(s.sessions).Len(), s.bytes, s.vers.bytes}
}

// EachSession calls fn for the sessions in the order of their ids, until it returns false.
func (s *State) EachSession(fn func(*Session) bool) { btreeOf(s.sessions).Ascend(fn) }
