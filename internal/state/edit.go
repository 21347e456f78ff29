// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/util/zkpath"

// Edit records what one operation did to one znode, including the znode's
// content afterwards. The change feed stores edits. It can read them without
// holding the state's lock, because everything that an Edit refers to is
// immutable.
type Edit struct {
	Zxid Zxid
	Kind ChangeKind // Created, Deleted, Changed or ACLChanged
	Path string
	Data string // for a deleted znode, the data that it last had
	Stat Stat
	ACL  *AccessList

	// Other is the parent's ACL if Kind is Created or Deleted, and the znode's
	// previous ACL if Kind is ACLChanged.
	Other *AccessList

	tree *Znode // the deleted znode, if its descendants were deleted with it
}

// Journal collects the edits that a request makes, for the change feed.
type Journal struct {
	On    bool   // whether edits are collected
	Edits []Edit // in the order in which they were made
	Bytes int64  // the memory that the edits keep alive, excluding the Edit structs
}

// Clear empties the journal. It keeps the slice of edits for reuse, unless its
// capacity is greater than keep.
func (j *Journal) Clear(keep int) {
	clear(j.Edits)
	if cap(j.Edits) > keep {
		j.Edits = nil
	}
	j.Edits, j.Bytes = j.Edits[:0], 0
}

// znodeMemory is a rough upper bound on the bytes of memory that a znode uses
// besides its path and data. It includes the znode's extras and its share of
// the parent's b-trees.
const znodeMemory = 256

// Reserved reports whether path is /zookeeper or a path below it. The journal
// omits changes to these znodes, because the config znode and the usage
// counters of quotas change without a zxid of their own.
func Reserved(path string) bool { return zkpath.Within(path, zookeeperPath) }

// record adds an edit of n to the journal.
func (s *State) record(kind ChangeKind, n *Znode, other *AccessList) {
	j := &s.Journal
	if !j.On || Reserved(n.Path()) {
		return
	}
	e := Edit{Zxid: s.Zxid, Kind: kind, Path: n.Path(), Data: n.Data(), Stat: n.Stat(), ACL: n.ACL(), Other: other}
	if kind == Deleted && n.children() != nil {
		e.tree = n
	}
	j.Edits = append(j.Edits, e)
	j.Bytes += n.bytes() + s.droppedACLs
	s.droppedACLs = 0
}

// IsTree reports whether the edit deleted a whole subtree, rather than only the
// znode at its path.
func (e *Edit) IsTree() bool { return e.tree != nil }

// Each calls fn with one Edit for each znode that e affected and that is at or
// below root. If e deleted a subtree, children come before their parents. fn
// must not retain its argument, which may be reused for the next call.
func (e *Edit) Each(root string, fn func(*Edit)) {
	if e.tree != nil {
		eachDeleted(e.tree, root, &Edit{Zxid: e.Zxid, Kind: Deleted}, fn)
	}
	if zkpath.Within(e.Path, root) {
		fn(e)
	}
}

func eachDeleted(dir *Znode, root string, e *Edit, fn func(*Edit)) {
	if dir.children() == nil || !zkpath.Within(dir.Path(), root) && !zkpath.Within(root, dir.Path()) {
		return
	}
	btreeOf(dir.children()).Ascend(func(n *Znode) bool {
		eachDeleted(n, root, e, fn)
		if zkpath.Within(n.Path(), root) {
			e.Path, e.Data, e.Stat, e.ACL, e.Other = n.Path(), n.Data(), n.Stat(), n.ACL(), dir.ACL()
			fn(e)
		}
		return true
	})
}
