// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/util/zkpath"

// The methods in this file take no lock. The caller must ensure that the state
// does not change while they run.

// Find returns the znode at path, or nil if there is none. It does not check
// permissions.
func (t *tree) Find(path string) *Znode { return t.nodes.get(path) }

// Get returns the znode at path if it exists and a session with the identities
// ids may read it (DM-46).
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

// GetACL returns a znode's ACL and Stat. It requires PermRead or PermAdmin.
// Unless the identities ids have PermAdmin, the password hashes in digest
// entries are masked (DM-50).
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

// Numbered calls fn for each child of n whose name ends in a sequence number,
// in the order of those numbers, until fn returns false. If the after argument
// is nil, Numbered starts with the first child. Otherwise it starts with the
// child that comes next after that znode.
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

// Limits returns the quota that covers path. root is the deepest znode at or
// above path that has a quota, and text is the data of that quota's limits
// znode. If no quota covers path, root is "/" and text is empty.
func (t *tree) Limits(path string) (root, text string) {
	for !t.hasQuota(path) && path != "/" { // concurrent readers cannot use quotaOf, which updates a cache
		path = zkpath.Parent(path)
	}
	if n := t.nodes.get(QuotaPath + path + "/" + LimitsName); n != nil {
		return path, n.Data()
	}
	return path, ""
}

// HasHardQuota reports whether the quota that covers path has a hard limit.
func (t *tree) HasHardQuota(path string) bool {
	_, text := t.Limits(path)
	f := quotaFields(text)
	return f.get("countHardLimit") > -1 || f.get("byteHardLimit") > -1
}

// size holds statistics about the contents of a state.
type size struct {
	Znodes, Ephemerals, Sessions int
	Bytes                        int64 // the total length of all paths and data
	Kept                         int64 // the bytes of old contents that are kept for open views
}

// Size returns the number of znodes and sessions in the state, and how many
// bytes it holds.
func (s *State) Size() size {
	return size{s.nodes.count, s.ephemerals, btreeOf(s.sessions).Len(), s.bytes, s.vers.bytes}
}

// EachSession calls fn for each live session, in order of ID, until fn returns
// false.
func (s *State) EachSession(fn func(*Session) bool) { btreeOf(s.sessions).Ascend(fn) }
