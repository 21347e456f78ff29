// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/zkpath"

// Edit is what one step did to one znode, with the content that it left. The
// change feed keeps edits, and reads them without the state's lock: all that
// an edit refers to is immutable.
type Edit struct {
	Zxid Zxid
	Kind ChangeKind // Created, Deleted, Changed or ACLChanged
	Path string
	Data string // of a deleted znode, its last
	Stat Stat
	ACL  *AccessList

	// Other is the parent's list for Created and Deleted, and the znode's
	// former list for ACLChanged.
	Other *AccessList

	tree *Znode // what was deleted with all below it
}

// Journal collects the edits of a request.
type Journal struct {
	On    bool   // false collects nothing
	Edits []Edit // in order
	Bytes int64  // of the memory that they keep alive, besides their own
}

// Clear empties the journal. It keeps room for at most keep edits.
func (j *Journal) Clear(keep int) {
	clear(j.Edits)
	if cap(j.Edits) > keep {
		j.Edits = nil
	}
	j.Edits, j.Bytes = j.Edits[:0], 0
}

// znodeMemory is about the most that a znode takes besides its path and data,
// with its extras and its share of the parent's b-trees.
const znodeMemory = 256

// Reserved reports whether path is /zookeeper or below it. The journal leaves
// these out, because the configuration and the usage of quotas change without
// a zxid of their own.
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

// IsTree reports whether the edit deleted znodes below its path too.
func (e *Edit) IsTree() bool { return e.tree != nil }

// Each calls fn for the edit of every single znode at or below root. In a
// deleted tree, children come before their parents. fn must not keep its
// argument.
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
