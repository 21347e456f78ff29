// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"slices"
	"strings"
)

// ACLOfDeleted is the scheme of an ACL that stands for that of a job which is created
// anew. Its id ends the path of a znode that the transaction has deleted. The member fills
// in that znode's list. One of an earlier release refuses the scheme.
const ACLOfDeleted = "acl of the deleted"

// ACLForLock is the scheme of an ACL that stands for that of a lock of REST or zkctl. The
// member fills in session.Share of the parent's list. One of an earlier release refuses
// the scheme.
const ACLForLock = "acl for a lock"

// aclEntry is zk.ACL, which this package cannot import.
type aclEntry[P any] = struct {
	Perm       P
	Scheme, ID string
}

// HidesHashes reports whether a list was read without zk.PermAdmin, and so cannot be copied (DM-50).
func HidesHashes[A ~aclEntry[P], P any](acl []A) bool {
	return slices.ContainsFunc(acl, func(a A) bool {
		entry := aclEntry[P](a)
		return entry.Scheme == "digest" && strings.HasSuffix(entry.ID, ":x")
	})
}
