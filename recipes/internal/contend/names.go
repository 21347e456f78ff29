// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"crypto/rand"
	"fmt"
	"math"
	"strconv"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/base"
)

// Prefix returns the name for a new contender's znode, without the
// sequence number that the ensemble appends.
func Prefix(k layout.Kind, l base.Layout) string {
	if l == base.Kazoo {
		return k.KazooPrefix(NewUUID())
	}
	return k.CuratorPrefix(NewUUID())
}

// ContenderLayout reports whether name is the znode name of a contender of kind
// k, and if so, which layout the name uses.
func ContenderLayout(k layout.Kind, name string) (base.Layout, bool) {
	kazoo, ok := k.Parse(name)
	if kazoo {
		return base.Kazoo, ok
	}
	return base.Curator, ok
}

// These constants locate and define the version digit of a UUID. Other
// libraries and NewUUID generate random UUIDs, which have version 4. We use
// version 8, which is reserved for custom formats, to mark the UUIDs that carry
// a value, such as a barrier's size.
const (
	uuidVersionAt  = 14
	OwnUUIDVersion = '8'
)

// NewUUID returns a random UUID, version 4.
func NewUUID() string {
	var b [16]byte
	rand.Read(b[:])
	return layout.UUID(b)
}

// uuidNumberAt is the index of the last eight hex digits in the text of a UUID.
const uuidNumberAt = 28

// NumberedUUID returns a random UUID that carries the number n in its last
// eight hex digits. The UUID has version 8, so that UuidNumber can recognize
// it.
func NumberedUUID(n int) string {
	id := []byte(NewUUID())
	id[uuidVersionAt] = OwnUUIDVersion
	return fmt.Sprintf("%s%08x", id[:uuidNumberAt], min(n, math.MaxInt32))
}

// UuidNumber returns the number that NumberedUUID stored in id. It returns
// false if id is not such a UUID, or if the number is not positive.
func UuidNumber(id string) (int, bool) {
	if !layout.IsUUID(id) || id[uuidVersionAt] != OwnUUIDVersion {
		return 0, false
	}
	n, err := strconv.ParseInt(id[uuidNumberAt:], 16, 32)
	return int(n), err == nil && n > 0
}

// LockOp returns the operation that creates a contender for the lock at path.
func LockOp(s *zk.Session, path string, l base.Layout, data []byte) zk.Op {
	return zk.OpCreate(zkpath.Join(path, Prefix(layout.Lock, l)), Data(s, data),
		zk.Ephemeral|zk.Sequential|zk.Parents)
}
