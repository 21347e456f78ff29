// SPDX-License-Identifier: Apache-2.0

package state

import "github.com/zk/zk/internal/zkpath"

// Bounds selects the limits on paths, ACLs and identities. Each request names
// its own, so members with different settings still apply it alike (DM-136).
type Bounds uint8

// The values are bits of a request's first byte, above those of its kind.
const (
	Usual Bounds = 0
	Wide  Bounds = 1 << 7 // what ZooKeeper takes by default; from FormatLarge on
)

// BadPath says what is wrong with path, or nothing.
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

// ACL returns the most that MeasureACL may count for one list.
func (b Bounds) ACL() (count, size int) {
	if b == Wide {
		return 1 << 16, 1 << 20 // more than fits into ZooKeeper's default request
	}
	return MaxACL, MaxACLBytes
}

// Identities returns how many identities a session may have, and their
// IdentityBytes. Each permission check costs time in proportion to them.
func (b Bounds) Identities() (count, size int) {
	if b == Wide {
		return 4096, 1 << 20
	}
	return MaxIdentities, MaxIdentityBytes
}

// Fit reports whether a session may have so many identities.
func (b Bounds) Fit(ids []Identity) bool {
	count, size := b.Identities()
	return len(ids) <= count && IdentityBytes(ids) <= size
}
