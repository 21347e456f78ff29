// SPDX-License-Identifier: Apache-2.0

package session

import (
	"slices"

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

// Inherit returns the list for a child. An operator who lets nobody delete protects
// the children of one znode. A queue below it could never finish a job.
func Inherit(parent []state.ACL) []state.ACL {
	if slices.ContainsFunc(parent, func(a state.ACL) bool { return a.Perm&state.PermDelete != 0 }) {
		return slices.Clone(parent)
	}
	return grantCreators(parent, state.PermDelete)
}

// Share returns the list for what a tool adds below a znode, such as a lock and its
// parents. Those that may create there get all rights, as they could by creating it first.
// They need them to release the lock, and to use the parents. They do not get PermAdmin if
// that would show them a digest's hash.
func Share(parent []state.ACL) []state.ACL {
	creators := state.PermAll
	if slices.ContainsFunc(parent, func(a state.ACL) bool { return a.Scheme == state.SchemeDigest }) {
		creators &^= state.PermAdmin
	}
	return grantCreators(parent, creators)
}

func grantCreators(list []state.ACL, more state.Perm) []state.ACL {
	list = slices.Clone(list)
	for i, a := range list {
		if a.Perm&state.PermCreate != 0 {
			list[i].Perm |= more
		}
	}
	return list
}
