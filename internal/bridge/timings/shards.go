// SPDX-License-Identifier: Apache-2.0

package timings

import (
	"maps"
	"slices"
	"time"
)

// shardGauge is one running Partitioner.
type shardGauge struct {
	path     string
	unserved func() int
}

// TrackShards adds a running Partitioner to [Table.UnservedShards], until the
// returned function is called. path is the Partitioner's full path, and unserved
// counts the shards of its whole group that stay unserved.
func (t *Table) TrackShards(path string, unserved func() int) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return countWhile(&t.mu, t.shards, &shardGauge{path, unserved})
}

// UnservedShards returns the number of shards that stay unserved, for the path
// of each running Partitioner. Every instance of a group reports the same
// shards, so the numbers of different members must not be added up.
func (t *Table) UnservedShards() map[string]int {
	t.mu.Lock()
	gauges := slices.Collect(maps.Keys(t.shards))
	t.mu.Unlock()
	counts := map[string]int{}
	for _, g := range gauges {
		counts[g.path] = max(counts[g.path], g.unserved())
	}
	paths := slices.Sorted(maps.Keys(counts))
	for _, path := range paths[min(len(paths), maxPaths):] {
		counts[other] += counts[path]
		delete(counts, path)
	}
	return counts
}

// outageLimit is the debt at which a shard is reported as staying unserved. A
// failover takes less with the default session timeout.
const outageLimit = 30 * time.Second

// Outages decides which shards of one group stay unserved. Each shard has a debt
// of time, which grows while the shard is unserved and shrinks while it is
// served. A shard that fails soon after each start is therefore reported, and a
// shard that often moves quickly is not. Outages is not safe for concurrent use.
type Outages map[string]outage // only the shards that are unserved or have a debt

type outage struct {
	debt     time.Duration
	asOf     time.Time
	unserved bool
}

// at returns the debt at a later time, if the shard's state has not changed.
func (o outage) at(now time.Time) time.Duration {
	if o.unserved {
		return min(o.debt+now.Sub(o.asOf), 2*outageLimit)
	}
	return o.debt - min(now.Sub(o.asOf), o.debt)
}

// Sample records a shard's current state. If the last sample found the other
// state, nothing is known about the time in between, so the debt stays as it is.
func (o Outages) Sample(shard string, unserved bool, now time.Time) {
	last := o[shard]
	if unserved == last.unserved {
		last.debt = last.at(now)
	}
	if o[shard] = (outage{last.debt, now, unserved}); !unserved && last.debt == 0 {
		delete(o, shard)
	}
}

// Change is like Sample, for a caller that learns of every change when it happens.
func (o Outages) Change(shard string, unserved bool, now time.Time) {
	o.Sample(shard, o[shard].unserved, now)
	o.Sample(shard, unserved, now)
}

// Lasting returns the shards that stay unserved. It assumes that no shard has
// changed its state since its last sample.
func (o Outages) Lasting(now time.Time) (shards []string) {
	for shard, last := range o {
		if debt := last.at(now); debt >= outageLimit {
			shards = append(shards, shard)
		} else if debt == 0 && !last.unserved {
			delete(o, shard)
		}
	}
	return shards
}
