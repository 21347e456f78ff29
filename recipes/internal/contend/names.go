// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"crypto/rand"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// Prefix returns the name for a new contender's znode, without the sequence
// number that the ensemble appends.
func Prefix(k layout.Kind, l Layout) string {
	if l == Kazoo {
		return k.KazooPrefix(NewUUID())
	}
	return k.CuratorPrefix(NewUUID())
}

// OwnUUIDVersion is the version digit of the UUIDs that carry a value, such as a
// barrier's size. Other libraries and NewUUID generate random UUIDs, which have
// version 4. Version 8 is reserved for custom formats.
const OwnUUIDVersion = '8'

// NewUUID returns a random UUID, version 4.
func NewUUID() string {
	var b [16]byte
	rand.Read(b[:])
	return layout.UUID(b)
}

// LockOp returns the operation that creates a contender for the lock at path.
func LockOp(s *zk.Session, path string, l Layout, data []byte) zk.Op {
	return zk.OpCreate(zkpath.Join(path, Prefix(layout.Lock, l)), Data(s, data),
		zk.Ephemeral|zk.Sequential|zk.Parents)
}
