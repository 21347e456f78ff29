// SPDX-License-Identifier: Apache-2.0

package recipes

import "github.com/zk/zk"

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

// PartOf says which part of a recipe a znode is, from its name without the path before it. Tools that show recipes use it. Any
// znode with such a name takes part in the recipe.
func PartOf(name string) Part {
	if name == leaseHolder {
		return PartTimed
	}
	if _, ok := zk.Sequence(name); !ok {
		return PartNone
	}
	for _, p := range [...]struct {
		kind kind
		part Part
	}{
		{lockKind, PartLocker},
		{latchKind, PartCandidate},
		{readKind, PartReader},
		{writeKind, PartWriter},
		{leaseKind, PartUnit},
	} {
		if p.kind.contends(name) {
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
