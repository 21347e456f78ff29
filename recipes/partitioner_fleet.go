// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/shard"
)

// Plan maps each shard of a [Partitioner] to a list of instance IDs. The first
// instance should own the shard. The others mean nothing to the Partitioner, so
// a service can use them to name the instances that should keep a copy. If the
// tree is too full for a longer list, only the owner is stored.
type Plan map[string][]string

// Owner returns the instance that should own the shard, or "" if there is none.
func (p Plan) Owner(item string) string {
	if len(p[item]) == 0 {
		return ""
	}
	return p[item][0]
}

// Fleet describes the instances and the shards of a [Partitioner] at one moment.
type Fleet struct {
	Items   []string          // the shards that any instance has in its list, sorted
	Hosts   map[string]Host   // the running instances, by ID; a Planner is not shown those that keep restarting
	Plan    Plan              // the stored plan; empty before the first one
	Serving map[string]string // for each shard that is served (see ShardStatus), the ID of its owner

	// Failed lists, for each shard, the instances on which Load has failed
	// recently. An instance is listed for 5 s after its first failure, and for
	// twice as long after each further one, up to a minute. The backoff of Retry
	// is added to that. So is 20 times the duration of the failed Load, up to ten
	// minutes, unless the shard also fails on its planned owner.
	Failed map[string][]string

	// Retrying maps a shard to the ID of its planned owner, if the shard has
	// recently failed on that instance for a reason other than Load.
	Retrying map[string]string
}

// Host describes one instance in a [Fleet].
type Host struct {
	Addr    string   // its Partitioner.Addr
	Data    string   // its Partitioner.Data
	Leaving bool     // its Run is waiting for the plan to move its shards away
	Missing []string // the shards of Fleet.Items that are not in its own list, sorted
}

func fleetOf(f shard.Fleet) Fleet {
	hosts := make(map[string]Host, len(f.Hosts))
	for id, h := range f.Hosts {
		hosts[id] = Host(h)
	}
	return Fleet{f.Items, hosts, f.Plan, f.Serving, f.Failed, f.Retrying}
}

// fleetCopy is what Partitioner.Fleet returns until the next change.
type fleetCopy struct {
	get     func() Fleet
	changed chan struct{}
}

// Fleet returns what this instance knows about the instances and the shards, and
// a channel that is closed when that may have changed. The Fleet is empty unless
// Run is running. It is shared with other callers, so do not modify it.
//
// Fleet does no I/O. The first call after a change takes time proportional to
// the number of shards.
func (p *Partitioner) Fleet() (Fleet, <-chan struct{}) {
	p.mu.Lock()
	if p.fleet == nil {
		table := p.table
		p.fleet = &fleetCopy{changed: make(chan struct{}), get: sync.OnceValue(func() Fleet {
			if table == nil {
				return Fleet{}
			}
			return fleetOf(table.in.Fleet())
		})}
	}
	f := p.fleet
	p.mu.Unlock()
	return f.get(), f.changed
}

func (p *Partitioner) fleetChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fleet != nil {
		close(p.fleet.changed)
		p.fleet = nil
	}
}

// ShardStatus describes one shard of a [Partitioner] for an operator.
//
// A shard counts as served while [Partitioner.Do] admits its requests, and during
// the first second of a handover, so that a quick move needs no further write.
type ShardStatus struct {
	Owner            // the shard, and the holder of its lock; Token is 0 if nobody holds the lock
	Planned []string // the shard's instances in the Plan
	Serving bool     // the holder serves the shard
	LeftOut bool     // the plan gives the shard no owner on purpose
	Failed  []string // the instances on which Load has failed recently
}

// Unserved reports whether the shard should be served, but is not.
func (s ShardStatus) Unserved() bool { return !s.Serving && !s.LeftOut }

// Shards returns the status of all shards of the group at Path, sorted by name
// and as of one zxid. It needs only Session and Path, so tools can call it on a
// Partitioner that never runs. In a group that stores no plan, such as one of
// kazoo's, Shards finds only the shards that are locked.
//
// Shards reads all znodes of the group. It can return the usual read errors,
// including [zk.ErrNoAuth] if an ACL hides any of those znodes.
func (p *Partitioner) Shards(ctx context.Context) (shards []ShardStatus, err error) {
	err = call.EachSession(ctx, p.Session, "shards", p.Path, func(s *zk.Session) error {
		all, err := shard.ReadStatus(ctx, s, p.layout())
		for _, st := range all {
			shards = append(shards, ShardStatus{
				Owner: ownerOf(st.Holder), Planned: st.Planned, Serving: st.Serving, LeftOut: st.LeftOut,
				Failed: st.Failed,
			})
		}
		return err
	})
	return shards, err
}
