// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/util/zkpath"

// Bounds selects one of two sets of limits on the size of paths, ACLs and
// identities. Each request carries its own Bounds, so that all members apply
// the same limits to it even if they are configured differently (DM-136).
type Bounds uint8

// Usual selects zk's default limits, and Wide selects larger ones. The value is
// encoded in the first byte of a request, above the bits of the RequestKind.
const (
	Usual Bounds = 0
	Wide  Bounds = 1 << 7 // what ZooKeeper accepts by default; requires formatLarge
)

// BadPath returns the reason why path is invalid under these limits, or "" if
// it is valid.
func (b Bounds) BadPath(path string) string {
	bytes, depth := b.path()
	return zkpath.Problem(path, bytes, depth)
}

func (b Bounds) path() (bytes, depth int) {
	if b == Wide {
		return zkpath.MaxBytes, zkpath.MaxDepth
	}
	return maxPathBytes, maxPathDepth
}

// ACL returns the maximum number of entries and the maximum size in bytes of
// one ACL, as measured by MeasureACL.
func (b Bounds) ACL() (count, size int) {
	if b == Wide {
		return 1 << 16, 1 << 20 // more than fits into a request under ZooKeeper's default limit
	}
	return MaxACL, MaxACLBytes
}

// Identities returns the maximum number of identities that a session may have,
// and their maximum total size as measured by IdentityBytes. The time that a
// permission check takes is proportional to the session's identities.
func (b Bounds) Identities() (count, size int) {
	if b == Wide {
		return 4096, 1 << 20
	}
	return MaxIdentities, MaxIdentityBytes
}

// Fit reports whether ids is within the limits on the number and the total size
// of a session's identities.
func (b Bounds) Fit(ids []Identity) bool {
	count, size := b.Identities()
	return len(ids) <= count && IdentityBytes(ids) <= size
}
