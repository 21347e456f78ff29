// SPDX-License-Identifier: Apache-2.0

package base

// Layout implements recipes.Layout.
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

// Shallow is the [Layout] that names znodes as kazoo's ShallowParty does. It
// applies only to groups, including the group that a [Partitioner] uses.
const Shallow Layout = 65

// CuratorDelay is the layout of Curator's DistributedDelayQueue. It applies
// only to queues.
//
// CuratorDelay is separate from the [Curator] layout because the name of a
// job's znode can be ambiguous. The name may contain text between two vertical
// bars, as in queue-|TEXT|SEQ. In CuratorDelay that text is the job's due time.
// In the Curator layout it is the job's ID, as in DistributedIdQueue. Curator
// itself also keeps delayed jobs and jobs with IDs in different queues.
const CuratorDelay Layout = 64
