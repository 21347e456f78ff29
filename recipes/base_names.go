// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"crypto/rand"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
)

// Layout selects the naming scheme for the znodes that a recipe creates, so
// that the recipe can share a path with programs that use Curator or kazoo.
// Whichever layout a recipe writes, it still recognizes the znode names of the
// other clients that it knows.
//
// The zero value means Curator, except for a Queue, where it means Kazoo.
type Layout uint8

const (
	// Curator uses the znode names that Apache Curator creates in its protected
	// mode. go-zookeeper uses similar names.
	Curator Layout = iota + 1
	// Kazoo uses the znode names of kazoo, the Python client.
	Kazoo
	// Selector uses the znode names of Curator's LeaderSelector. It applies
	// only to elections.
	Selector
)

// String returns the name of the layout.
func (l Layout) String() string {
	switch l {
	case 0:
		return "default"
	case Curator:
		return "curator"
	case Kazoo:
		return "kazoo"
	case Selector:
		return "selector"
	case CuratorDelay:
		return "curator delay"
	case Shallow:
		return "kazoo shallow"
	}
	return "unknown"
}

// contenderPrefix returns the name for a new contender's znode, without the
// sequence number that the ensemble appends.
func contenderPrefix(k layout.Kind, l Layout) string {
	if l == Kazoo {
		return k.KazooPrefix(newUUID())
	}
	return k.CuratorPrefix(newUUID())
}

// contenderLayout reports whether name is the znode name of a contender of kind
// k, and if so, which layout the name uses.
func contenderLayout(k layout.Kind, name string) (Layout, bool) {
	kazoo, ok := k.Parse(name)
	if kazoo {
		return Kazoo, ok
	}
	return Curator, ok
}

// These constants locate and define the version digit of a UUID. Other
// libraries and newUUID generate random UUIDs, which have version 4. We use
// version 8, which is reserved for custom formats, to mark the UUIDs that carry
// a value, such as a barrier's size.
const (
	uuidVersionAt  = 14
	ownUUIDVersion = '8'
)

// newUUID returns a random UUID, version 4.
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	return layout.UUID(b)
}

// uuidNumberAt is the index of the last eight hex digits in the text of a UUID.
const uuidNumberAt = 28

// numberedUUID returns a random UUID that carries the number n in its last
// eight hex digits. The UUID has version 8, so that uuidNumber can recognize
// it.
func numberedUUID(n int) string {
	id := []byte(newUUID())
	id[uuidVersionAt] = ownUUIDVersion
	return fmt.Sprintf("%s%08x", id[:uuidNumberAt], min(n, math.MaxInt32))
}

// uuidNumber returns the number that numberedUUID stored in id. It returns
// false if id is not such a UUID, or if the number is not positive.
func uuidNumber(id string) (int, bool) {
	if !layout.IsUUID(id) || id[uuidVersionAt] != ownUUIDVersion {
		return 0, false
	}
	n, err := strconv.ParseInt(id[uuidNumberAt:], 16, 32)
	return int(n), err == nil && n > 0
}

// distinct returns a sorted copy of names without duplicates.
func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// Part is the role that a znode plays in a recipe, as far as that can be told
// from the znode's name. See [PartOf].
type Part uint8

// These are the roles that PartOf can return. PartNone means that the name is
// not recognized.
const (
	PartNone      Part = iota
	PartLocker         // holds or awaits a Lock, a Semaphore, or a kazoo or LeaderSelector election
	PartReader         // holds or awaits the read lock of an RWLock
	PartWriter         // holds or awaits the write lock of an RWLock
	PartCandidate      // is a candidate in an Election
	PartUnit           // is a held unit of a Semaphore
	PartItem           // is a job in a Queue
	PartTimed          // records who holds a TimedLease
)

// PartOf returns the role that a znode with the given name plays in a recipe.
// It is meant for tools that display recipes. name is the last element of the
// znode's path.
//
// The name alone decides the result, because a recipe treats any znode with a
// matching name as one of its own.
func PartOf(name string) Part {
	if name == layout.TimedLeaseHolder {
		return PartTimed
	}
	if _, ok := zk.Sequence(name); !ok {
		return PartNone
	}
	for _, p := range [...]struct {
		kind layout.Kind
		part Part
	}{
		{layout.Lock, PartLocker},
		{layout.Latch, PartCandidate},
		{layout.Read, PartReader},
		{layout.Write, PartWriter},
		{layout.Lease, PartUnit},
	} {
		if p.kind.Contends(name) {
			return p.part
		}
	}
	for _, n := range [...]queueLayout{kazooNames{}, curatorNames{}, curatorNames{delays: true}} {
		if _, ok := n.parse(name); ok {
			return PartItem
		}
	}
	return PartNone
}
