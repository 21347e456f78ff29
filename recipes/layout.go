// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/queue"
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

// CuratorDelay is the layout of Curator's DistributedDelayQueue. It applies
// only to queues.
//
// CuratorDelay is separate from the [Curator] layout because the name of a
// job's znode can be ambiguous. The name may contain text between two vertical
// bars, as in queue-|TEXT|SEQ. In CuratorDelay that text is the job's due time.
// In the Curator layout it is the job's ID, as in DistributedIdQueue. Curator
// itself also keeps delayed jobs and jobs with IDs in different queues.
const CuratorDelay Layout = 64

// Shallow is the [Layout] that names znodes as kazoo's ShallowParty does. It
// applies only to groups, including the group that a [Partitioner] uses.
const Shallow Layout = 65

// String returns the name of the layout.
func (l Layout) String() string { return l.core().String() }

func (l Layout) core() contend.Layout { return contend.Layout(l) }

// contenderLayout reports whether name is the znode name of a contender of kind
// k, and if so, which layout the name uses.
func contenderLayout(k layout.Kind, name string) (Layout, bool) {
	kazoo, ok := k.Parse(name)
	if kazoo {
		return Kazoo, ok
	}
	return Curator, ok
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
	if queue.IsEntryName(name) {
		return PartItem
	}
	return PartNone
}
