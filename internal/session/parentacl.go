// SPDX-License-Identifier: Apache-2.0

package session

import (
	"slices"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkpath"
)

// A session that may not read an ACL in full cannot copy it. So it sends a
// placeholder, which its member replaces before the write reaches the log. A member
// of an earlier release passes it on, and the state refuses its unknown scheme.
var placeholder = state.ACL{Scheme: "acl of the parent"}

// ParentACL returns the list that asks a member for that of the new znode's parent.
func ParentACL() []state.ACL { return []state.ACL{placeholder} }

// AsksForParentACL reports whether a list is that of ParentACL.
func AsksForParentACL(acl []state.ACL) bool { return len(acl) == 1 && acl[0] == placeholder }

// ParentOf returns the znode whose ACL a create or a claim inherits.
func ParentOf(kind state.OpKind, path string) string {
	if kind.Claims() { // a claim's path is that of its queue
		return path
	}
	return zkpath.Parent(path)
}

// Inherit returns the list for the znodes that o creates.
//
// An operator who lets nobody delete protects the children of one znode. A queue below
// it could never finish a job. And whoever may contend for a lock must be able to see
// the others and to release it, or would block them all.
func Inherit(parent []state.ACL, o *state.Op) []state.ACL {
	var creators state.Perm
	switch {
	case o.Mode&state.Ephemeral != 0 && layout.Queued(zkpath.Base(o.Path+"0000000000")):
		creators = state.PermRead | state.PermDelete
	case !slices.ContainsFunc(parent, func(a state.ACL) bool { return a.Perm&state.PermDelete != 0 }):
		creators = state.PermDelete
	}
	child := slices.Clone(parent)
	for i, a := range child {
		if a.Perm&state.PermCreate != 0 {
			child[i].Perm |= creators
		}
	}
	return child
}
