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

// Layout says which names a recipe writes. Recipes always understand the names
// of others that they know. The zero value is Curator, and for a Queue Kazoo.
type Layout uint8

const (
	// Curator writes Apache Curator's protected names. Those of go-zookeeper are similar.
	Curator Layout = iota + 1
	// Kazoo writes kazoo's names.
	Kazoo
	// Selector writes the names of Curator's LeaderSelector. It is for elections only.
	Selector
)

// String names the layout.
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

// contenderPrefix returns the name of a new contender, without its sequence
// number.
func contenderPrefix(k layout.Kind, l Layout) string {
	if l == Kazoo {
		return k.KazooPrefix(newUUID())
	}
	return k.CuratorPrefix(newUUID())
}

// contenderLayout reports whether a name is a contender of kind k, and in which
// layout.
func contenderLayout(k layout.Kind, name string) (Layout, bool) {
	kazoo, ok := k.Parse(name)
	if kazoo {
		return Kazoo, ok
	}
	return Curator, ok
}

// Other libraries, and newUUID, make UUIDs of version 4. Version 8 is for
// custom formats, and marks the UUIDs in which we encode something, such as a
// barrier's size.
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

// uuidNumberAt is where the last eight digits of a UUID begin.
const uuidNumberAt = 28

// numberedUUID returns a random UUID of our own version that ends with n.
func numberedUUID(n int) string {
	id := []byte(newUUID())
	id[uuidVersionAt] = ownUUIDVersion
	return fmt.Sprintf("%s%08x", id[:uuidNumberAt], min(n, math.MaxInt32))
}

// uuidNumber reads the positive number of a numberedUUID.
func uuidNumber(id string) (int, bool) {
	if !layout.IsUUID(id) || id[uuidVersionAt] != ownUUIDVersion {
		return 0, false
	}
	n, err := strconv.ParseInt(id[uuidNumberAt:], 16, 32)
	return int(n), err == nil && n > 0
}

// distinct returns names sorted, each once.
func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// Part says what a znode does for a recipe, as far as its name shows.
type Part uint8

// The parts.
const (
	PartNone      Part = iota
	PartLocker         // holds or awaits a Lock, a Semaphore, or a kazoo or LeaderSelector election
	PartReader         // has or wants the read lock of an RWLock
	PartWriter         // has or wants the write lock
	PartCandidate      // is a candidate in an Election
	PartUnit           // is a held unit of a Semaphore
	PartItem           // is an item of a Queue
	PartTimed          // says who has a TimedLease
)

// PartOf says which part of a recipe a znode is, from its name without the path
// before it. Tools that show recipes use it. Any znode with such a name takes
// part in the recipe.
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
