// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"slices"
	"strings"
)

// ACLOfDeleted is a placeholder ACL scheme. It asks the member to give a new
// znode the ACL of a znode that the same transaction deletes. The placeholder's
// ID field selects the deleted znode, by a suffix of its path.
//
// A queue uses the placeholder when it recreates a job's znode, if the password
// hashes in the old ACL are hidden from its session (see HidesHashes). The
// queue cannot copy such an ACL itself.
const ACLOfDeleted = "acl of the deleted"

// ACLForLock is a placeholder ACL scheme for the znodes of a lock that is taken
// through the REST API or zkctl. The member replaces it with an ACL that
// Share derives from the parent's ACL.
const ACLForLock = "acl for a lock"

// ACLByDefault is a placeholder ACL scheme for a znode that a user creates
// through the REST API or zkctl without choosing an ACL. The member replaces it
// with the ACL that DefaultACL derives from the parent's ACL. It is the only
// placeholder that works over ZooKeeper's protocol too.
const ACLByDefault = "acl by default"

// ACLIfSpare is a placeholder ACL scheme that makes a transaction fail unless
// there is space to spare for a znode, which the transaction creates and deletes
// again. The member replaces it with the open ACL if the tree is less than half
// full, and no hard quota covers that znode or the member's EnforceQuota is off.
// Otherwise the transaction fails with ErrInvalidACL.
//
// A worker uses it to keep a job that has given up. The worker cannot decide
// this itself, because a client sees neither the size of the tree nor a quota
// outside its prefix.
const ACLIfSpare = "acl if space is spare"

// These permissions have the same values as those of package zk.
const (
	permCreate = 1 << 2
	permAdmin  = 1 << 4
	permAll    = 1<<5 - 1
)

// aclEntry has the same fields as zk.ACL, which this package cannot import.
type aclEntry[P any] = struct {
	Perm       P
	Scheme, ID string
}

// HidesHashes reports whether the password hashes in an ACL are masked, which
// happens if the ACL was read without zk.PermAdmin (DM-50). Such an ACL cannot
// be copied to another znode.
func HidesHashes[A ~aclEntry[P], P any](acl []A) bool {
	return slices.ContainsFunc(acl, func(a A) bool {
		entry := aclEntry[P](a)
		return entry.Scheme == "digest" && strings.HasSuffix(entry.ID, ":x")
	})
}

// Share returns the ACL for znodes that a tool such as zkctl creates below an
// existing znode, for example a lock and its missing parents. parent is the ACL
// of the existing znode.
//
// The returned ACL gives all permissions to every user who has PermCreate on
// the existing znode. Those users need the permissions to release a lock that
// the tool has created, and to use the parents that were created with the lock.
// Granting them is safe, because the users could have got the same permissions
// by creating the znodes first.
//
// If the ACL has a digest entry, the users do not get PermAdmin, because
// PermAdmin would reveal the password hash to them.
func Share[A ~aclEntry[P], P ~uint32](parent []A) []A {
	creators := P(permAll)
	if slices.ContainsFunc(parent, func(a A) bool { return aclEntry[P](a).Scheme == "digest" }) {
		creators &^= permAdmin
	}
	list := make([]A, len(parent))
	for i, a := range parent {
		entry := aclEntry[P](a)
		if entry.Perm&permCreate != 0 {
			entry.Perm |= creators
		}
		list[i] = A(entry)
	}
	return list
}

// DefaultACL returns the ACL for a znode that a user creates with a tool,
// without choosing an ACL. parent is the ACL of the nearest existing ancestor.
//
// If everyone may create children of that ancestor, the result is nil, which
// means that the new znode gets the open ACL. Otherwise the result is that of
// Share.
func DefaultACL[A ~aclEntry[P], P ~uint32](parent []A) []A {
	for _, a := range parent {
		if entry := aclEntry[P](a); entry.Scheme == "world" && entry.Perm&permCreate != 0 {
			return nil
		}
	}
	return Share(parent)
}
